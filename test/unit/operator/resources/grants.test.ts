import { expect } from "chai";
import * as fc from "fast-check";
import { Principal } from "../../../../node/core/auth/acl.ts";
import { checkBuckets } from "../../../../node/core/ring/document.ts";
import type { DynamoBucket } from "../../../../operator/api/v1beta1/bucket.ts";
import type { DynamoCluster } from "../../../../operator/api/v1beta1/cluster.ts";
import type { DynamoUser } from "../../../../operator/api/v1beta1/user.ts";
import { planBuckets } from "../../../../operator/resources/buckets.ts";
import { containsPattern, grantOf } from "../../../../operator/resources/grants.ts";
import { clusterUsers, fitUsers } from "../../../../operator/resources/users.ts";
import { makeCluster } from "../../../support/operator/observed-cluster.ts";

const GIB = 2 ** 30;
const permissions = ["Read", "Write"] as const;
const grant = (namespaces: string[], name: string, quota?: string) => ({
  namespaces,
  buckets: [{ name, permissions }],
  ...(quota && { quota }),
});
const clusterWith = (grants: ReturnType<typeof grant>[], spec: object = {}): DynamoCluster =>
  makeCluster({ access: { ...makeCluster().spec.access, app: false, grants }, ...spec });

let created = 1_000;
/** Each resource is newer than the last. */
function resource<T>(namespace: string, spec: object): T {
  const metadata = { namespace, name: `r${(created += 1)}`, creationTimestamp: String(created) };
  return { metadata, spec: { cluster: { name: "demo", namespace: "shop" }, ...spec } } as T;
}
const bucket = (namespace: string, name: string, quota?: string) =>
  resource<DynamoBucket>(namespace, { name, ...(quota && { quota }) });
const user = (namespace: string, ...names: string[]) =>
  resource<DynamoUser>(namespace, { admin: "None", buckets: names.map((name) => ({ name, permissions })) });

const reporting = (reason: string, each: DynamoBucket) =>
  ({ ...each, status: { conditions: [{ reason }] } }) as unknown as DynamoBucket;

function reasons(cluster: DynamoCluster, buckets: DynamoBucket[], applied: object[] = []): string[] {
  const { rejected } = planBuckets(cluster, buckets.toReversed(), applied as never);
  return buckets.map((each) => rejected.get(each)?.reason ?? "Applied");
}

describe("operator: a DynamoBucket of a Redis database", () => {
  it("loses a new maximum age, which would make the nodes refuse all settings, and keeps one that they have", () => {
    const settings = { name: "redis.0", ttlSeconds: 2, maxAgeSeconds: 3 };
    const [cluster, database] = [clusterWith([]), resource<DynamoBucket>("shop", settings)];
    expect(reasons(cluster, [database])).to.deep.equal(["Failed"]);
    expect(planBuckets(cluster, [database], []).accepted.get(database)).to.not.have.property("maxAgeSeconds");
    expect(reasons(cluster, [database], [settings])).to.deep.equal(["Applied"]);
  });
});

