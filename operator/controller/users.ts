import { createHash, randomBytes } from "node:crypto";
import type { V1Secret } from "@kubernetes/client-node";
import type { AdminClient } from "../../client/admin.ts";
import type { AccessRules, AccessVersion } from "../../common/api/auth.ts";
import { MIN_PASSWORD_LENGTH } from "../../common/api/credentials.ts";
import { CA_FIELD } from "../../common/api/deployment.ts";
import type { Log } from "../../common/log.ts";
import { splitCertificates } from "../../common/name-constraints.ts";
import { USER_LABEL } from "../api/v1beta1/annotations.ts";
import type { DynamoCluster } from "../api/v1beta1/cluster.ts";
import type { DynamoUser } from "../api/v1beta1/user.ts";
import { ApiError, isConflict } from "../kube/api-connection.ts";
import { type KubeClient, RESOURCES } from "../kube/client.ts";
import { type ClusterCaches, filterByReference } from "../kube/informer.ts";
import type { NodeCredentials, NodeClients } from "../kube/node-clients.ts";
import { MAX_FOREIGN_SECRET_BYTES, OversizedSecret, type PolledCache } from "../kube/polled-cache.ts";
import { buildNodeViews, nodesInService, type ObservedState, type UsersState } from "../observe/state.ts";
import type { BucketPlan } from "../resources/buckets.ts";
import { notGranted } from "../resources/grants.ts";
import { computeDigest, inheritedPatch } from "../resources/metadata.ts";
import { encodeSecretData, readSecretField } from "../kube/secret-data.ts";
import {
  buildAcl,
  bindingSecret,
  type ClusterUser,
  clusterUsers,
  type AclUser,
  fitUsers,
} from "../resources/users.ts";
import { type UserResult, buildUserStatus } from "../status/resource-status.ts";
import { clusterKey } from "./errors.ts";
import { ownerPatch } from "./secrets.ts";
import { writeStatuses } from "./status-writer.ts";

/**
 * Reconciles the users of each cluster and their Secrets.
 *
 * The ACL is updated first, and a Secret is created only after all ready nodes have its password. An application
 * therefore never holds a password that does not work yet, because its pod waits for the Secret. A password
 * that someone else changes reaches the nodes within the poll interval of the Secrets.
 */

export interface UserReconcilerDeps {
  readonly client: KubeClient;
  readonly caches: Pick<ClusterCaches, "users">;
  readonly nodes: NodeClients;
  readonly polled: PolledCache;
  readonly log: Log;
}

const PENDING: UserResult = {
  reason: "Pending",
  message:
    "the user and its permissions are propagating to the nodes. A new user's Secret is created afterwards",
};

export class UserReconciler {
  readonly #deps: UserReconcilerDeps;
  readonly #acls: AclReconciler;
  /**
   * The state of each user's Secret at the last reconcile, by cluster and username. It holds a generated
   * password until its Secret exists. If the operator exits before that, its successor generates a new one.
   */
  readonly #previous = new Map<string, ReadonlyMap<string, SecretState>>();

  constructor(deps: UserReconcilerDeps) {
    this.#deps = deps;
    this.#acls = new AclReconciler(deps.nodes);
  }

  /**
   * Never rejects, because a problem with users must not block the rest of the reconcile. Errors are
   * returned.
   */
  async reconcile(
    observed: ObservedState,
    credentials: NodeCredentials,
    buckets: BucketPlan,
  ): Promise<UsersState> {
    try {
      return await this.#reconcile(observed, credentials, buckets);
    } catch (error) {
      return { kind: "failed", message: error instanceof Error ? error.message : String(error) };
    }
  }

  /**
   * Discards the state of a cluster that does not exist and updates its users' status. Never rejects.
   */
  async forget(key: string): Promise<void> {
    this.#previous.delete(key);
    this.#acls.forget(key);
    const message = `DynamoCluster ${key} not found. Create it, or create a DynamoUser for another cluster`;
    await this.#report(this.#listUsers(key).map((user) => [user, { reason: "ClusterNotFound", message }]));
  }

  /** Reports that the operator is not checking this cluster's users, whose Secrets may change. Never rejects. */
  async reportUnchecked(cluster: DynamoCluster): Promise<void> {
    const key = clusterKey(cluster);
    const message =
      "changes to this user and its Secret are not applied while the operator is paused or blocked. See the " +
      `condition Reconciled of DynamoCluster ${key}`;
    const bound = this.#listUsers(key).filter(({ status }) => status?.binding !== undefined);
    await this.#report(bound.map((user) => [user, { reason: "WaitingForOperator", message }]));
  }

