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
import { type ClusterCaches, clusterOfUser } from "../kube/informer.ts";
import type { NodeAccess, NodeInquiry } from "../kube/node-inquiry.ts";
import type { AnsweredReport, ObservedState, UsersState } from "../observe/state.ts";
import { digestOf } from "../resources/metadata.ts";
import {
  accessRules,
  bindingSecret,
  type ClusterUser,
  clusterUsers,
  isAdmitted,
  type RuledUser,
  unfitUsers,
} from "../resources/users.ts";
import { type UserResult, userStatus } from "../status/user-status.ts";
import { clusterKey } from "./errors.ts";

/**
 * Reconciles the users of each cluster and their Secrets.
 *
 * The ACL is updated first, and a Secret is created only after all nodes have its password. An application
 * therefore never holds a password that does not work yet, because its pod waits for the Secret.
 */


export interface ClusterAccessDeps {
  readonly client: KubeClient;
  readonly caches: Pick<ClusterCaches, "users">;
  readonly nodes: NodeInquiry;
  readonly nowMs: () => number;
  readonly log: Log;
}

const APPLIED: UserResult = { reason: "Applied", message: "applications can use the Secret" };
const PENDING: UserResult = {
  reason: "Pending",
  message: "the nodes learn of the user and its rights. A new user gets its Secret then",
};

export class ClusterAccess {
  readonly #parts: ClusterAccessDeps;
  readonly #documents: AccessDocuments;
  /** Keyed by cluster. */
  readonly #passwords = new Map<string, UserPasswords>();

  constructor(parts: ClusterAccessDeps) {
    this.#parts = parts;
    this.#documents = new AccessDocuments(parts.nodes);
  }

  /**
   * Never rejects, because a problem with users must not block the rest of the reconcile. Errors are
   * returned.
   */
  async keep(observed: ObservedState, access: NodeAccess): Promise<UsersState> {
    try {
      return await this.#keep(observed, access);
    } catch (error) {
      return { kind: "refused", message: error instanceof Error ? error.message : String(error) };
    }
  }