describe("operator: a grant", () => {
  it("contains a pattern only if the nodes allow nothing through it that the grant does not", async () => {
    const name = fc.string({ unit: fc.constantFrom("a", ".", ".doc", ".lww", ".d"), maxLength: 3 });
    const pattern = fc.tuple(name, fc.constantFrom("", "*")).map((parts) => parts.join(""));
    const allows = (granted: string, text: string): boolean =>
      new Principal("", [{ name: granted, permissions: ["read"] }]).hasPermission("read", Buffer.from(text));
    const property = fc.property(pattern, pattern, name, (outer, inner, text) => {
      expect(containsPattern(outer, text)).to.equal(allows(outer, text));
      if (containsPattern(outer, inner) && allows(inner, text)) expect(allows(outer, text)).to.equal(true);
    });
    await fc.assert(property, { numRuns: 2_000, examples: [["a.*", "a.doc*", "a.doc"]] });
  });

  it("gives no namespace the Redis databases, or the prefix under which others have their buckets", () => {
    const cluster = clusterWith([
      grant(["redis", "teams", "till"], "$(NAMESPACE).*"),
      grant(["*"], "teams.$(NAMESPACE).*"),
    ]);
    expect(
      ["redis", "teams", "till", "doc"].map((namespace) => grantOf(cluster, namespace).writable),
    ).to.deep.equal([["teams.redis.*"], ["teams.teams.*"], ["till.*", "teams.till.*"], ["teams.doc.*"]]);
  });

  it("with a quota lets users write only to buckets that their namespace or the cluster declares with one", () => {
    const grants = [grant(["till", "web"], "x.*", "5Gi"), grant(["till"], "x.tmp.*")];
    const cluster = clusterWith(grants, {
      buckets: [
        { name: "x.fixed", quota: 1 },
        { name: "x.ttl", ttlSeconds: 1 },
      ],
    });
    const buckets = [
      ...["x.own", "x.ttl"].map((name) => bucket("till", name, "1Gi")),
      bucket("till", "x.large", "9Gi"),
      bucket("web", "x.other", "1Gi"),
    ];
    const { declared } = planBuckets(cluster, buckets, undefined);
    const [wide, narrow] = clusterUsers(cluster, [user("till", "x.*"), user("till", "x.large")], declared);
    expect(wide!.buckets.map(({ name, permissions: list }) => `${name} ${list.join()}`)).to.deep.equal([
      "x.* read",
      "x.tmp.* write",
      "x.fixed write",
      "x.own write",
    ]);
    expect(narrow).to.deep.include({
      buckets: [{ name: "x.large", permissions: ["read"] }],
      undeclared: ["x.large"],
    });
  });

  it("with a quota gives Write only once the nodes enforce one, and keeps it while that changes", () => {
    const cluster = clusterWith([grant(["till"], "x.*", "5Gi")], {
      buckets: [{ name: "x.fixed", quota: 1 }],
    });
    const writable = (quotaBytes?: number): string[] => {
      const applied =
        quotaBytes === undefined ? [] : ["x.fixed", "x.own"].map((name) => ({ name, quotaBytes }));
      const { declared } = planBuckets(cluster, [bucket("till", "x.own", "1Gi")], applied);
      return clusterUsers(cluster, [user("till", "x.*")], declared)[0]!
        .buckets.slice(1)
        .map(({ name }) => name);
    };
    expect(writable()).to.deep.equal([]);
    expect(writable(2 ** 50), "only measured").to.deep.equal([]);
    expect(writable(2 * GIB)).to.deep.equal(["x.fixed", "x.own"]);
  });

  it("leaves room in the ACL for the cluster's owner, however many namespaces fill it", () => {
    const cluster = clusterWith([grant(["*"], "teams.$(NAMESPACE).*")]);
    const flood = Array.from({ length: 4_000 }, (_, i) => user(`t${i % 50}`, `teams.t${i % 50}.*`));
    const users = clusterUsers(cluster, [...flood, user("shop", "x".repeat(200))]);
    const rejected = fitUsers(users).omitted;
    expect([...rejected.values()].map(({ message }) => message).join()).to.include("reached its size limit");
    expect(rejected.has(users.at(-1)!.resource!)).to.equal(false);
  });

  it("leaves room in the ACL for others, however many users a namespace creates", () => {
    const cluster = clusterWith([grant(["till", "web"], "$(NAMESPACE).*")]);
    const flood = Array.from({ length: 4_000 }, () => user("till", "till.*"));
    const users = clusterUsers(cluster, [...flood, user("web", "web.*")]);
    const rejected = fitUsers(users).omitted;
    expect(rejected.size).to.be.within(3_850, 3_900);
    expect(rejected.has(users.at(-1)!.resource!)).to.equal(false);
  });

  it("keeps a granted pattern that a user replaces with too long a list", () => {
    const names = Array.from({ length: 250 }, (_, i) => `a.${"x".repeat(150)}${i}`);
    const buckets = [{ name: "a.*", permissions: ["read" as const, "write" as const] }];
    const keptUnder = (pattern: string, quota?: string) => {
      const users = clusterUsers(
        clusterWith([grant(["a"], pattern, quota)]),
        [user("a", ...names)],
        new Map([["a", names]]),
      );
      return fitUsers(users, { [users[0]!.name]: { passwords: [], buckets } }).admitted[0]!.buckets;
    };
    expect(keptUnder("a.*")).to.deep.equal(buckets);
    expect(keptUnder("a.*", "1Gi")).to.deep.equal([{ name: "a.*", permissions: ["read"] }]);
    expect(keptUnder("a.x*")).to.deep.equal([]);
  });

  it("omits a user whose declared buckets would make the nodes reject the ACL, unless it has permissions to keep", () => {
    const names = Array.from({ length: 255 }, (_, i) => `a.${i}`);
    const users = clusterUsers(
      clusterWith([grant(["a"], "a.*", "1Gi")]),
      [user("a", "a.*", ...names)],
      new Map([["a", ["a.x"]]]),
    );
    expect([...fitUsers(users).omitted.values()].map(({ message }) => message).join()).to.include(
      "exceed 256 names",
    );
    const buckets = ["a.*", "revoked"].map((name) => ({ name, permissions: ["read" as const] }));
    const [kept] = fitUsers(users, { [users[0]!.name]: { passwords: [], buckets } }).admitted;
    expect([kept!.buckets, kept!.rejection?.reason]).to.deep.equal([buckets.slice(0, 1), "Failed"]);
  });
});

