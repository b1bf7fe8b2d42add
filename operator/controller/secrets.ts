import { randomBytes } from "node:crypto";
import type { KubernetesObject, V1OwnerReference, V1Pod, V1Secret } from "@kubernetes/client-node";
import { adminToken, parseSecretKeys, formatSecretFile } from "../../common/api/credentials.ts";
import {
  ISSUER_FIELD,
  CA_FIELD,
  CONTAINER_SECRET_DIRECTORY,
  SECRET_FIELD,
} from "../../common/api/deployment.ts";
import { type DynamoCluster, KIND } from "../api/v1alpha1/cluster.ts";
import { isConflict, isNotFound } from "../kube/api-connection.ts";
import { type KubeClient, RESOURCES } from "../kube/client.ts";
import type { NodeCredentials } from "../kube/node-clients.ts";
import { isPodReady, type ObservedState } from "../observe/state.ts";
import { caSecretName, certificateNames, secretName } from "../resources/metadata.ts";
import { managedSecret, isSecretWronglyOwned } from "../resources/resources.ts";
import { generateCa } from "./ca.ts";
import { clusterKey, ReconcileError } from "./errors.ts";
import { belongsToCluster, nameConflictError } from "./name-check.ts";

/** Manages the two Secrets that every cluster needs: the cluster secret and the CA. */

/**
 * The cluster secret. A node with a different one would not be trusted by its peers, and contexts signed with
 * the old one would be rejected.
 */
const SECRET: SecretKind<string> = {
  nameOf: secretName,
  fields: [SECRET_FIELD],
  generate: () => Promise.resolve({ [SECRET_FIELD]: formatSecretFile(randomBytes(32)) }),
  parse: (getField) => {
    const { keys, problems } = parseSecretKeys(getField(SECRET_FIELD));
    const current = keys.find(({ retiredMs }) => retiredMs === undefined);
    return problems.length > 0 || current === undefined ? undefined : adminToken(current.bytes);
  },
  expectedContent: `a ${SECRET_FIELD} key with a line such as "1 BASE64": a key ID followed by at least 32 bytes in base64`,
  replacementAdvice: (create) =>
    "If there is no backup, create a new key, which invalidates the contexts that clients hold: " +
    `\`${create} --from-literal=${SECRET_FIELD}="1 $(head -c 32 /dev/urandom | base64)"\``,
};

/** The CA that issues the node certificates. Clients use it to verify nodes. */
const CA: SecretKind<string> = {
  nameOf: caSecretName,
  fields: [CA_FIELD, ISSUER_FIELD],
  generate: async (cluster) => {
    const { namespace, name } = cluster.metadata;
    const { certificate, key } = await generateCa(`DynamoKV ${namespace}/${name}`, certificateNames(cluster));
    return { [CA_FIELD]: certificate, [ISSUER_FIELD]: certificate + key };
  },
  parse: (getField) => {
    const isComplete = getField(CA_FIELD) !== "" && getField(ISSUER_FIELD).includes("PRIVATE KEY");
    return isComplete ? getField(CA_FIELD) : undefined;
  },
  expectedContent: `${CA_FIELD} with the CA certificate, and ${ISSUER_FIELD} with the certificate and its private key`,
};

/** Provides the credentials for a cluster's admin API from its two Secrets. */
export class ClusterSecrets {
  readonly #secret: ManagedSecret<string>;
  readonly #ca: ManagedSecret<string>;

  constructor(client: KubeClient, options: ManagedSecretOptions) {
    this.#secret = new ManagedSecret(client, SECRET, options);
    this.#ca = new ManagedSecret(client, CA, options);
  }

