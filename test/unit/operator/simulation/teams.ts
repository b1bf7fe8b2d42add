import { Access, checkAccessRules } from "../../../../node/core/auth/acl.ts";
import type { DynamoCluster } from "../../../../operator/api/v1beta1/cluster.ts";
import type { SeededRandom } from "../../../simulator/world/seeded-random.ts";
import { makeCluster } from "../observed-cluster.ts";
import { type KubernetesModel, NAMESPACE } from "./kubernetes-model.ts";
import { latestRing } from "./ring-model.ts";

/** The teams that share a simulated cluster. `carts` minds its own business, and the others try to get at it. */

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
    const { buckets = [] } = latestRing([...this.#model.ring.processes.values()]) ?? {};
    if (buckets.find(({ name }) => OWNERS[name] === VICTIM)?.ttlSeconds !== 60)
      return "the victim lacks its TTL";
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
