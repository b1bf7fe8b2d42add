import type { KubernetesObject } from "@kubernetes/client-node";
import type { Log } from "../../node/telemetry/log.ts";
import { ROTATE_ANNOTATION } from "../api/v1alpha1/annotations.ts";
import type { DynamoCluster } from "../api/v1alpha1/dynamo-cluster.ts";
import type { DynamoUser } from "../api/v1alpha1/dynamo-user.ts";
import { bindingSecret, type ClusterUser, clusterUsers, isAdmitted } from "../desired/cluster-users.ts";
import { digestOf } from "../desired/digest.ts";
import { unfitUsers } from "../desired/unfit-users.ts";
import { isConflict } from "../kube/api-connection.ts";
import { type ClusterCaches, clusterOfUser } from "../kube/cluster-caches.ts";
import type { KubeClient } from "../kube/kube-client.ts";
import type { NodeAccess, NodeInquiry } from "../kube/node-inquiry.ts";
import type { ObservedState, UsersState } from "../observe/observed-state.ts";
import { type UserOutcome, userStatus } from "../status/user-status.ts";
import { AccessDocuments } from "./access-documents.ts";
import { clusterKey } from "./cluster-key.ts";
import { type HeldPassword, UserPasswords } from "./user-passwords.ts";

/**
 * Gives each cluster its users, and each user a Secret.
 *
 * The access document comes first. A Secret is made when all nodes have its password. So an application never
 * holds a password that does not work yet: its pod waits for the Secret.
 */
export interface ClusterAccessParts {
  readonly client: KubeClient;
  readonly caches: Pick<ClusterCaches, "users">;
  readonly nodes: NodeInquiry;
  readonly nowMs: () => number;
  readonly log: Log;
}

const APPLIED: UserOutcome = { reason: "Applied", message: "applications can use the Secret" };
const PENDING: UserOutcome = {
  reason: "Pending",
  message: "the nodes learn of the user and its rights. A new user gets its Secret then",
};

export class ClusterAccess {
  readonly #parts: ClusterAccessParts;
  readonly #documents: AccessDocuments;
  /** By cluster. */
  readonly #passwords = new Map<string, UserPasswords>();

  constructor(parts: ClusterAccessParts) {
    this.#parts = parts;
    this.#documents = new AccessDocuments(parts.nodes);
  }

  /** Never rejects: trouble with users must not hold up the rest. The outcome says what is wrong. */
  async keep(observed: ObservedState, access: NodeAccess): Promise<UsersState> {
    try {
      return await this.#keep(observed, access);
    } catch (error) {
      return { kind: "refused", message: error instanceof Error ? error.message : String(error) };
    }
  }

  /** The cluster does not exist. Rejects with ApiError. */
  async forget(key: string): Promise<void> {
    this.#passwords.delete(key);
    this.#documents.forget(key);
    const message = `there is no DynamoCluster ${key}. Create it, or make another DynamoUser`;
    for (const user of this.#askedFor(key)) await this.#report(user, { reason: "ClusterMissing", message });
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
    // Anybody may make such a user, also one whose status cannot be written. That must not harm the cluster.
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
      event: "user_status_not_written",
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

  /** Makes the Secret if it is missing. Never rejects. */
  async #bind(
    cluster: DynamoCluster,
    user: ClusterUser,
    { password: held, access }: { readonly password: HeldPassword; readonly access: NodeAccess },
  ): Promise<UserOutcome> {
    if (user.asked?.spec.redis !== undefined && !cluster.spec.redis.enabled)
      return refusalOfRedis(clusterKey(cluster));
    if (held.kind === "refused") return held;
    if (held.kind === "held") return held.ca?.includes(access.ca) === false ? formerAuthority(user) : APPLIED;
    const secret = bindingSecret(cluster, user, { password: held.password, ca: access.ca });
    try {
      await this.#passwords.get(clusterKey(cluster))!.create(user, secret, held.sha256);
      return APPLIED;
    } catch (error) {
      // A Secret of this name is there, and may be going. The next pass looks again.
      if (isConflict(error)) return PENDING;
      return { reason: "Failed", message: error instanceof Error ? error.message : String(error) };
    }
  }

  async #report(user: DynamoUser, outcome: UserOutcome): Promise<void> {
    const status = userStatus(user, outcome, `${new Date().toISOString().slice(0, 19)}Z`);
    if (digestOf(status) === digestOf(user.status)) return;
    const { apiVersion, kind, metadata } = user;
    const { namespace, name } = metadata;
    const object = { apiVersion, kind, metadata: { namespace, name }, status } as KubernetesObject;
    await this.#parts.client.applyStatus(object);
  }
}

/** What is true of a user while the nodes may not have the latest document. */
function before({ asked }: ClusterUser, held: HeldPassword): UserOutcome {
  if (held.kind === "refused") return held;
  const ready = asked?.status?.conditions?.find(({ type }) => type === "Ready");
  const wasApplied = ready?.status === "True" && ready.observedGeneration === asked?.metadata.generation;
  return held.kind === "held" && wasApplied ? APPLIED : PENDING;
}

/** A DynamoUser and its Secret outlive their cluster. The operator has no right to change Secrets. */
function formerAuthority({ secret: { namespace, name }, owner }: ClusterUser): UserOutcome {
  const remove = `kubectl -n ${namespace} delete secret ${name}`;
  const tell = `kubectl -n ${namespace} annotate ${owner.kind} ${owner.name} ${ROTATE_ANNOTATION}="$(date)" --overwrite`;
  const message = `the cluster has another authority than Secret ${name}, so applications do not trust it. Run \`${remove} && ${tell}\`. Then restart them`;
  return { reason: "AuthorityChanged", message };
}

function refusalOfRedis(key: string): UserOutcome {
  const message = `the cluster ${key} does not serve Redis clients. Its owner can set spec.redis.enabled`;
  return { reason: "RedisClosed", message };
}

function refusalOfNamespace(key: string): UserOutcome {
  const message = `the cluster ${key} takes no users of this namespace. Its owner can add the namespace to spec.access.namespaces`;
  return { reason: "NamespaceRefused", message };
}