  /** Creates the Secrets if the cluster is new. Rejects with ReconcileError or ApiError. */
  async getCredentials(observed: ObservedState): Promise<NodeCredentials> {
    const { cluster, pods } = observed;
    // Bypass the cache if a pod may be waiting for a Secret, or if the administrator was asked to change its
    // owners.
    const hasUnreadyPods = !pods.every(isPodReady);
    const hasWrongOwner = this.findOwnedSecret(cluster) !== undefined;
    const token = await this.#secret.read(observed, hasUnreadyPods || hasWrongOwner);
    return { token, ca: await this.#ca.read(observed, hasUnreadyPods || hasWrongOwner) };
  }

  /** The credentials from the last read. Undefined unless both Secrets are cached. */
  cached(key: string): NodeCredentials | undefined {
    const [token, ca] = [this.#secret.cached(key), this.#ca.cached(key)];
    return token === undefined || ca === undefined ? undefined : { token, ca };
  }

  /**
   * The first Secret that would be garbage collected with the cluster even though reclaimPolicy is Retain.
   */
  findOwnedSecret(cluster: DynamoCluster): ObservedState["ownedSecret"] {
    const key = clusterKey(cluster);
    return [
      { name: secretName(cluster), owners: this.#secret.ownersOf(key) ?? [] },
      { name: caSecretName(cluster), owners: this.#ca.ownersOf(key) ?? [] },
    ].find(({ owners }) => isSecretWronglyOwned(cluster, owners));
  }

  forget(key: string): void {
    this.#secret.forget(key);
    this.#ca.forget(key);
  }
}

/**
 * Describes a Secret that a cluster needs for its entire lifetime. The operator creates it once, before any
 * other object of the cluster, and has no permission to update Secrets.
 *
 * If the Secret is deleted, running nodes keep the files that they mounted, and nodes with different data
 * could not interoperate with them. The operator therefore recreates a deleted Secret from its cache. If the
 * data is not cached, it reports how an administrator can restore it.
 */
export interface SecretKind<Value> {
  readonly nameOf: (cluster: DynamoCluster) => string;
  /** The Secret's keys, which are mounted as files in CONTAINER_SECRET_DIRECTORY. */
  readonly fields: readonly string[];
  /** Generates the data for a new Secret. */
  readonly generate: (cluster: DynamoCluster) => Promise<Readonly<Record<string, string>>>;
  /** Returns undefined if the Secret is invalid. */
  readonly parse: (getField: (field: string) => string) => Value | undefined;
  /** What a valid Secret contains, phrased to complete an error message. */
  readonly expectedContent: string;
  /**
   * Explains the consequences of replacing the Secret while volumes exist, and how to do it. Undefined if the
   * volumes do not depend on the Secret.
   */
  readonly replacementAdvice?: (create: string) => string;
}

interface CacheEntry {
  readonly uid: string;
  readonly secret: V1Secret;
  readonly readMs: number;
}

export interface ManagedSecretOptions {
  readonly onRestored: (cluster: DynamoCluster, name: string) => void;
  readonly nowMs: () => number;
}

/** The operator may not list or watch Secrets, so it polls them at this interval to notice a deletion. */
const REFRESH_INTERVAL_MS = 300_000;

class ManagedSecret<Value> {
  readonly #client: KubeClient;
  readonly #kind: SecretKind<Value>;
  readonly #options: ManagedSecretOptions;
  /** Keyed by cluster. */
  readonly #cache = new Map<string, CacheEntry>();

  constructor(client: KubeClient, kind: SecretKind<Value>, options: ManagedSecretOptions) {
    this.#client = client;
    this.#kind = kind;
    this.#options = options;
  }

  /** Reads the Secret, creating it if the cluster is new. Rejects with ReconcileError or ApiError. */
  async read(observed: ObservedState, bypassCache: boolean): Promise<Value> {
    const { cluster } = observed;
    const { uid } = cluster.metadata;
    const key = clusterKey(cluster);
    let entry = this.#cache.get(key);
    if (entry !== undefined && entry.uid !== uid) entry = undefined;
    const isFresh = entry !== undefined && this.#options.nowMs() - entry.readMs < REFRESH_INTERVAL_MS;
    if (entry === undefined || !isFresh || bypassCache) {
      const secret = await this.#getOrCreate(observed, entry?.secret);
      entry = { uid, secret, readMs: this.#options.nowMs() };
      this.#cache.set(key, entry);
    }
    const value = this.#parse(entry.secret);
    if (value !== undefined) return value;
    this.#cache.delete(key);
    const { fields, expectedContent } = this.#kind;
    const hasNoExpectedField = fields.every((field) => entry.secret.data?.[field] === undefined);
    if (hasNoExpectedField && !belongsToCluster(entry.secret, cluster))
      throw nameConflictError({ ...entry.secret, kind: "Secret" }, cluster);
    const message = `Secret ${this.#kind.nameOf(cluster)} is invalid. Restore the previous Secret. It must contain ${expectedContent}`;
    throw new ReconcileError("SecretInvalid", message);
  }

  /** The value from the last read. */
  cached(key: string): Value | undefined {
    const entry = this.#cache.get(key);
    return entry === undefined ? undefined : this.#parse(entry.secret);
  }

  /** Undefined if the Secret has not been read. */
  ownersOf(key: string): readonly V1OwnerReference[] | undefined {
    const entry = this.#cache.get(key);
    return entry === undefined ? undefined : (entry.secret.metadata?.ownerReferences ?? []);
  }

  forget(key: string): void {
    this.#cache.delete(key);
  }

  #parse({ data = {} }: V1Secret): Value | undefined {
    return this.#kind.parse((field) => Buffer.from(data[field] ?? "", "base64").toString("utf8"));
  }

  async #getOrCreate(observed: ObservedState, cachedSecret: V1Secret | undefined): Promise<V1Secret> {
    const { cluster } = observed;
    const name = { namespace: cluster.metadata.namespace, name: this.#kind.nameOf(cluster) };
    try {
      const secret = await this.#client.get<V1Secret>(RESOURCES.secrets, name);
      const owner = secret.metadata?.ownerReferences?.find(({ kind }) => kind === KIND);
      if (owner !== undefined && owner.uid !== cluster.metadata.uid) {
        throw new ReconcileError(
          "SecretTerminating",
          `Secret ${name.name} still belongs to a deleted cluster with the same name. A new one will ` +
            "be created once it is gone",
        );
      }
      return secret;
    } catch (error) {
      if (!isNotFound(error)) throw error;
    }
    if (cachedSecret?.data === undefined) this.#assertNotInUse(observed);
    const data = cachedSecret?.data ?? encodeData(await this.#kind.generate(cluster));
    const created = await this.#create(managedSecret(cluster, name.name, data));
    if (cachedSecret !== undefined) this.#options.onRestored(cluster, name.name);
    return created;
  }

  /** If another process created the Secret first, returns that one, because nodes may already be using it. */
  async #create(secret: V1Secret): Promise<V1Secret> {
    const { namespace, name } = secret.metadata!;
    try {
      return await this.#client.create(secret);
    } catch (error) {
      if (!isConflict(error)) throw error;
      return await this.#client.get<V1Secret>(RESOURCES.secrets, { namespace: namespace!, name: name! });
    }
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
    const pod: V1Pod | undefined = pods.find(isPodReady) ?? pods[0];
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
    throw new ReconcileError(
      "SecretMissing",
      `Secret ${name} is missing, but ${liveDependent.metadata?.name} of this cluster still exists. Restore ` +
        "the Secret from a backup. " +
        replacementAdvice!(createCommand),
    );
  }
}

function encodeData(texts: Readonly<Record<string, string>>): Record<string, string> {
  const fields = Object.entries(texts).map(([field, text]) => [field, Buffer.from(text).toString("base64")]);
  return Object.fromEntries(fields) as Record<string, string>;
}

/** Whether the object is being deleted or belongs to a deleted cluster with the same name. */
function isBeingDeleted({ metadata }: KubernetesObject, cluster: DynamoCluster): boolean {
  const owners = metadata?.ownerReferences ?? [];
  const hasOtherOwner = owners.some(({ kind, uid }) => kind === KIND && uid !== cluster.metadata.uid);
  return hasOtherOwner || metadata?.deletionTimestamp !== undefined;
}
