import { randomBytes } from "node:crypto";
import type { V1Secret } from "@kubernetes/client-node";
import { adminToken, parseSecretKeys, formatSecretFile } from "../../common/api/credentials.ts";
import {
  ISSUER_FIELD,
  CA_FIELD,
  CONTAINER_SECRET_DIRECTORY,
  SECRET_FIELD,
} from "../../common/api/deployment.ts";
import { type DynamoCluster, KIND } from "../api/v1beta1/cluster.ts";
import { RESOURCES } from "../kube/client.ts";
import type { NodeCredentials } from "../kube/node-clients.ts";
import type { PolledCache } from "../kube/polled-cache.ts";
import { findRunningPod, isBeingDeleted, type ObservedState } from "../observe/state.ts";
import { caSecretName, inheritedPatch, ownerReference, secretName } from "../resources/metadata.ts";
import { encodeSecretData, readSecretField } from "../kube/secret-data.ts";
import { managedSecret } from "../resources/resources.ts";
import { findCaSecretProblem, initialCaData } from "./ca.ts";
import { clusterKey, ReconcileError } from "./errors.ts";
import { belongsToCluster, nameConflictError } from "./name-check.ts";

/** Manages the two Secrets that every cluster needs: the cluster secret and the CA. */

/**
 * Describes a Secret that a cluster needs for its entire lifetime. The operator creates it before any other
 * object of the cluster.
 *
 * If the Secret is deleted, running nodes keep the files that they mounted, and nodes with different data
 * could not interoperate with them. The operator therefore recreates a deleted Secret from memory. If it has
 * not seen the data, it reports how an administrator can restore it.
 */
interface SecretKind {
  readonly nameOf: (cluster: DynamoCluster) => string;
  /** The Secret's keys that are mounted as files in CONTAINER_SECRET_DIRECTORY. */
  readonly fields: readonly string[];
  /** Generates the data for a new Secret. Rejects with ReconcileError or ApiError. */
  readonly generate: (
    cluster: DynamoCluster,
    cache: PolledCache,
  ) => Promise<Readonly<Record<string, string>>>;
  /** Why the Secret is invalid, or undefined if it is valid. */
  readonly findProblem: (secret: V1Secret) => string | undefined;
  /**
   * Explains the consequences of replacing the Secret while volumes exist, and how to do it. Undefined if the
   * volumes do not depend on the Secret, in which case it is replaced as soon as no node runs.
   */
  readonly replacementAdvice?: (create: string) => string;
}

/**
 * The cluster secret. A node with a different one would not be trusted by its peers, and contexts signed with
 * the old one would be rejected.
 */
const SECRET: SecretKind = {
  nameOf: secretName,
  fields: [SECRET_FIELD],
  generate: () => Promise.resolve({ [SECRET_FIELD]: formatSecretFile(randomBytes(32)) }),
  findProblem: (secret) =>
    readToken(secret) === undefined
      ? `it must contain a ${SECRET_FIELD} key with a line such as "1 BASE64": a key ID followed by at least 32 bytes in base64`
      : undefined,
  replacementAdvice: (create) =>
    "If there is none, create a new key: " +
    `\`${create} --from-literal=${SECRET_FIELD}="1 $(head -c 32 /dev/urandom | base64)"\`. ` +
    "The data stays intact, but the contexts that clients hold become invalid, and restoring an earlier backup " +
    "then needs signedBy. If the CA's Secret is missing too, the operator then creates a new CA, which applications " +
    `must load from ${CA_FIELD} of their Secrets`,
};

function readToken(secret: V1Secret): string | undefined {
  const { keys, problems } = parseSecretKeys(readSecretField(secret, SECRET_FIELD));
  const current = keys.find(({ retiredMs }) => retiredMs === undefined);
  return problems.length > 0 || current === undefined ? undefined : adminToken(current.bytes);
}

/** The CA that issues the node certificates. Clients use it to verify nodes. */
const CA: SecretKind = {
  nameOf: caSecretName,
  fields: [CA_FIELD, ISSUER_FIELD],
  generate: initialCaData,
  findProblem: findCaSecretProblem,
};

