import "reflect-metadata";
import { randomBytes, webcrypto } from "node:crypto";
import type { KubernetesObject, V1OwnerReference, V1Pod, V1Secret } from "@kubernetes/client-node";
import * as x509 from "@peculiar/x509";
import { adminToken, parseSecretKeys, secretFileText } from "../../common/api/credentials.ts";
import {
  AUTHORITY_FIELD,
  CA_FIELD,
  CONTAINER_SECRET_DIRECTORY,
  SECRET_FIELD,
} from "../../common/api/deployment.ts";
import { type DynamoCluster, KIND } from "../api/v1alpha1/cluster.ts";
import { isConflict, isNotFound } from "../kube/api-connection.ts";
import { type KubeClient, RESOURCES } from "../kube/client.ts";
import type { NodeAccess } from "../kube/node-inquiry.ts";
import { isPodReady, type ObservedState } from "../observe/state.ts";
import { authorityName, secretName } from "../resources/metadata.ts";
import { keptSecret, secretGoesWith } from "../resources/resources.ts";
import { clusterKey, ReconcileFailure } from "./errors.ts";
import { isOwn, nameTaken } from "./name-check.ts";

/** Manages the two Secrets that every cluster needs: the cluster secret and the CA. */


/**
 * The cluster secret. A node with a different one would not be trusted by its peers, and contexts signed with
 * the old one would be rejected.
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

/** The CA that issues the node certificates. Clients use it to verify nodes. */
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

/** Provides the credentials for a cluster's admin API from its two Secrets. */
export class ClusterSecrets {
  readonly #secret: KeptSecret<string>;
  readonly #authority: KeptSecret<string>;

  constructor(client: KubeClient, options: KeptSecretOptions) {
    this.#secret = new KeptSecret(client, SECRET, options);
    this.#authority = new KeptSecret(client, AUTHORITY, options);
  }