  /**
   * Discards the state of a cluster that does not exist and updates its users' status. Rejects with ApiError.
   */
  async forget(key: string): Promise<void> {
    this.#passwords.delete(key);
    this.#documents.forget(key);
    const message = `there is no DynamoCluster ${key}. Create it, or make another DynamoUser`;
    for (const user of this.#askedFor(key)) await this.#report(user, { reason: "ClusterNotFound", message });
  }

  async #keep(observed: ObservedState, access: NodeAccess): Promise<UsersState> {
    const { cluster } = observed;
    const key = clusterKey(cluster);
    const asked = this.#askedFor(key);
    const users = clusterUsers(cluster, asked);
    const passwords = this.#passwords.get(key) ?? new UserPasswords(this.#parts.client, this.#parts.nowMs);
    this.#passwords.set(key, passwords);
    passwords.forgetExcept(users);
    const held: (readonly [ClusterUser, HeldPassword])[] = [];
    const unfit = unfitUsers(users);
    for (const user of users) {
      const message = unfit.get(user);
      if (message === undefined) held.push([user, await passwords.of(user)]);
      else held.push([user, { kind: "refused", reason: "Failed", message }]);
    }
    const ruled = held.flatMap(([{ name, buckets }, password]) =>
      password.kind === "refused" ? [] : [{ name, buckets, sha256: password.sha256 }],
    );
    const isSet = await this.#documents.keep(observed, access, ruled);
    let state: UsersState = isSet ? { kind: "set" } : { kind: "pending" };
    for (const [user, password] of held) {
      const outcome = isSet ? await this.#bind(cluster, user, { password, access }) : before(user, password);
      if (outcome === PENDING) state = { kind: "pending" };
      if (user.asked !== undefined) await this.#report(user.asked, outcome);
      else if (outcome.reason !== "Applied" && outcome !== PENDING)
        state = { kind: "refused", message: outcome.message };
    }
    // Anyone can create such a user, including one whose status cannot be written, so errors here must not
    // affect the cluster.
    for (const user of asked.filter((each) => !isAdmitted(cluster, each)))
      await this.#report(user, refusalOfNamespace(key)).catch((error: unknown) =>
        this.#notReported(user, error),
      );
    return state;
  }

  #notReported({ metadata }: DynamoUser, error: unknown): void {
    const reason = error instanceof Error ? error.message : String(error);
    this.#parts.log({
      level: "warn",
      event: "user_status_update_failed",
      message: `the DynamoUser ${metadata?.namespace}/${metadata?.name} is refused, and its status cannot say so: ${reason}`,
      throttleBy: "",
    });
  }

  #askedFor(key: string): readonly DynamoUser[] {
    const users = this.#parts.caches.users.list();
    return users.filter(
      (user) => clusterOfUser(user) === key && user.metadata.deletionTimestamp === undefined,
    );
  }

  /** Creates the user's Secret if it is missing. Never rejects. */
  async #bind(
    cluster: DynamoCluster,
    user: ClusterUser,
    { password: held, access }: { readonly password: HeldPassword; readonly access: NodeAccess },
  ): Promise<UserResult> {
    if (user.asked?.spec.redis !== undefined && !cluster.spec.redis.enabled)
      return refusalOfRedis(clusterKey(cluster));
    if (held.kind === "refused") return held;
    if (held.kind === "held") return held.ca?.includes(access.ca) === false ? formerAuthority(user) : APPLIED;
    const secret = bindingSecret(cluster, user, { password: held.password, ca: access.ca });
    try {
      await this.#passwords.get(clusterKey(cluster))!.create(user, secret, held.sha256);
      return APPLIED;
    } catch (error) {
      // A Secret with this name exists and may be about to be deleted. The next reconcile checks again.
      if (isConflict(error)) return PENDING;
      return { reason: "Failed", message: error instanceof Error ? error.message : String(error) };
    }
  }

  async #report(user: DynamoUser, outcome: UserResult): Promise<void> {
    const status = userStatus(user, outcome, `${new Date().toISOString().slice(0, 19)}Z`);
    if (digestOf(status) === digestOf(user.status)) return;
    const { apiVersion, kind, metadata } = user;
    const { namespace, name } = metadata;
    const object = { apiVersion, kind, metadata: { namespace, name }, status } as KubernetesObject;
    await this.#parts.client.applyStatus(object);
  }
}

/** The result for a user while the nodes may not have the latest ACL. */
function before({ asked }: ClusterUser, held: HeldPassword): UserResult {
  if (held.kind === "refused") return held;
  const ready = asked?.status?.conditions?.find(({ type }) => type === "Ready");
  const wasApplied = ready?.status === "True" && ready.observedGeneration === asked?.metadata.generation;
  return held.kind === "held" && wasApplied ? APPLIED : PENDING;
}

/** A DynamoUser and its Secret can outlive their cluster, and the operator may not update Secrets. */
function formerAuthority({ secret: { namespace, name }, owner }: ClusterUser): UserResult {
  const remove = `kubectl -n ${namespace} delete secret ${name}`;
  const tell = `kubectl -n ${namespace} annotate ${owner.kind} ${owner.name} ${ROTATE_ANNOTATION}="$(date)" --overwrite`;
  const message = `the cluster has another authority than Secret ${name}, so applications do not trust it. Run \`${remove} && ${tell}\`. Then restart them`;
  return { reason: "CAChanged", message };
}

function refusalOfRedis(key: string): UserResult {
  const message = `the cluster ${key} does not serve Redis clients. Its owner can set spec.redis.enabled`;
  return { reason: "RedisDisabled", message };
}

function refusalOfNamespace(key: string): UserResult {
  const message = `the cluster ${key} takes no users of this namespace. Its owner can add the namespace to spec.access.namespaces`;
  return { reason: "NamespaceNotAllowed", message };
}

