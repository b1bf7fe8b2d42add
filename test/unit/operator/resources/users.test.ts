import { expect } from "chai";
import type { AccessRules } from "../../../../common/api/auth.ts";
import { checkAccessRules, MAX_ACCESS_BYTES } from "../../../../node/core/auth/acl.ts";
import type { DynamoUser } from "../../../../operator/api/v1beta1/user.ts";
import { buildAcl, clusterUsers, fitUsers } from "../../../../operator/resources/users.ts";
import { makeCluster } from "../../../support/operator/observed-cluster.ts";

const [NOW, TOMORROW] = ["2030-01-31T10:00:00.000Z", "2030-02-01T10:00:00.000Z"] as const;
const timeIn = (seconds: number): string => new Date(Date.parse(NOW) + seconds * 1_000).toISOString();
const ALL = [{ name: "*", permissions: ["read" as const] }];

describe("operator: the ACL", () => {
  const aclUser = (sha256: string | undefined, passwords: AccessRules["users"][string]["passwords"]) => {
    const current: AccessRules = { anonymous: "none", users: { app: { passwords, buckets: [] } } };
    const users = [{ name: "app", buckets: ALL, graceSeconds: 86_400, sha256 }];
    return buildAcl(makeCluster(), users, { current, timeIn }).users["app"];
  };

  it("accepts an administrator only from the cluster's own namespace", () => {
    const cluster = makeCluster({
      access: {
        ...makeCluster().spec.access,
        app: false,
        grants: [{ namespaces: ["*"], buckets: [{ name: "*", permissions: ["Read"] }] }],
      },
    });
    const resources = ["shop", "other"].map((namespace): DynamoUser => ({
      apiVersion: "dynamokv.io/v1beta1",
      kind: "DynamoUser",
      metadata: { name: "ada", namespace, uid: namespace, generation: 1 },
      spec: { cluster: { name: "demo", namespace: "shop" }, admin: "Write" },
    }));
    const users = clusterUsers(cluster, resources);
    const accepted = fitUsers(users).admitted.map((user) => ({ ...user, sha256: "new" }));
    expect(
      buildAcl(cluster, accepted, { current: { anonymous: "none", users: {} }, timeIn }).users,
    ).to.deep.equal({
      "ada.shop": { passwords: [{ sha256: "new" }], buckets: [], admin: "write" },
    });
  });

  it("expires a replaced password after one day and does not extend that deadline", () => {
    const rotated = aclUser("new", [{ sha256: "old" }])!;
    expect(rotated.passwords).to.deep.equal([{ sha256: "new" }, { sha256: "old", expiresAt: TOMORROW }]);
    expect(aclUser("new", rotated.passwords)!.passwords).to.deep.equal(rotated.passwords);
    const expired = [{ sha256: "new" }, { sha256: "old", expiresAt: "2030-01-31T09:59:59.000Z" }];
    expect(aclUser("new", expired)!.passwords).to.deep.equal([{ sha256: "new" }]);
  });

  it("updates the permissions but keeps the passwords of a user whose Secret cannot be read", () => {
    expect(aclUser(undefined, [{ sha256: "old" }])).to.deep.equal({
      passwords: [{ sha256: "old" }],
      buckets: ALL,
    });
    expect(aclUser(undefined, []), "a user without a password is omitted").to.equal(undefined);
  });

  it("drops older passwords if the ACL would exceed the nodes' size limit", () => {
    const passwords = Array.from({ length: 8 }, (_, i) => ({ sha256: String(i).repeat(64) }));
    const users = Array.from({ length: 2_000 }, (_, i) => ({
      name: `u${i}`,
      buckets: ALL,
      graceSeconds: 86_400,
      ...passwords[0]!,
    }));
    const current: AccessRules = {
      anonymous: "none",
      users: Object.fromEntries(users.map(({ name }) => [name, { passwords, buckets: [] }])),
    };
    const rules = buildAcl(makeCluster(), users, { current, timeIn });
    expect(Buffer.byteLength(JSON.stringify(rules))).to.be.at.most(MAX_ACCESS_BYTES);
    const parsed = checkAccessRules(rules);
    expect(parsed.users["u0"]!.passwords).to.deep.equal([
      passwords[0],
      { ...passwords[1], expiresAt: TOMORROW },
    ]);
  });

  it("limits a user's passwords to the number that a node accepts", () => {
    const many = Array.from({ length: 8 }, (_, i) => ({ sha256: String(i) }));
    expect(aclUser("new", many)!.passwords.map(({ sha256 }) => sha256))
      .to.have.length(8)
      .and.to.include("new");
  });
});

describe("operator: grants", () => {
  const grants = [
    { namespaces: ["till"], buckets: [{ name: "till.*", permissions: ["Read", "Write"] }] },
    { namespaces: ["till", "web"], buckets: [{ name: "prices", permissions: ["Read"] }] },
  ] as const;
  const cluster = makeCluster({ access: { ...makeCluster().spec.access, grants } });
  const userFor = (namespace: string, spec: object) =>
    clusterUsers(cluster, [{ metadata: { namespace }, spec: { admin: "None", ...spec } } as DynamoUser])[1];
  const excess = (namespace: string, spec: object) =>
    userFor(namespace, spec)!.rejection?.message.replace(/.* this namespace (.*)\. Ask.*/, "$1");
  const asking = (name: string, ...permissions: string[]) => ({ buckets: [{ name, permissions }] });

  it("are not needed in the cluster's own namespace, even if other namespaces have some", () => {
    expect(excess("shop", asking("*", "Read", "Write"))).to.equal(undefined);
  });

  it("name the first permission that they do not cover", () => {
    for (const name of ["till.*", "till.a*", "till.carts"])
      expect(excess("till", asking(name, "Write"))).to.equal(undefined);
    expect(excess("till", asking("prices", "Read"))).to.equal(undefined);
    expect(excess("till", asking("prices", "Read", "Write"))).to.equal("Write on prices");
    for (const name of ["*", "till*", "prices*", "prices2"])
      expect(excess("till", asking(name, "Read"))).to.equal(`Read on ${name}`);
    expect(excess("till", { redis: { database: 1 } })).to.equal("Read on redis.1");
    expect(excess("web", asking("till.carts", "Read"))).to.equal("Read on till.carts");
    expect(userFor("office", asking("prices", "Read"))).to.equal(undefined);
  });

  it("give a user that asks for too much exactly the part that they cover", () => {
    expect(userFor("till", { ...asking("*", "Read", "Write"), admin: "Read" })).to.deep.include({
      admin: undefined,
      buckets: [
        { name: "till.*", permissions: ["read", "write"] },
        { name: "prices", permissions: ["read"] },
      ],
    });
  });
});
