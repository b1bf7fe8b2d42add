import { randomBytes } from "node:crypto";
import { adminToken } from "../../node/contract/admin-token.ts";
import { AUTHORITY_FIELD, CA_FIELD, SECRET_FIELD } from "../../node/contract/pod-contract.ts";
import { parseSecretKeys, secretFileText } from "../../node/contract/secret-keys.ts";
import type { DynamoCluster } from "../api/v1alpha1/dynamo-cluster.ts";
import { authorityName, secretName } from "../desired/names.ts";
import { secretGoesWith } from "../desired/kept-secret.ts";
import type { KubeClient } from "../kube/kube-client.ts";
import type { NodeAccess } from "../kube/node-inquiry.ts";
import { isPodReady } from "../observe/node-view.ts";
import type { ObservedState } from "../observe/observed-state.ts";
import { clusterKey } from "./cluster-key.ts";
import { KeptSecret, type KeptSecretOptions, type SecretKind } from "./kept-secret.ts";
import { newAuthority } from "./new-authority.ts";

/**
 * The cluster secret. With another one, the others would not trust a node, and would refuse every context.
 */
const SECRET: SecretKind<string> = {
  nameOf: secretName,
  fields: [SECRET_FIELD],
  draw: () => Promise.resolve({ [SECRET_FIELD]: secretFileText(randomBytes(32)) }),
  valueOf: (fieldOf) => {
    const { keys, problems } = parseSecretKeys(fieldOf(SECRET_FIELD));
    const current = keys.find(({ retiredMs }) => retiredMs === undefined);
    return problems.length > 0 || current === undefined ? undefined : adminToken(current.bytes);
  },
  needs: `a field ${SECRET_FIELD} with a line such as "1 BASE64": a number, and 32 bytes or more`,
  withoutIt: (create) =>
    "If you have none, create a new key. Then clients can no longer use the contexts that they have: " +
    `\`${create} --from-literal=${SECRET_FIELD}="1 $(head -c 32 /dev/urandom | base64)"\``,
};

/** The authority of the nodes' certificates. Clients trust it, and know nodes by it. */
const AUTHORITY: SecretKind<string> = {
  nameOf: authorityName,
  fields: [CA_FIELD, AUTHORITY_FIELD],
  draw: async (cluster) => {
    const { namespace, name } = cluster.metadata;
    const { certificate, key } = await newAuthority(`DynamoKV ${namespace}/${name}`);
    return { [CA_FIELD]: certificate, [AUTHORITY_FIELD]: certificate + key };
  },
  valueOf: (fieldOf) => {
    const isWhole = fieldOf(CA_FIELD) !== "" && fieldOf(AUTHORITY_FIELD).includes("PRIVATE KEY");
    return isWhole ? fieldOf(CA_FIELD) : undefined;
  },
  needs: `${CA_FIELD} with the authority's certificate, and ${AUTHORITY_FIELD} with its key too`,
};

/** Both Secrets that the nodes of a cluster have, and what the operator needs of them. */
export class ClusterSecrets {
  readonly #secret: KeptSecret<string>;
  readonly #authority: KeptSecret<string>;

  constructor(client: KubeClient, options: KeptSecretOptions) {
    this.#secret = new KeptSecret(client, SECRET, options);
    this.#authority = new KeptSecret(client, AUTHORITY, options);
  }

  /** Creates what a new cluster lacks. Rejects with ReconcileFailure or with ApiError. */
  async access(observed: ObservedState): Promise<NodeAccess> {
    const { cluster, pods } = observed;
    // Pods may be missing because they wait for a Secret. Or a person was told to change its owners.
    const isAwaited = !pods.every(isPodReady);
    const isMended = this.owned(cluster) !== undefined;
    const token = await this.#secret.read(observed, isAwaited || isMended);
    return { token, ca: await this.#authority.read(observed, isAwaited || isMended) };
  }

  /** What was read last. Undefined if anything of it is unknown. */
  last(key: string): NodeAccess | undefined {
    const [token, ca] = [this.#secret.last(key), this.#authority.last(key)];
    return token === undefined || ca === undefined ? undefined : { token, ca };
  }

  /** The first Secret that would be deleted with the cluster, although the spec retains it. */
  owned(cluster: DynamoCluster): ObservedState["ownedSecret"] {
    const key = clusterKey(cluster);
    return [
      { name: secretName(cluster), owners: this.#secret.ownersOf(key) ?? [] },
      { name: authorityName(cluster), owners: this.#authority.ownersOf(key) ?? [] },
    ].find(({ owners }) => secretGoesWith(cluster, owners));
  }

  forget(key: string): void {
    this.#secret.forget(key);
    this.#authority.forget(key);
  }
}
