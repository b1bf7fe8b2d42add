import { createHash, randomBytes } from "node:crypto";
import type { KubernetesObject, V1Secret } from "@kubernetes/client-node";
import type { AccessVersion } from "../../common/api/auth.ts";
import { MIN_PASSWORD_LENGTH } from "../../common/api/credentials.ts";
import { CA_FIELD } from "../../common/api/deployment.ts";
import type { Log } from "../../common/log.ts";
import { ROTATE_ANNOTATION, USER_LABEL } from "../api/v1alpha1/annotations.ts";
import type { DynamoCluster } from "../api/v1alpha1/cluster.ts";
import type { DynamoUser } from "../api/v1alpha1/user.ts";
import { ApiError, isConflict, isNotFound } from "../kube/api-connection.ts";
import { type KubeClient, RESOURCES } from "../kube/client.ts";
import { type ClusterCaches, userClusterKey } from "../kube/informer.ts";
import type { NodeCredentials, NodeClients } from "../kube/node-clients.ts";
import type { SuccessfulReport, ObservedState, UsersState } from "../observe/state.ts";
import { computeDigest } from "../resources/metadata.ts";
import {
  buildAcl,
  bindingSecret,
  type ClusterUser,
  clusterUsers,
  isNamespaceAllowed,
  type AclUser,
  findRejectedUsers,
} from "../resources/users.ts";
import { type UserResult, buildUserStatus } from "../status/user-status.ts";
import { clusterKey } from "./errors.ts";

/**
 * Reconciles the users of each cluster and their Secrets.
 *
 * The ACL is updated first, and a Secret is created only after all nodes have its password. An application
 * therefore never holds a password that does not work yet, because its pod waits for the Secret.
 */

export interface UserReconcilerDeps {
  readonly client: KubeClient;
  readonly caches: Pick<ClusterCaches, "users">;
  readonly nodes: NodeClients;
  readonly nowMs: () => number;
  readonly log: Log;
}

const APPLIED: UserResult = { reason: "Applied", message: "the Secret is ready to use" };
const PENDING: UserResult = {
  reason: "Pending",
  message:
    "the user and its permissions are propagating to the nodes. A new user's Secret is created afterwards",
};

export class UserReconciler {
  readonly #deps: UserReconcilerDeps;
  readonly #acls: AclReconciler;
  /** Keyed by cluster. */
  readonly #passwords = new Map<string, UserPasswords>();

  constructor(deps: UserReconcilerDeps) {
    this.#deps = deps;
    this.#acls = new AclReconciler(deps.nodes);
  }

  /**
   * Never rejects, because a problem with users must not block the rest of the reconcile. Errors are
   * returned.
   */
  async reconcile(observed: ObservedState, credentials: NodeCredentials): Promise<UsersState> {
    try {
      return await this.#reconcile(observed, credentials);
    } catch (error) {
      return { kind: "failed", message: error instanceof Error ? error.message : String(error) };
    }
  }