  async #reconcile(
    observed: ObservedState,
    credentials: NodeCredentials,
    { declared, undecided }: BucketPlan,
  ): Promise<UsersState> {
    const { cluster } = observed;
    const key = clusterKey(cluster);
    const resources = this.#listUsers(key);
    let state: UsersState = { kind: "synced" };
    const fail = (error: unknown): undefined => {
      state = { kind: "failed", message: error instanceof Error ? error.message : String(error) };
    };
    const current = await this.#acls.read(observed, credentials).catch(fail);
    const existing = this.#acls.lastRead(key)?.users;
    const requested = clusterUsers(cluster, resources, declared, { undecided, current: existing });
    const { admitted: users, omitted } = fitUsers(requested, existing);
    const previous = this.#previous.get(key);
    const secrets = new Map<string, SecretState>();
    const aclUsers = new Map<ClusterUser, AclUser>();
    for (const user of users) {
      const { name, buckets, admin, graceSeconds } = user;
      const secret = await this.#readSecret(cluster, user, previous?.get(name));
      secrets.set(name, secret);
      aclUsers.set(user, { name, buckets, admin, graceSeconds, sha256: hashOf(secret) });
    }
    this.#previous.set(key, secrets);
    this.#deps.polled.retainForeignSecrets(
      cluster,
      [...aclUsers.keys()].map(({ secret }) => secret),
    );
    const isLocal = ({ secret }: ClusterUser): boolean => secret.namespace === cluster.metadata.namespace;
    // A team that keeps changing its users must not keep the cluster, or the other users, from becoming Ready.
    const own = {
      access: cluster.spec.access,
      users: users.filter(isLocal).map((user) => aclUsers.get(user)),
    };
    const desired = { users: [...aclUsers.values()], own };
    const acl = (current && (await this.#acls.write(cluster, current, desired).catch(fail))) ?? NOT_SYNCED;
    if (!acl.isOnAllNodes(own) && state.kind === "synced") state = { kind: "pending" };
    const secretsWithoutCa: string[] = [];
    const results = new Map<DynamoUser, UserResult>(omitted);
    for (const user of users) {
      const secret = secrets.get(user.name)!;
      const isApplied =
        (acl.isOnAllNodes(aclUsers.get(user)) && secret.kind !== "unknown") ||
        wasApplied(user, secret, previous?.get(user.name));
      const result = await this.#bind(cluster, user, { secret, ca: credentials.ca, isApplied });
      if (lacksCa(secret, credentials.ca))
        secretsWithoutCa.push(`${user.secret.namespace}/${user.secret.name}`);
      if (result === PENDING && isLocal(user) && state.kind === "synced") state = { kind: "pending" };
      if (user.resource !== undefined) results.set(user.resource, withRejection(user, result));
      else if (result.reason !== "Applied" && result !== PENDING)
        state = { kind: "failed", message: result.message };
    }
    await this.#report(
      resources.map((user) => [user, results.get(user) ?? notGranted(cluster, "any access")]),
    );
    return { ...state, secretsWithoutCa, isPropagating: acl.isPropagating };
  }

  #listUsers(key: string): readonly DynamoUser[] {
    return filterByReference(this.#deps.caches.users.list(), key);
  }

  async #readSecret(
    cluster: DynamoCluster,
    user: ClusterUser,
    previous: SecretState | undefined,
  ): Promise<SecretState> {
    let object: V1Secret | undefined;
    try {
      object = await this.#deps.polled.get<V1Secret>(cluster, RESOURCES.secrets, user.secret);
    } catch (error) {
      if (!(error instanceof ApiError)) throw error;
      // An API server error must not revoke anyone's access.
      return { kind: "unknown" };
    }
    const found = object && parseSecret(user, object);
    if (found !== undefined) return found;
    if (previous?.kind === "generated") return previous;
    return { kind: "generated", password: randomBytes(32).toString("base64url") };
  }

  /** Creates or updates the user's Secret. `isApplied` means that the nodes have its password. Never rejects. */
  async #bind(
    cluster: DynamoCluster,
    user: ClusterUser,
    {
      secret,
      ca,
      isApplied,
    }: { readonly secret: SecretState; readonly ca: string; readonly isApplied: boolean },
  ): Promise<UserResult> {
    const { polled } = this.#deps;
    const isRedisDisabled = user.resource?.spec.redis !== undefined && !cluster.spec.redis.enabled;
    try {
      if (secret.kind === "generated" && isApplied && !isRedisDisabled)
        await polled.create(cluster, bindingSecret(cluster, user, { password: secret.password, ca }));
      if (secret.object !== undefined) {
        const isPasswordApplied = secret.kind === "stored" && isApplied;
        const data = encodeSecretData(
          findOutdatedFields(cluster, user, secret.object, { isPasswordApplied, ca }),
        );
        const isManaged = isCreatedByOperator(secret.object);
        const inherits = isManaged && user.secret.namespace === cluster.metadata.namespace;
        const owner =
          user.resource === undefined ? ownerPatch(secret.object, cluster, { isManaged }) : undefined;
        // Labels go last and alone, because the API server may reject them.
        const isCurrent = Object.keys({ ...data, ...owner }).length === 0;
        const metadata = {
          ...(isCurrent && inherits ? inheritedPatch(cluster, secret.object.metadata) : owner),
        };
        if (Object.keys({ ...data, ...metadata }).length > 0)
          await polled.patch(cluster, secret.object, { data, metadata });
      }
    } catch (error) {
      // The Secret has changed, or one with this name is about to be deleted. The next reconcile checks again.
      if (isConflict(error)) return PENDING;
      return { reason: "Failed", message: error instanceof Error ? error.message : String(error) };
    }
    if (isRedisDisabled) return redisDisabled(clusterKey(cluster));
    if (secret.kind === "invalid") return secret;
    return isApplied ? applied(user) : PENDING;
  }

  #report(results: readonly (readonly [DynamoUser, UserResult])[]): Promise<void> {
    const now = `${new Date().toISOString().slice(0, 19)}Z`;
    return writeStatuses(
      this.#deps,
      results.map(([user, result]) => [user, buildUserStatus(user, result, now)]),
    );
  }
}