const DAY_MS = 24 * 60 * 60 * 1_000;

/**
 * Reconciles each cluster's ACL. The operator generates the entire ACL, which reverts any manual changes, and
 * sends it to one node, which replicates it to the others.
 */
class AccessDocuments {
  readonly #nodes: NodeInquiry;
  /** Per cluster, the digest of the desired ACL at the last sync and the version that it has on the nodes. */
  readonly #kept = new Map<string, { readonly wanted: string; readonly stamp: AccessVersion }>();
  /**
   * Failures per cluster. Each one moves on to the next node, so one full disk cannot block revoking a user.
   */
  readonly #failures = new Map<string, number>();

  constructor(nodes: NodeInquiry) {
    this.#nodes = nodes;
  }

  /** Returns true if every responding node has the desired ACL. Rejects with DynamoError. */
  async keep(
    { cluster, reports, pods }: ObservedState,
    access: NodeAccess,
    users: readonly RuledUser[],
  ): Promise<boolean> {
    const answered = reports.filter((report) => report.answered);
    const [latest] = answered.toSorted(laterFirst);
    if (latest === undefined) return false;
    const key = clusterKey(cluster);
    const present = latest.status.access;
    const takers = answered.filter(({ status }) => isSame(status.access, present));
    const failures = this.#failures.get(key) ?? 0;
    const taker = takers.toSorted((a, b) => (a.pod < b.pod ? -1 : 1))[failures % takers.length];
    const pod = pods.find(({ metadata }) => metadata?.name === taker?.pod);
    if (pod === undefined) return false;
    const wanted = digestOf({ anonymous: cluster.spec.access.anonymous, users });
    let kept = this.#kept.get(key);
    if (kept?.wanted !== wanted || !isSame(kept.stamp, present)) {
      const node = this.#nodes.at(key, pod, access);
      const { rules, version } = await node.access();
      const [now, tomorrow] = [0, DAY_MS].map((laterMs) => new Date(Date.now() + laterMs).toISOString());
      const next = accessRules(cluster, users, { present: rules, now: now!, tomorrow: tomorrow! });
      const isThere = version === present.version && version > 0 && digestOf(next) === digestOf(rules);
      const stamp = isThere
        ? present
        : await node.setAccess(next, version).catch((error: unknown) => {
            this.#failures.set(key, failures + 1);
            throw error;
          });
      kept = { wanted, stamp };
      this.#kept.set(key, kept);
    }
    const { stamp } = kept;
    return answered.every(({ status }) => isSame(stamp, status.access));
  }

  forget(key: string): void {
    this.#kept.delete(key);
    this.#failures.delete(key);
  }
}

function laterFirst(a: AnsweredReport, b: AnsweredReport): number {
  const [one, other] = [a.status.access, b.status.access];
  return other.version - one.version || (one.hash < other.hash ? 1 : -1);
}

function isSame(one: AccessVersion, other: AccessVersion): boolean {
  return one.version === other.version && one.hash === other.hash;
}

/** The state of a user's password. */
export type HeldPassword =
  /**
   * The Secret holds a password with this hash, which is undefined if the Secret cannot be read right now.
   * `ca` is the CA that the operator stored in it, which may belong to an earlier cluster.
   */
  | { readonly kind: "held"; readonly sha256: string | undefined; readonly ca?: string | undefined }
  /** The Secret does not exist yet and will be created with this password. */
  | { readonly kind: "drawn"; readonly sha256: string; readonly password: string }
  /** The Secret is unusable. `message` gives the cause and the fix. */
  | { readonly kind: "refused"; readonly reason: "NameConflict" | "Failed"; readonly message: string };

interface Seen {
  readonly held: HeldPassword;
  readonly rotation: string;
  readonly ownerUid: string;
  /** When to reread the Secret. */
  readonly dueMs: number;
}

/** The operator may not list or watch Secrets, so it rereads each one within this interval. */
const READ_AGAIN_MS = 3_600_000;