export interface ClusterSecretsOptions {
  readonly cache: PolledCache;
  readonly warn: (cluster: DynamoCluster, reason: "SecretRestored" | "CAReplaced", note: string) => void;
}

/** Provides the credentials for a cluster's admin API from its two Secrets. */
export class ClusterSecrets {
  readonly #secret: ManagedSecret;
  readonly #ca: ManagedSecret;

  constructor(options: ClusterSecretsOptions) {
    this.#secret = new ManagedSecret(SECRET, options);
    this.#ca = new ManagedSecret(CA, options);
  }

  /** Reads the Secrets, and creates them if the cluster is new. Rejects with ReconcileError or ApiError. */
  async reconcile(observed: ObservedState): Promise<void> {
    await this.#secret.reconcile(observed);
    await this.#ca.reconcile(observed);
  }

  /** Brings the owners, labels and annotations of the Secrets in line with the spec. Rejects with ApiError. */
  async updateMetadata(cluster: DynamoCluster): Promise<void> {
    await Promise.all([this.#secret.updateMetadata(cluster), this.#ca.updateMetadata(cluster)]);
  }

  /** The credentials from the last valid Secrets. Undefined unless both have been read. */
  credentials(cluster: DynamoCluster): NodeCredentials | undefined {
    const [secret, ca] = [this.#secret.lastValid(cluster), this.caSecret(cluster)];
    const { timeoutScale } = cluster.spec.settings;
    return secret && ca && { token: readToken(secret)!, ca: readSecretField(ca, CA_FIELD), timeoutScale };
  }

  /** The last valid version of the CA's Secret. */
  caSecret(cluster: DynamoCluster): V1Secret | undefined {
    return this.#ca.lastValid(cluster);
  }

  forget(key: string): void {
    this.#secret.forget(key);
    this.#ca.forget(key);
  }
}

class ManagedSecret {
  readonly #kind: SecretKind;
  readonly #options: ClusterSecretsOptions;
  /** Keyed by cluster. `uid` is the cluster's. */
  readonly #lastValid = new Map<string, { readonly uid: string; readonly secret: V1Secret }>();

  constructor(kind: SecretKind, options: ClusterSecretsOptions) {
    this.#kind = kind;
    this.#options = options;
  }

  async reconcile(observed: ObservedState): Promise<void> {
    const { cluster } = observed;
    const { namespace, uid } = cluster.metadata;
    const name = this.#kind.nameOf(cluster);
    const secret =
      (await this.#options.cache.get<V1Secret>(cluster, RESOURCES.secrets, { namespace, name })) ??
      (await this.#create(observed));
    if (secret.metadata?.ownerReferences?.some((owner) => owner.kind === KIND && owner.uid !== uid))
      throw new ReconcileError(
        "SecretTerminating",
        `Secret ${name} still belongs to a deleted cluster with the same name. A new one will be created ` +
          "once it is gone",
      );
    const problem = secret === this.lastValid(cluster) ? undefined : this.#kind.findProblem(secret);
    if (problem !== undefined) {
      const hasNoExpectedField = this.#kind.fields.every((field) => secret.data?.[field] === undefined);
      if (hasNoExpectedField && !belongsToCluster(secret, cluster)) throw nameConflictError(secret, cluster);
      throw new ReconcileError(
        "SecretInvalid",
        `Secret ${name} is invalid: ${problem}. Restore the previous Secret`,
      );
    }
    this.#lastValid.set(clusterKey(cluster), { uid, secret });
  }

  /**
   * Changes the owner first and in a separate patch, so that a rejected label cannot keep the
   * Secret from being retained.
   */
  async updateMetadata(cluster: DynamoCluster): Promise<void> {
    const secret = this.lastValid(cluster)!;
    const isManaged = belongsToCluster(secret, cluster);
    const metadata =
      ownerPatch(secret, cluster, { isManaged }) ??
      (isManaged ? inheritedPatch(cluster, secret.metadata) : undefined);
    if (metadata !== undefined) await this.#options.cache.patch(cluster, secret, { metadata });
  }

  lastValid(cluster: DynamoCluster): V1Secret | undefined {
    const entry = this.#lastValid.get(clusterKey(cluster));
    return entry?.uid === cluster.metadata.uid ? entry.secret : undefined;
  }

  forget(key: string): void {
    this.#lastValid.delete(key);
  }

  /** If another process creates the Secret first, this rejects with a conflict and the next reconcile reads it. */
  async #create(observed: ObservedState): Promise<V1Secret> {
    const { cluster } = observed;
    const { cache, warn } = this.#options;
    const name = this.#kind.nameOf(cluster);
    const previous = this.lastValid(cluster)?.data;
    if (previous === undefined) this.#assertNotInUse(observed);
    const data = previous ?? encodeSecretData(await this.#kind.generate(cluster, cache));
    const created = await cache.create(cluster, managedSecret(cluster, name, data));
    if (previous !== undefined)
      warn(
        cluster,
        "SecretRestored",
        `Secret ${name} was deleted; the operator recreated it with the same data`,
      );
    // Only the CA is ever generated for a cluster that has volumes.
    else if (observed.claims.length > 0) {
      const note =
        `Secret ${name} was missing and no node was running, so the operator created a new CA. ` +
        `Applications must load ${CA_FIELD} of their Secrets again`;
      warn(cluster, "CAReplaced", note);
    }
    return created;
  }

  #assertNotInUse({ cluster, pods, claims, statefulSets }: ObservedState): void {
    const { replacementAdvice, fields } = this.#kind;
    const dependents = [...pods, ...(replacementAdvice === undefined ? [] : [...claims, ...statefulSets])];
    if (dependents.length === 0) return;
    const { namespace } = cluster.metadata;
    const name = this.#kind.nameOf(cluster);
    const liveDependent = dependents.find((object) => !isBeingDeleted(object, cluster));
    if (liveDependent === undefined) {
      throw new ReconcileError(
        "SecretTerminating",
        `a previous cluster with the same name is still being deleted. Secret ${name} will be created ` +
          `once ${dependents[0]!.metadata?.name} is gone`,
      );
    }
    const pod = findRunningPod(pods);
    const createCommand = `kubectl -n ${namespace} create secret generic ${name}`;
    if (pod !== undefined) {
      const copyCommands = fields.map(
        (field) =>
          `kubectl -n ${namespace} exec ${pod.metadata?.name} -- cat ${CONTAINER_SECRET_DIRECTORY}/${field} > ${field}`,
      );
      const files = fields.map((field) => `--from-file=${field}`);
      throw new ReconcileError(
        "SecretMissing",
        `Secret ${name} is missing, but the running nodes still use its data. Reconciliation is ` +
          "blocked until it is restored. To restore it, run " +
          `\`${[...copyCommands, [createCommand, ...files].join(" ")].join(" && ")}\``,
      );
    }
    if (replacementAdvice === undefined) return;
    throw new ReconcileError(
      "SecretMissing",
      `Secret ${name} is missing, so no node can start, and none is running that still has it. Restore the ` +
        `cluster's Secrets from a backup. ${replacementAdvice(createCommand)}`,
    );
  }
}

/** Gives the Secret the same lifetime as the volumes, unless something else provides it. */
export function ownerPatch(
  secret: V1Secret,
  cluster: DynamoCluster,
  { isManaged }: { readonly isManaged: boolean },
): object | undefined {
  const owners = secret.metadata?.ownerReferences ?? [];
  const others = owners.filter(({ uid }) => uid !== cluster.metadata.uid);
  const isOwned = others.length < owners.length;
  const isDeletedWithCluster = cluster.spec.storage.reclaimPolicy === "Delete";
  if (isOwned === isDeletedWithCluster) return undefined;
  if (!isOwned && (others.length > 0 || !isManaged)) return undefined;
  return { ownerReferences: isOwned ? others : [ownerReference(cluster)] };
}