/** Whether the nodes had this user's password and permissions before the ACL change that is propagating. */
function wasApplied(
  { resource }: ClusterUser,
  secret: SecretState,
  previous: SecretState | undefined,
): boolean {
  const ready = resource?.status?.conditions?.find(({ type }) => type === "Ready");
  const wasReady = ready?.status === "True" && ready.observedGeneration === resource?.metadata.generation;
  const isUnchanged =
    previous === undefined || secret.kind === "unknown" || hashOf(previous) === hashOf(secret);
  return wasReady && secret.kind !== "generated" && isUnchanged;
}

function applied({ undeclared: [pattern] = [] }: ClusterUser): UserResult {
  const caveat =
    pattern === undefined ? "" : `, but writes to ${pattern} need a Ready DynamoBucket with a quota`;
  return { reason: "Applied", message: `the Secret is ready to use${caveat}` };
}

function redisDisabled(key: string): UserResult {
  const message = `Redis is disabled in cluster ${key}. The cluster's owner can set spec.redis.enabled`;
  return { reason: "RedisDisabled", message };
}

function withRejection({ rejection, resource }: ClusterUser, result: UserResult): UserResult {
  if (rejection === undefined || (result.reason !== "Applied" && result !== PENDING)) return result;
  return { ...rejection, isBound: result !== PENDING || resource?.status?.binding !== undefined };
}

/** The newest ACL, a node that has it, and the versions on all nodes that receive clients. */
interface CurrentAcl {
  readonly rules: AccessRules;
  readonly etag: string;
  readonly node: AdminClient;
  /** Newest first. */
  readonly versions: readonly AccessVersion[];
}

/** How far the desired ACL has spread. */
interface AclProgress {
  readonly isPropagating: boolean;
  /** Whether every node that receives clients has this user, or the `own` part of the ACL, as it is desired now. */
  readonly isOnAllNodes: (part: object | undefined) => boolean;
}

const NOT_SYNCED: AclProgress = { isPropagating: false, isOnAllNodes: () => false };

/** An ACL that the operator has written or found: its version on the nodes, and the digests of it and its parts. */
interface AclSync {
  readonly aclVersion: AccessVersion;
  readonly desired: string;
  readonly parts: ReadonlySet<string>;
}

/** How many ACL versions are remembered. A node with an older one is assumed to have none of the users. */
const MAX_SYNCS = 16;