  /**
   * Discards the state of a cluster that does not exist and updates its users' status. Rejects with ApiError.
   */
  async forget(key: string): Promise<void> {
    this.#passwords.delete(key);
    this.#acls.forget(key);
    const message = `DynamoCluster ${key} not found. Create it, or create a DynamoUser for another cluster`;
    for (const user of this.#listUsers(key))
      await this.#updateStatus(user, { reason: "ClusterNotFound", message });
  }

  async #reconcile(observed: ObservedState, credentials: NodeCredentials): Promise<UsersState> {
    const { cluster } = observed;
    const key = clusterKey(cluster);
    const resources = this.#listUsers(key);
    const users = clusterUsers(cluster, resources);
    const passwords = this.#passwords.get(key) ?? new UserPasswords(this.#deps.client, this.#deps.nowMs);
    this.#passwords.set(key, passwords);
    passwords.evictExcept(users);
    const userPasswords: (readonly [ClusterUser, PasswordState])[] = [];
    const rejections = findRejectedUsers(users);
    for (const user of users) {
      const message = rejections.get(user);
      if (message === undefined) userPasswords.push([user, await passwords.get(user)]);
      else userPasswords.push([user, { kind: "failed", reason: "Failed", message }]);
    }
    const aclUsers = userPasswords.flatMap(([{ name, buckets }, password]) =>
      password.kind === "failed" ? [] : [{ name, buckets, sha256: password.sha256 }],
    );
    const isSynced = await this.#acls.reconcile(observed, credentials, aclUsers);
    let state: UsersState = isSynced ? { kind: "synced" } : { kind: "pending" };
    for (const [user, password] of userPasswords) {
      const result = isSynced
        ? await this.#bind(cluster, user, { password, credentials })
        : resultBeforeSync(user, password);
      if (result === PENDING) state = { kind: "pending" };
      if (user.resource !== undefined) await this.#updateStatus(user.resource, result);
      else if (result.reason !== "Applied" && result !== PENDING)
        state = { kind: "failed", message: result.message };
    }
    // Anyone can create such a user, including one whose status cannot be written, so errors here must not
    // affect the cluster.
    for (const user of resources.filter((each) => !isNamespaceAllowed(cluster, each)))
      await this.#updateStatus(user, namespaceNotAllowed(key)).catch((error: unknown) =>
        this.#logStatusError(user, error),
      );
    return state;
  }

  #logStatusError({ metadata }: DynamoUser, error: unknown): void {
    const reason = error instanceof Error ? error.message : String(error);
    this.#deps.log({
      level: "warn",
      event: "user_status_update_failed",
      message:
        `failed to update the status of rejected DynamoUser ${metadata?.namespace}/${metadata?.name}: ` +
        reason,
      throttleBy: "",
    });
  }

  #listUsers(key: string): readonly DynamoUser[] {
    const users = this.#deps.caches.users.list();
    return users.filter(
      (user) => userClusterKey(user) === key && user.metadata.deletionTimestamp === undefined,
    );
  }

  /** Creates the user's Secret if it is missing. Never rejects. */
  async #bind(
    cluster: DynamoCluster,
    user: ClusterUser,
    {
      password: state,
      credentials,
    }: { readonly password: PasswordState; readonly credentials: NodeCredentials },
  ): Promise<UserResult> {
    if (user.resource?.spec.redis !== undefined && !cluster.spec.redis.enabled)
      return redisDisabled(clusterKey(cluster));
    if (state.kind === "failed") return state;
    if (state.kind === "stored")
      return state.ca?.includes(credentials.ca) === false ? caChanged(user) : APPLIED;
    const secret = bindingSecret(cluster, user, { password: state.password, ca: credentials.ca });
    try {
      await this.#passwords.get(clusterKey(cluster))!.create(user, secret, state.sha256);
      return APPLIED;
    } catch (error) {
      // A Secret with this name exists and may be about to be deleted. The next reconcile checks again.
      if (isConflict(error)) return PENDING;
      return { reason: "Failed", message: error instanceof Error ? error.message : String(error) };
    }
  }

  async #updateStatus(user: DynamoUser, result: UserResult): Promise<void> {
    const status = buildUserStatus(user, result, `${new Date().toISOString().slice(0, 19)}Z`);
    if (computeDigest(status) === computeDigest(user.status)) return;
    const { apiVersion, kind, metadata } = user;
    const { namespace, name } = metadata;
    const object = { apiVersion, kind, metadata: { namespace, name }, status } as KubernetesObject;
    await this.#deps.client.applyStatus(object);
  }
}

/** The result for a user while the nodes may not have the latest ACL. */
function resultBeforeSync({ resource }: ClusterUser, state: PasswordState): UserResult {
  if (state.kind === "failed") return state;
  const ready = resource?.status?.conditions?.find(({ type }) => type === "Ready");
  const wasApplied = ready?.status === "True" && ready.observedGeneration === resource?.metadata.generation;
  return state.kind === "stored" && wasApplied ? APPLIED : PENDING;
}

/** A DynamoUser and its Secret can outlive their cluster, and the operator may not update Secrets. */
function caChanged({ secret: { namespace, name }, owner }: ClusterUser): UserResult {
  const deleteCommand = `kubectl -n ${namespace} delete secret ${name}`;
  const rotateCommand = `kubectl -n ${namespace} annotate ${owner.kind} ${owner.name} ${ROTATE_ANNOTATION}="$(date)" --overwrite`;
  const message =
    `the CA in Secret ${name} is not the cluster's current CA, so applications will not trust the ` +
    `cluster. Run \`${deleteCommand} && ${rotateCommand}\`, then restart the applications`;
  return { reason: "CAChanged", message };
}

function redisDisabled(key: string): UserResult {
  const message = `Redis is disabled in cluster ${key}. The cluster's owner can set spec.redis.enabled`;
  return { reason: "RedisDisabled", message };
}