/**
 * Caches the users' passwords from their Secrets. Only hashes are kept, except while a Secret is being
 * created. If the operator exits during that time, its successor generates a new password.
 */
class UserPasswords {
  readonly #client: KubeClient;
  readonly #nowMs: () => number;
  /** Keyed by Secret. */
  readonly #seen = new Map<string, Seen>();

  constructor(client: KubeClient, nowMs: () => number) {
    this.#client = client;
    this.#nowMs = nowMs;
  }

  /** Never rejects with ApiError. */
  async of(user: ClusterUser): Promise<HeldPassword> {
    const seen = this.#seen.get(keyOf(user));
    const isKnown =
      seen?.held.kind === "held" &&
      seen.rotation === user.rotation &&
      seen.ownerUid === user.owner.uid &&
      this.#nowMs() < seen.dueMs;
    if (isKnown) return seen.held;
    let found: HeldPassword | undefined;
    try {
      found = await this.#read(user);
    } catch (error) {
      if (!(error instanceof ApiError)) throw error;
      // An API server error must not revoke anyone's access.
      return seen?.held ?? { kind: "held", sha256: undefined };
    }
    const held = found ?? (seen?.held.kind === "drawn" ? seen.held : draw());
    this.#remember(user, held);
    return held;
  }

  /** Evicts the entries of users that no longer exist. */
  forgetExcept(users: readonly ClusterUser[]): void {
    const present = new Set(users.map(keyOf));
    for (const key of this.#seen.keys()) if (!present.has(key)) this.#seen.delete(key);
  }

  /** Creates the Secret with the password that `get` generated. Rejects with ApiError. */
  async create(user: ClusterUser, secret: V1Secret, sha256: string): Promise<void> {
    await this.#client.create(secret);
    this.#remember(user, { kind: "held", sha256, ca: secret.stringData?.[CA_FIELD] });
  }

  #remember(user: ClusterUser, held: HeldPassword): void {
    const { rotation, owner } = user;
    // Add jitter, because a cluster can have thousands of users.
    const dueMs = this.#nowMs() + READ_AGAIN_MS * (0.5 + Math.random() / 2);
    this.#seen.set(keyOf(user), { held, rotation, ownerUid: owner.uid, dueMs });
  }

  /** Returns undefined if the Secret does not exist or is about to be deleted. */
  async #read(user: ClusterUser): Promise<HeldPassword | undefined> {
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
      const isOurs = `kubectl -n ${namespace} label secret ${name} ${USER_LABEL}=${user.label}`;
      const message = `Secret ${name} exists and belongs to something else. Use another name. If it has a password for this user, run \`${isOurs}\``;
      return { kind: "refused", reason: "NameConflict", message };
    }
    // The Secret belongs to a deleted object with the same name and will be garbage collected.
    if (ownerReferences.some(({ kind, uid }) => kind === user.owner.kind && uid !== user.owner.uid))
      return undefined;
    const textOf = (field: string): string => Buffer.from(secret.data?.[field] ?? "", "base64").toString();
    const password = textOf("password");
    const ca = ownerReferences.some(({ uid }) => uid === user.owner.uid) ? textOf(CA_FIELD) : undefined;
    if (password.length >= MIN_PASSWORD_LENGTH) return { kind: "held", sha256: hashOf(password), ca };
    const message = `the password in Secret ${name} has ${password.length} characters, and needs ${MIN_PASSWORD_LENGTH}. Change it, or delete the Secret`;
    return { kind: "refused", reason: "Failed", message };
  }
}

function draw(): HeldPassword {
  const password = randomBytes(32).toString("base64url");
  return { kind: "drawn", sha256: hashOf(password), password };
}

function hashOf(password: string): string {
  return createHash("sha256").update(password).digest("hex");
}

function keyOf({ secret, label }: ClusterUser): string {
  return `${secret.namespace}/${secret.name} ${label}`;
}