/**
 * Reconciles each cluster's ACL. The operator generates the entire ACL, which reverts any manual changes, and
 * sends it to one node, which replicates it to the others.
 */
class AclReconciler {
  readonly #nodes: NodeClients;
  readonly #lastRead = new Map<string, Pick<CurrentAcl, "rules" | "etag">>();
  /** Per cluster, newest first. */
  readonly #syncs = new Map<string, readonly AclSync[]>();
  /**
   * Failures per cluster. Each one moves on to the next node, so one full disk cannot block revoking a user.
   */
  readonly #failures = new Map<string, number>();

  constructor(nodes: NodeClients) {
    this.#nodes = nodes;
  }

  lastRead(key: string): AccessRules | undefined {
    return this.#lastRead.get(key)?.rules;
  }

  /** Undefined if no node responds. Rejects with DynamoError. */
  async read(observed: ObservedState, credentials: NodeCredentials): Promise<CurrentAcl | undefined> {
    const key = clusterKey(observed.cluster);
    const pods = observed.pods.map(({ metadata }) => metadata!.name!).sort();
    const nodes = nodesInService(buildNodeViews(observed, pods));
    const versions = nodes.map(({ report }) => report!.status.access).sort(compareNewestFirst);
    const candidates = nodes.filter(({ report }) => isSameVersion(report!.status.access, versions[0]!));
    const target = candidates[(this.#failures.get(key) ?? 0) % candidates.length];
    if (target === undefined) return undefined;
    const node = this.#nodes.getClient(key, target.object!, credentials);
    if (this.#lastRead.get(key)?.etag !== `"${versions[0]!.hash}"`)
      this.#lastRead.set(key, await node.access());
    return { ...this.#lastRead.get(key)!, node, versions };
  }

  /** `own` stands for what the cluster's owner has asked for. Rejects with DynamoError. */
  async write(
    cluster: DynamoCluster,
    { rules, etag, node, versions }: CurrentAcl,
    { users, own }: { readonly users: readonly AclUser[]; readonly own: object },
  ): Promise<AclProgress> {
    const [key, current] = [clusterKey(cluster), versions[0]!];
    const desired = computeDigest({ own, users });
    let syncs = this.#syncs.get(key) ?? [];
    const [lastSync] = syncs;
    if (lastSync?.desired !== desired || !isSameVersion(lastSync.aclVersion, current)) {
      const nowMs = Date.now();
      const timeIn = (seconds: number): string => new Date(nowMs + seconds * 1_000).toISOString();
      const next = buildAcl(cluster, users, { current: rules, timeIn });
      const isUpToDate = etag === `"${current.hash}"` && computeDigest(next) === computeDigest(rules);
      const aclVersion = isUpToDate
        ? current
        : await node.setAccess(next, etag).catch((error: unknown) => {
            this.#failures.set(key, (this.#failures.get(key) ?? 0) + 1);
            throw error;
          });
      const parts = new Set([own, ...users].map(computeDigest));
      syncs = [{ aclVersion, desired, parts }, ...syncs].slice(0, MAX_SYNCS);
      this.#syncs.set(key, syncs);
    }
    const onNodes = new Set(
      versions.map((version) => syncs.find(({ aclVersion }) => isSameVersion(aclVersion, version))),
    );
    return {
      isPropagating: [...onNodes].some((sync) => sync !== syncs[0]),
      isOnAllNodes: (part) => [...onNodes].every((sync) => sync?.parts.has(computeDigest(part)) === true),
    };
  }

  forget(key: string): void {
    this.#lastRead.delete(key);
    this.#syncs.delete(key);
    this.#failures.delete(key);
  }
}

function compareNewestFirst(one: AccessVersion, other: AccessVersion): number {
  return other.version - one.version || (one.hash < other.hash ? 1 : -1);
}

function isSameVersion(one: AccessVersion, other: AccessVersion): boolean {
  return one.version === other.version && one.hash === other.hash;
}

/** The state of a user's Secret. `object` is set if the Secret exists and is labeled for this user. */
type SecretState = { readonly object?: V1Secret | undefined } & (
  | { readonly kind: "stored"; readonly password: string }
  /** The Secret does not exist yet and will be created with this password. */
  | { readonly kind: "generated"; readonly password: string }
  /** The Secret cannot be read right now. */
  | { readonly kind: "unknown" }
  /** `message` gives the cause and the fix. */
  | { readonly kind: "invalid"; readonly reason: "NameConflict" | "Failed"; readonly message: string }
);

function invalid(reason: "NameConflict" | "Failed", message: string, object?: V1Secret): SecretState {
  return { kind: "invalid", reason, message, object };
}

/** Returns undefined if the Secret is about to be deleted. */
function parseSecret(user: ClusterUser, object: V1Secret): SecretState | undefined {
  const { namespace, name } = user.secret;
  if (object instanceof OversizedSecret)
    return invalid(
      "Failed",
      `Secret ${name} exceeds ${MAX_FOREIGN_SECRET_BYTES / 1024} KiB, including its metadata. Shrink or delete it`,
    );
  const { labels, ownerReferences = [] } = object.metadata ?? {};
  if (labels?.[USER_LABEL] !== user.label) {
    const labelCommand = `kubectl -n ${namespace} label secret ${name} ${USER_LABEL}=${user.label}`;
    const message =
      `Secret ${name} already exists and is not managed for this user. Use a different name or, if it ` +
      `holds this user's password, run \`${labelCommand}\``;
    return invalid("NameConflict", message);
  }
  // The Secret belongs to a deleted object with the same name and will be garbage collected.
  if (ownerReferences.some(({ kind, uid }) => kind === user.owner.kind && uid !== user.owner.uid))
    return undefined;
  const password = readSecretField(object, "password");
  // Some clients trim the password and others do not, so no hash would work for all of them.
  if (password !== password.trim())
    return invalid(
      "Failed",
      `the password in Secret ${name} begins or ends with whitespace, such as a newline. Remove it`,
      object,
    );
  if (password.length >= MIN_PASSWORD_LENGTH) return { kind: "stored", password, object };
  const message =
    `the password in Secret ${name} has ${password.length} characters, but at least ` +
    `${MIN_PASSWORD_LENGTH} are required. Change it or delete the Secret`;
  return invalid("Failed", message, object);
}

function hashOf(secret: SecretState): AclUser["sha256"] {
  if (secret.kind === "unknown") return undefined;
  return secret.kind === "invalid" ? null : createHash("sha256").update(secret.password).digest("hex");
}

const CA_FIELDS = [CA_FIELD, "certificates"];

/**
 * The fields to update in an existing Secret. In a Secret that the operator created, these are the CA, the
 * host and the URL, which can contain the password. In one that an administrator provided, they are the fields that hold the
 * cluster's CA. A Secret that another controller owns is left alone, because it would revert the change.
 */
function findOutdatedFields(
  cluster: DynamoCluster,
  user: ClusterUser,
  object: V1Secret,
  { isPasswordApplied, ca }: { readonly isPasswordApplied: boolean; readonly ca: string },
): Record<string, string> {
  const owners = object.metadata?.ownerReferences ?? [];
  if (owners.some(({ controller, uid }) => controller === true && uid !== user.owner.uid)) return {};
  const desired = bindingSecret(cluster, user, {
    password: readSecretField(object, "password"),
    ca,
  }).stringData!;
  // A Secret that was copied from another namespace must not keep sending applications to the original cluster.
  const isCopy = readSecretField(object, "host") !== desired["host"];
  const fields = isCreatedByOperator(object)
    ? [...CA_FIELDS, "host", ...(isPasswordApplied || isCopy ? ["uri"] : [])]
    : CA_FIELDS.filter((field) => countRoots(object, field, ca) > 0);
  const outdated = fields.filter((field) => readSecretField(object, field) !== desired[field]);
  return Object.fromEntries(outdated.map((field) => [field, desired[field]!]));
}

/** Whether applications may take the cluster's CA from this Secret and not find all roots of `ca` in it. */
function lacksCa({ kind, object }: SecretState, ca: string): boolean {
  if (object === undefined) return kind === "unknown";
  const roots = countRoots(object, CA_FIELD, ca);
  return (roots > 0 || isCreatedByOperator(object)) && roots < splitCertificates(ca).length;
}

function countRoots(object: V1Secret, field: string, ca: string): number {
  const present = splitCertificates(readSecretField(object, field));
  return splitCertificates(ca).filter((root) => present.includes(root)).length;
}

function isCreatedByOperator({ metadata }: V1Secret): boolean {
  return metadata?.labels?.["app.kubernetes.io/managed-by"] === "dynamokv-operator";
}