function namespaceNotAllowed(key: string): UserResult {
  const message =
    `cluster ${key} does not accept users from this namespace. The cluster's owner can add the namespace ` +
    "to spec.access.namespaces";
  return { reason: "NamespaceNotAllowed", message };
}

const DAY_MS = 24 * 60 * 60 * 1_000;

/**
 * Reconciles each cluster's ACL. The operator generates the entire ACL, which reverts any manual changes, and
 * sends it to one node, which replicates it to the others.
 */
class AclReconciler {
  readonly #nodes: NodeClients;
  /** Per cluster, the digest of the desired ACL at the last sync and the version that it has on the nodes. */
  readonly #lastSync = new Map<string, { readonly desired: string; readonly aclVersion: AccessVersion }>();
  /**
   * Failures per cluster. Each one moves on to the next node, so one full disk cannot block revoking a user.
   */
  readonly #failures = new Map<string, number>();

  constructor(nodes: NodeClients) {
    this.#nodes = nodes;
  }

  /** Returns true if every responding node has the desired ACL. Rejects with DynamoError. */
  async reconcile(
    { cluster, reports, pods }: ObservedState,
    credentials: NodeCredentials,
    users: readonly AclUser[],
  ): Promise<boolean> {
    const responses = reports.filter((report) => report.responded);
    const [latest] = responses.toSorted(compareNewestFirst);
    if (latest === undefined) return false;
    const key = clusterKey(cluster);
    const current = latest.status.access;
    const candidates = responses.filter(({ status }) => isSameVersion(status.access, current));
    const failures = this.#failures.get(key) ?? 0;
    const target = candidates.toSorted((a, b) => (a.pod < b.pod ? -1 : 1))[failures % candidates.length];
    const pod = pods.find(({ metadata }) => metadata?.name === target?.pod);
    if (pod === undefined) return false;
    const desired = computeDigest({ anonymous: cluster.spec.access.anonymous, users });
    let lastSync = this.#lastSync.get(key);
    if (lastSync?.desired !== desired || !isSameVersion(lastSync.aclVersion, current)) {
      const node = this.#nodes.getClient(key, pod, credentials);
      const { rules, version } = await node.access();
      const [now, tomorrow] = [0, DAY_MS].map((laterMs) => new Date(Date.now() + laterMs).toISOString());
      const next = buildAcl(cluster, users, { current: rules, now: now!, tomorrow: tomorrow! });
      const isUpToDate =
        version === current.version && version > 0 && computeDigest(next) === computeDigest(rules);
      const aclVersion = isUpToDate
        ? current
        : await node.setAccess(next, version).catch((error: unknown) => {
            this.#failures.set(key, failures + 1);
            throw error;
          });
      lastSync = { desired, aclVersion };
      this.#lastSync.set(key, lastSync);
    }
    const { aclVersion } = lastSync;
    return responses.every(({ status }) => isSameVersion(aclVersion, status.access));
  }

  forget(key: string): void {
    this.#lastSync.delete(key);
    this.#failures.delete(key);
  }
}

function compareNewestFirst(a: SuccessfulReport, b: SuccessfulReport): number {
  const [one, other] = [a.status.access, b.status.access];
  return other.version - one.version || (one.hash < other.hash ? 1 : -1);
}

function isSameVersion(one: AccessVersion, other: AccessVersion): boolean {
  return one.version === other.version && one.hash === other.hash;
}

/** The state of a user's password. */
export type PasswordState =
  /**
   * The Secret holds a password with this hash, which is undefined if the Secret cannot be read right now.
   * `ca` is the CA that the operator stored in it, which may belong to an earlier cluster.
   */
  | { readonly kind: "stored"; readonly sha256: string | undefined; readonly ca?: string | undefined }
  /** The Secret does not exist yet and will be created with this password. */
  | { readonly kind: "generated"; readonly sha256: string; readonly password: string }
  /** The Secret is unusable. `message` gives the cause and the fix. */
  | { readonly kind: "failed"; readonly reason: "NameConflict" | "Failed"; readonly message: string };

interface CacheEntry {
  readonly state: PasswordState;
  readonly rotation: string;
  readonly ownerUid: string;
  /** When to reread the Secret. */
  readonly refreshAtMs: number;
}

/** The operator may not list or watch Secrets, so it rereads each one within this interval. */
const REFRESH_INTERVAL_MS = 3_600_000;