  /** Creates the Secrets if the cluster is new. Rejects with ReconcileError or ApiError. */
  async access(observed: ObservedState): Promise<NodeAccess> {
    const { cluster, pods } = observed;
    // Bypass the cache if a pod may be waiting for a Secret, or if the administrator was asked to change its
    // owners.
    const isAwaited = !pods.every(isPodReady);
    const isMended = this.owned(cluster) !== undefined;
    const token = await this.#secret.read(observed, isAwaited || isMended);
    return { token, ca: await this.#authority.read(observed, isAwaited || isMended) };
  }

  /** The credentials from the last read. Undefined unless both Secrets are cached. */
  last(key: string): NodeAccess | undefined {
    const [token, ca] = [this.#secret.last(key), this.#authority.last(key)];
    return token === undefined || ca === undefined ? undefined : { token, ca };
  }

  /**
   * The first Secret that would be garbage collected with the cluster even though reclaimPolicy is Retain.
   */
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
  readonly draw: (cluster: DynamoCluster) => Promise<Readonly<Record<string, string>>>;
  /** Returns undefined if the Secret is invalid. */
  readonly valueOf: (fieldOf: (field: string) => string) => Value | undefined;
  /** What a valid Secret contains, phrased to complete an error message. */
  readonly needs: string;
  /**
   * Explains the consequences of replacing the Secret while volumes exist, and how to do it. Undefined if the
   * volumes do not depend on the Secret.
   */
  readonly withoutIt?: (create: string) => string;
}

interface Known {
  readonly uid: string;
  readonly secret: V1Secret;
  readonly readMs: number;
}

export interface KeptSecretOptions {
  readonly onRestored: (cluster: DynamoCluster, name: string) => void;
  readonly nowMs: () => number;
}

/** The operator may not list or watch Secrets, so it polls them at this interval to notice a deletion. */
const READ_AGAIN_MS = 300_000;

class KeptSecret<Value> {
  readonly #client: KubeClient;
  readonly #kind: SecretKind<Value>;
  readonly #options: KeptSecretOptions;
  /** Keyed by cluster. */
  readonly #known = new Map<string, Known>();

  constructor(client: KubeClient, kind: SecretKind<Value>, options: KeptSecretOptions) {
    this.#client = client;
    this.#kind = kind;
    this.#options = options;
  }

  /** Reads the Secret, creating it if the cluster is new. Rejects with ReconcileError or ApiError. */
  async read(observed: ObservedState, isDoubtful: boolean): Promise<Value> {
    const { cluster } = observed;
    const { uid } = cluster.metadata;
    const key = clusterKey(cluster);
    let known = this.#known.get(key);
    if (known !== undefined && known.uid !== uid) known = undefined;
    const isFresh = known !== undefined && this.#options.nowMs() - known.readMs < READ_AGAIN_MS;
    if (known === undefined || !isFresh || isDoubtful) {
      const secret = await this.#readOrMake(observed, known?.secret);
      known = { uid, secret, readMs: this.#options.nowMs() };
      this.#known.set(key, known);
    }
    const value = this.#valueOf(known.secret);
    if (value !== undefined) return value;
    this.#known.delete(key);
    const { fields, needs } = this.#kind;
    const isOthers = fields.every((field) => known.secret.data?.[field] === undefined);
    if (isOthers && !isOwn(known.secret, cluster))
      throw nameTaken({ ...known.secret, kind: "Secret" }, cluster);
    const message = `Secret ${this.#kind.nameOf(cluster)} cannot be used. Restore the old Secret. It needs ${needs}`;
    throw new ReconcileFailure("SecretInvalid", message);
  }

  /** The value from the last read. */
  last(key: string): Value | undefined {
    const known = this.#known.get(key);
    return known === undefined ? undefined : this.#valueOf(known.secret);
  }

  /** Undefined if the Secret has not been read. */
  ownersOf(key: string): readonly V1OwnerReference[] | undefined {
    const known = this.#known.get(key);
    return known === undefined ? undefined : (known.secret.metadata?.ownerReferences ?? []);
  }

  forget(key: string): void {
    this.#known.delete(key);
  }

  #valueOf({ data = {} }: V1Secret): Value | undefined {
    return this.#kind.valueOf((field) => Buffer.from(data[field] ?? "", "base64").toString("utf8"));
  }

  async #readOrMake(observed: ObservedState, known: V1Secret | undefined): Promise<V1Secret> {
    const { cluster } = observed;
    const name = { namespace: cluster.metadata.namespace, name: this.#kind.nameOf(cluster) };
    try {
      const secret = await this.#client.get<V1Secret>(RESOURCES.secrets, name);
      const owner = secret.metadata?.ownerReferences?.find(({ kind }) => kind === KIND);
      if (owner !== undefined && owner.uid !== cluster.metadata.uid) {
        throw new ReconcileFailure(
          "SecretTerminating",
          `Secret ${name.name} still belongs to a deleted cluster of the same name. A new one is created when it is gone`,
        );
      }
      return secret;
    } catch (error) {
      if (!isNotFound(error)) throw error;
    }
    if (known?.data === undefined) this.#refuseWhereUsed(observed);
    const data = known?.data ?? encoded(await this.#kind.draw(cluster));
    const made = await this.#create(keptSecret(cluster, name.name, data));
    if (known !== undefined) this.#options.onRestored(cluster, name.name);
    return made;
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

  #refuseWhereUsed({ cluster, pods, claims, statefulSets }: ObservedState): void {
    const { withoutIt, fields } = this.#kind;
    const left = [...pods, ...(withoutIt === undefined ? [] : [...claims, ...statefulSets])];
    if (left.length === 0) return;
    const { namespace } = cluster.metadata;
    const name = this.#kind.nameOf(cluster);
    const staying = left.find((object) => !isGoing(object, cluster));
    if (staying === undefined) {
      throw new ReconcileFailure(
        "SecretTerminating",
        `a deleted cluster of the same name is not gone yet. Secret ${name} is created when ${left[0]!.metadata?.name} is gone`,
      );
    }
    const pod: V1Pod | undefined = pods.find(isPodReady) ?? pods[0];
    const create = `kubectl -n ${namespace} create secret generic ${name}`;
    if (pod !== undefined) {
      const read = fields.map(
        (field) =>
          `kubectl -n ${namespace} exec ${pod.metadata?.name} -- cat ${CONTAINER_SECRET_DIRECTORY}/${field} > ${field}`,
      );
      const files = fields.map((field) => `--from-file=${field}`);
      throw new ReconcileFailure(
        "SecretMissing",
        `Secret ${name} is gone, but the nodes run with its content. Nothing is changed until it is back. To restore it, run ` +
          `\`${[...read, [create, ...files].join(" ")].join(" && ")}\``,
      );
    }
    throw new ReconcileFailure(
      "SecretMissing",
      `Secret ${name} is gone, but ${staying.metadata?.name} of this cluster exists. Restore the Secret from a backup. ` +
        withoutIt!(create),
    );
  }
}

function encoded(texts: Readonly<Record<string, string>>): Record<string, string> {
  const fields = Object.entries(texts).map(([field, text]) => [field, Buffer.from(text).toString("base64")]);
  return Object.fromEntries(fields) as Record<string, string>;
}

/** Whether the object is being deleted or belongs to a deleted cluster with the same name. */
function isGoing({ metadata }: KubernetesObject, cluster: DynamoCluster): boolean {
  const owners = metadata?.ownerReferences ?? [];
  const isOfAnother = owners.some(({ kind, uid }) => kind === KIND && uid !== cluster.metadata.uid);
  return isOfAnother || metadata?.deletionTimestamp !== undefined;
}


/** A CA that issues the certificates of one cluster's nodes. Both fields are PEM. */
export interface Authority {
  readonly certificate: string;
  readonly key: string;
}

const ALGORITHM = { name: "ECDSA", namedCurve: "P-256", hash: "SHA-256" };
const DAY_MS = 24 * 60 * 60 * 1_000;
/** The last time that X.509's UTCTime format can represent, so the CA never needs to be renewed. */
const END = new Date("2049-12-31T23:59:59Z");

/** Generates a self-signed CA. `name` is its common name and is truncated to 64 characters. */
export async function newAuthority(name: string): Promise<Authority> {
  const keys = await webcrypto.subtle.generateKey(ALGORITHM, true, ["sign", "verify"]);
  const certificate = await x509.X509CertificateGenerator.createSelfSigned({
    name: [{ CN: [name.slice(0, 64)] }],
    // Backdated to tolerate clock skew.
    notBefore: new Date(Date.now() - 2 * DAY_MS),
    notAfter: END,
    keys,
    signingAlgorithm: ALGORITHM,
    extensions: [
      // Path length 0: the CA can issue node certificates but no intermediate CAs.
      new x509.BasicConstraintsExtension(true, 0, true),
      new x509.KeyUsagesExtension(x509.KeyUsageFlags.keyCertSign, true),
      await x509.SubjectKeyIdentifierExtension.create(keys.publicKey),
    ],
  });
  const key = await webcrypto.subtle.exportKey("pkcs8", keys.privateKey);
  return {
    certificate: `${certificate.toString("pem")}\n`,
    key: `${x509.PemConverter.encode(key, "PRIVATE KEY")}\n`,
  };
}
