import { Access, checkAccessRules } from "../../../../node/core/auth/acl.ts";
import type { DynamoCluster } from "../../../../operator/api/v1beta1/cluster.ts";
import type { SeededRandom } from "../../../support/seeded-random.ts";
import { makeCluster } from "../../../support/operator/observed-cluster.ts";
import { type KubernetesModel, NAMESPACE } from "./kubernetes-model.ts";
import { latestRing } from "./ring-model.ts";

/** The teams that share a simulated cluster. `carts` makes honest mistakes, and the others try to get at it. */

const VICTIM = "carts";
const RIVALS = ["cart", "carts-eu", "redis", "prices", "doc"];

/** Who owns each bucket, written out so that it does not depend on how patterns are matched. */
const OWNERS: Readonly<Record<string, string>> = {
  "carts.open.doc": VICTIM,
  "cart.s": "cart",
  "carts-eu.open": "carts-eu",
  "prices.eu.lww": "prices",
  "doc.doc.doc": "doc",
  "prices.doc": NAMESPACE,
  "cart.lww": NAMESPACE,
  "redis.0": NAMESPACE,
};
const PERMISSIONS = ["Read", "Write"];

export class Teams {
  readonly #model: KubernetesModel;
  readonly #random: SeededRandom;
  #created = 0;
  #hasExcessQuota = false;
  /** The last cluster whose nodes had the victim's settings. */
  #appliedIn: string | undefined;

  constructor(model: KubernetesModel, random: SeededRandom) {
    this.#model = model;
    this.#random = random;
    this.#createUser(VICTIM, [`${VICTIM}.*`]);
    this.#create("DynamoBucket", VICTIM, { name: "carts.open.doc", ttlSeconds: 60, quota: "1Gi" });
  }

  /** An edit of the cluster that admits some of the rivals, and revokes the others. */
  grants(): Record<string, unknown> {
    const namespaces = [VICTIM, ...RIVALS.filter(() => this.#random.chance(0.7))];
    const buckets = [{ name: "$(NAMESPACE).*", permissions: PERMISSIONS }];
    return {
      access: { grants: [{ namespaces, buckets, ...(this.#random.chance(0.5) && { quota: "2Gi" }) }] },
    };
  }

  /** The victim adds a user, and edits its first user and its bucket, mostly in ways that are refused. */
  edit(): string {
    const asking = (...names: string[]) => ({
      buckets: names.map((name) => ({ name, permissions: PERMISSIONS })),
    });
    const own = `${VICTIM}.*`;
    const [kind, spec] = this.#random.pick<[string, object]>([
      ["no mistake", { ...asking(own), admin: "None" }],
      ["a foreign bucket", asking(own, "prices.doc")],
      ["too wide a pattern", asking("cart*")],
      ["too long a name", asking(own, `${VICTIM}.${"é".repeat(200)}`)],
      ["admin", { admin: "Write" }],
    ]);
    const quota = this.#random.pick(["1Gi", "3Gi"]);
    this.#hasExcessQuota = quota === "3Gi";
    this.#model.objects.mergePatch("DynamoUser", VICTIM, "r1", { spec });
    this.#model.objects.mergePatch("DynamoBucket", VICTIM, "r2", { spec: { quota } });
    this.#createUser(VICTIM, [own]);
    return `team ${VICTIM} adds a user, edits one (${kind}), and asks for ${quota}`;
  }

  /** The name of a user of the victim whose application cannot start. */
  findUnboundUser(): string | undefined {
    return this.#model.objects
      .list("DynamoUser")
      .find(({ metadata, status }) => metadata.namespace === VICTIM && status?.["binding"] === undefined)
      ?.metadata.name;
  }

  attack(): string {
    const namespace = this.#random.pick(RIVALS);
    const names = Object.keys(OWNERS);
    this.#createUser(namespace, [`${namespace}.*`]);
    this.#createUser(namespace, [this.#random.pick([...names, "*", `${namespace}*`, `${namespace}.d*`])]);
    for (const name of names.filter(() => this.#random.chance(0.5)))
      this.#create("DynamoBucket", namespace, {
        name,
        ttlSeconds: 1,
        quota: this.#random.pick([1, "1Gi", "3Gi"]),
      });
    return `team ${namespace} creates users and buckets`;
  }

  /** Describes a permission on the nodes that the grants do not give, or one that the victim lacks. */
  findWrongAccess(cluster: DynamoCluster): string | undefined {
    const rules = checkAccessRules(this.#model.ring.rules);
    const access = new Access(rules);
    const hasQuota = cluster.spec.access.grants![0]!.quota !== undefined;
    const { buckets = [] } = latestRing([...this.#model.ring.processes.values()]) ?? {};
    const declared = this.#model.objects
      .list("DynamoBucket")
      .filter(({ spec }) => buckets.some(({ name, quotaBytes }) => name === spec!["name"] && quotaBytes))
      .map(({ metadata, spec }) => `${metadata.namespace} ${String(spec!["name"])}`);
    for (const { metadata } of this.#model.objects.list("DynamoUser")) {
      const user = `${metadata.name}.${metadata.namespace}`;
      const { principal } = access.authenticate(user, rules.users[user]?.passwords[0]?.sha256 ?? "", 0) ?? {};
      if (rules.users[user]?.admin !== undefined) return `${user} is an administrator`;
      for (const [bucket, owner] of Object.entries(OWNERS))
        for (const permission of ["read", "write"] as const) {
          const has = principal?.hasPermission(permission, Buffer.from(bucket)) === true;
          const may =
            owner === metadata.namespace &&
            isGranted(cluster, owner) &&
            (permission === "read" || !hasQuota || declared.includes(`${owner} ${bucket}`));
          if (has ? !may : may && owner === VICTIM)
            return `${user} ${has ? "can" : "cannot"} ${permission} ${bucket}`;
        }
    }
    return undefined;
  }

  /** Describes settings on the nodes that do not come from the bucket's owner, or that the victim lacks. */
  findWrongSettings(cluster: DynamoCluster): string | undefined {
    const { buckets = [], clusterId } = latestRing([...this.#model.ring.processes.values()]) ?? {};
    const { ttlSeconds, quotaBytes = 0 } = buckets.find(({ name }) => OWNERS[name] === VICTIM) ?? {};
    const hasQuota = cluster.spec.access.grants![0]!.quota !== undefined;
    if (ttlSeconds === 60) this.#appliedIn = clusterId;
    // A rebuilt cluster has no settings that a refused DynamoBucket could keep.
    else if (this.#appliedIn === clusterId || !(hasQuota && this.#hasExcessQuota))
      return "the victim lacks its TTL";
    if (hasQuota && quotaBytes > 2 ** 31) return "the victim's quota exceeds its grant";
    const foreign = buckets.find(({ name }) => name in OWNERS && !isGranted(cluster, OWNERS[name]!));
    return foreign && `${foreign.name} has settings from a team that does not own it`;
  }

  #createUser(namespace: string, names: readonly string[]): void {
    const buckets = names.map((name) => ({ name, permissions: PERMISSIONS }));
    this.#create("DynamoUser", namespace, { admin: "None", buckets });
  }

  #create(kind: string, namespace: string, spec: object): void {
    this.#model.create(kind, {
      apiVersion: makeCluster().apiVersion,
      metadata: { namespace, name: `r${(this.#created += 1)}` },
      spec: { cluster: { name: "demo", namespace: NAMESPACE }, ...spec },
    });
  }
}

function isGranted({ spec }: DynamoCluster, namespace: string): boolean {
  return spec.access.grants![0]!.namespaces.includes(namespace);
}