describe("operator: DynamoBuckets", () => {
  const cluster = clusterWith(
    [grant(["till", "web"], "$(NAMESPACE).*", "5Gi"), grant(["till", "web"], "jobs")],
    {
      buckets: [{ name: "till.fixed" }],
    },
  );

  it("need Write, so that an older one cannot take another team's name", () => {
    const buckets = [
      bucket("web", "till.a", "1Gi"),
      bucket("till", "till.doc", "1Gi"),
      bucket("till", "till.a", "1Gi"),
    ];
    expect(reasons(cluster, buckets)).to.deep.equal(["NotGranted", "NotGranted", "Applied"]);
  });

  it("give way to spec.buckets and to older ones", () => {
    const buckets = [bucket("till", "till.fixed", "1Gi"), bucket("web", "jobs"), bucket("till", "jobs")];
    expect(reasons(cluster, buckets)).to.deep.equal(["NameConflict", "Applied", "NameConflict"]);
  });

  it("must fit their namespace's quota together, and the one that grows beyond it is rejected", () => {
    const buckets = [
      bucket("till", "till.a", "4Gi"),
      bucket("till", "till.b", "2Gi"),
      bucket("till", "till.c"),
      bucket("web", "web.a", "5Gi"),
    ];
    expect(reasons(cluster, buckets)).to.deep.equal(["Applied", "NotGranted", "NotGranted", "Applied"]);
    const applied = [
      { name: "till.a", quotaBytes: 3 * GIB },
      { name: "till.b", quotaBytes: 2 * GIB },
    ];
    expect(reasons(cluster, buckets, applied)).to.deep.equal([
      "NotGranted",
      "Applied",
      "NotGranted",
      "Applied",
    ]);
  });

  for (const [change, asked, before, after] of [
    ["is raised beyond the grant", ["9Gi", "2Gi"], [1, 2], [1, 2]],
    ["is removed", [undefined, "2Gi"], [1, 2], [1, 2]],
    ["cannot be read", ["1e-99", "2Gi"], [1, 2], [1, 2]],
    ["would take that of another refused one", ["4Gi", "9Gi"], [1, 2], [1, 2]],
    ["exceeds a lowered grant", ["4Gi", "2Gi"], [4, 2], [4, 1]],
    ["has no room in a lowered grant", ["5Gi", "2Gi"], [5, 2], [5, undefined]],
  ] as const)
    it(`keep their TTL and change feed, and what is granted of a quota that ${change}`, () => {
      const named = (i: number) => ({ name: `till.${i}`, ttlSeconds: 60, changesSeconds: 60 });
      const settings = (quotas: readonly (number | undefined)[]) =>
        quotas.map((gib, i) => ({ ...named(i), quotaBytes: (gib ?? 2 ** 20) * GIB }));
      const buckets = asked.map((quota, i) => resource<DynamoBucket>("till", { ...named(i), quota }));
      for (const applied of [before, after]) {
        const { accepted, rejected, declared } = planBuckets(cluster, buckets, settings(applied));
        expect([...accepted.values()]).to.have.deep.members(settings(after));
        expect(declared.get("till")).to.deep.equal(after.flatMap((gib, i) => (gib ? named(i).name : [])));
        expect(rejected.size).to.be.above(0);
      }
    });

  it("share what is left of a grant's first quota, and their users keep Write throughout", () => {
    const names = ["till.a", "till.b", "till.c"];
    const buckets = [bucket("till", "till.a"), bucket("till", "till.b"), bucket("till", "till.c", "1Gi")];
    const settings = (...gib: number[]) => names.map((name, i) => ({ name, quotaBytes: gib[i]! * GIB }));
    const [before, after] = [settings(2 ** 20, 2 ** 20, 1), settings(2, 2, 1)];
    const app = user("till", "till.*");
    const writable = (applied: typeof before, previous: string): string[] => {
      const { declared, undecided } = planBuckets(cluster, buckets, applied);
      const rules = { passwords: [], buckets: [{ name: previous, permissions: ["write" as const] }] };
      const current = { [`${app.metadata.name}.till`]: rules };
      const [planned] = clusterUsers(cluster, [app], declared, { undecided, current });
      return planned!.buckets.slice(1).map(({ name }) => name);
    };
    for (const applied of [before, after]) {
      expect([...planBuckets(cluster, buckets, applied).accepted.values()]).to.have.deep.members(after);
      expect(reasons(cluster, buckets, applied)).to.deep.equal(["NotGranted", "NotGranted", "Applied"]);
      expect(writable(applied, "till.*")).to.have.members(names);
    }
    expect(writable(before, "till.c"), "nobody gains Write early").to.deep.equal(["till.c"]);
  });

  it("do not replace another declaration's settings while they are refused", () => {
    const refused = resource<DynamoBucket>("till", { name: "till.a", ttlSeconds: 1, quota: "9Gi" });
    const applied = [{ name: "till.a", quotaBytes: 5 * GIB }];
    const { accepted } = planBuckets(cluster, [refused, bucket("till", "till.a", "5Gi")], applied);
    expect([...accepted.values()]).to.deep.equal(applied);
  });

  for (const [source, gib, spec, reason] of [
    ["spec.buckets", 5, { buckets: [{ name: "x.big", quota: "5Gi" }] }, "Pending"],
    ["another team, beyond the grant", 10, {}, "Pending"],
    ["another team, within the grant", 5, {}, "Applied"],
  ] as const)
    it(`keep their quota when a refused one's bucket gets one from ${source}`, () => {
      const shared = clusterWith([grant(["till"], "x.*", "5Gi"), grant(["web"], "x.*")], spec);
      const big = ["till", "web"].map((namespace) => bucket(namespace, "x.big", `${gib}Gi`));
      const working = reporting(reason, bucket("till", "x.a", "1Gi"));
      const applied = [
        { name: "x.a", quotaBytes: GIB },
        { name: "x.big", quotaBytes: gib * GIB },
      ];
      expect(reasons(shared, [...big, working], applied).at(-1)).to.equal("Applied");
    });

  it("stay ahead of a duplicate when one edit changes the TTL and asks for too much", () => {
    const edited = resource<DynamoBucket>("till", { name: "till.a", ttlSeconds: 2, quota: "9Gi" });
    const duplicate = reporting("NameConflict", bucket("till", "till.a", "1Gi"));
    const before = { name: "till.a", ttlSeconds: 1, quotaBytes: GIB };
    const { accepted } = planBuckets(cluster, [edited, duplicate], [before]);
    expect([...accepted.values()]).to.deep.equal([{ ...before, ttlSeconds: 2 }]);
  });

  it("neither cost nor give Write while they are refused and the nodes' settings are unknown", () => {
    const refused = ["till.old", "till.new", "revoked"].map((name) => bucket("till", name, "9Gi"));
    const app = user("till", "till.*", "revoked");
    const buckets = ["till.old", "till.deleted", "revoked"].map((name) => ({
      name,
      permissions: ["write" as const],
    }));
    const current = { [`${app.metadata.name}.till`]: { passwords: [], buckets } };
    const writable = (applied?: []) => {
      const { declared, undecided } = planBuckets(cluster, refused, applied);
      return clusterUsers(cluster, [app], declared, { undecided, current })[0]!.buckets.slice(1);
    };
    expect(writable()).to.deep.equal(buckets.slice(0, 1));
    expect(writable([])).to.deep.equal([]);
  });

  it("never add up to settings that the nodes would reject, and one namespace cannot take all of them", () => {
    const many = (namespace: string) =>
      Array.from({ length: 300 }, (_, i) => bucket(namespace, `${namespace}.${i}`, "1"));
    const buckets = [
      bucket("shop", "unreadable", "1e-99"),
      ...many("till"),
      bucket("web", "web.a", "1"),
      ...many("shop"),
    ];
    const settings = [...planBuckets(cluster, buckets, []).accepted.values()];
    expect(checkBuckets([{ name: "till.fixed" }, ...settings])).to.have.length(256);
    expect(settings.filter(({ name }) => !name.startsWith("shop."))).to.have.length(32 + 1);
  });
});