/**
 * Caches the users' passwords from their Secrets. Only hashes are kept, except while a Secret is being
 * created. If the operator exits during that time, its successor generates a new password.
 */
class UserPasswords {
  readonly #client: KubeClient;
  readonly #nowMs: () => number;
  /** Keyed by Secret. */
  readonly #cache = new Map<string, CacheEntry>();

  constructor(client: KubeClient, nowMs: () => number) {
    this.#client = client;
    this.#nowMs = nowMs;
  }

  /** Never rejects with ApiError. */
  async get(user: ClusterUser): Promise<PasswordState> {
    const cached = this.#cache.get(cacheKey(user));
    const isFresh =
      cached?.state.kind === "stored" &&
      cached.rotation === user.rotation &&
      cached.ownerUid === user.owner.uid &&
      this.#nowMs() < cached.refreshAtMs;
    if (isFresh) return cached.state;
    let found: PasswordState | undefined;
    try {
      found = await this.#read(user);
    } catch (error) {
      if (!(error instanceof ApiError)) throw error;
      // An API server error must not revoke anyone's access.
      return cached?.state ?? { kind: "stored", sha256: undefined };
    }
    const state = found ?? (cached?.state.kind === "generated" ? cached.state : generatePassword());
    this.#store(user, state);
    return state;
  }

  /** Evicts the entries of users that no longer exist. */
  evictExcept(users: readonly ClusterUser[]): void {
    const current = new Set(users.map(cacheKey));
    for (const key of this.#cache.keys()) if (!current.has(key)) this.#cache.delete(key);
  }

  /** Creates the Secret with the password that `get` generated. Rejects with ApiError. */
  async create(user: ClusterUser, secret: V1Secret, sha256: string): Promise<void> {
    await this.#client.create(secret);
    this.#store(user, { kind: "stored", sha256, ca: secret.stringData?.[CA_FIELD] });
  }

  #store(user: ClusterUser, state: PasswordState): void {
    const { rotation, owner } = user;
    // Add jitter, because a cluster can have thousands of users.
    const refreshAtMs = this.#nowMs() + REFRESH_INTERVAL_MS * (0.5 + Math.random() / 2);
    this.#cache.set(cacheKey(user), { state, rotation, ownerUid: owner.uid, refreshAtMs });
  }

  /** Returns undefined if the Secret does not exist or is about to be deleted. */
  async #read(user: ClusterUser): Promise<PasswordState | undefined> {
    let secret: V1Secret;
    try {
      secret = await this.#client.get<V1Secret>(RESOURCES.secrets, user.secret);
    } catch (error) {
      if (isNotFound(error)) return undefined;
      throw error;
    }
    const { namespace, name } = user.secret;
    const { labels, ownerReferences = [] } = secret.metadata ?? {};
    if (labels?.[USER_LABEL] !== user.label) {
      const labelCommand = `kubectl -n ${namespace} label secret ${name} ${USER_LABEL}=${user.label}`;
      const message =
        `Secret ${name} already exists and is not managed for this user. Use a different name or, if it ` +
        `holds this user's password, run \`${labelCommand}\``;
      return { kind: "failed", reason: "NameConflict", message };
    }
    // The Secret belongs to a deleted object with the same name and will be garbage collected.
    if (ownerReferences.some(({ kind, uid }) => kind === user.owner.kind && uid !== user.owner.uid))
      return undefined;
    const getField = (field: string): string => Buffer.from(secret.data?.[field] ?? "", "base64").toString();
    const password = getField("password");
    const ca = ownerReferences.some(({ uid }) => uid === user.owner.uid) ? getField(CA_FIELD) : undefined;
    if (password.length >= MIN_PASSWORD_LENGTH) return { kind: "stored", sha256: hashPassword(password), ca };
    const message =
      `the password in Secret ${name} has ${password.length} characters, but at least ` +
      `${MIN_PASSWORD_LENGTH} are required. Change it or delete the Secret`;
    return { kind: "failed", reason: "Failed", message };
  }
}

function generatePassword(): PasswordState {
  const password = randomBytes(32).toString("base64url");
  return { kind: "generated", sha256: hashPassword(password), password };
}

function hashPassword(password: string): string {
  return createHash("sha256").update(password).digest("hex");
}

function cacheKey({ secret, label }: ClusterUser): string {
  return `${secret.namespace}/${secret.name} ${label}`;
}
