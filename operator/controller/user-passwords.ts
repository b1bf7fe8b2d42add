import { createHash, randomBytes } from "node:crypto";
import type { V1Secret } from "@kubernetes/client-node";
import { PASSWORD_LENGTH_MIN } from "../../node/contract/cluster-user.ts";
import { CA_FIELD } from "../../node/contract/pod-contract.ts";
import { USER_LABEL } from "../api/v1alpha1/annotations.ts";
import type { ClusterUser } from "../desired/cluster-users.ts";
import { ApiError, isNotFound } from "../kube/api-connection.ts";
import type { KubeClient } from "../kube/kube-client.ts";
import { RESOURCES } from "../kube/resource-path.ts";

/** What is known of a user's password. */
export type HeldPassword =
  /**
   * The Secret has a password with this hash. Undefined: it cannot be read now. `ca`: the authority that
   * the operator wrote into it, which may be that of an earlier cluster.
   */
  | { readonly kind: "held"; readonly sha256: string | undefined; readonly ca?: string | undefined }
  /** There is no Secret yet. It will have this password. */
  | { readonly kind: "drawn"; readonly sha256: string; readonly password: string }
  /** The Secret cannot be used. `message` says why, and what to do. */
  | { readonly kind: "refused"; readonly reason: "NameTaken" | "Failed"; readonly message: string };

interface Seen {
  readonly held: HeldPassword;
  readonly rotation: string;
  readonly ownerUid: string;
  /** When the Secret is read again. */
  readonly dueMs: number;
}

/** The operator may not list Secrets, so it cannot watch them. It reads each again within this time. */
const READ_AGAIN_MS = 3_600_000;

/**
 * The passwords of users, from their Secrets. The operator keeps the hashes alone, except while it makes a
 * Secret. If it ends meanwhile, the next one draws another password.
 */
export class UserPasswords {
  readonly #client: KubeClient;
  readonly #nowMs: () => number;
  /** By Secret. */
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
      // Nobody loses access because the API server is busy.
      return seen?.held ?? { kind: "held", sha256: undefined };
    }
    const held = found ?? (seen?.held.kind === "drawn" ? seen.held : draw());
    this.#remember(user, held);
    return held;
  }

  /** Forgets the users that are no more. */
  forgetExcept(users: readonly ClusterUser[]): void {
    const present = new Set(users.map(keyOf));
    for (const key of this.#seen.keys()) if (!present.has(key)) this.#seen.delete(key);
  }

  /** Creates the Secret with the password that `of` has drawn. Rejects with ApiError. */
  async create(user: ClusterUser, secret: V1Secret, sha256: string): Promise<void> {
    await this.#client.create(secret);
    this.#remember(user, { kind: "held", sha256, ca: secret.stringData?.[CA_FIELD] });
  }

  #remember(user: ClusterUser, held: HeldPassword): void {
    const { rotation, owner } = user;
    // Not all at once, because a cluster may have thousands.
    const dueMs = this.#nowMs() + READ_AGAIN_MS * (0.5 + Math.random() / 2);
    this.#seen.set(keyOf(user), { held, rotation, ownerUid: owner.uid, dueMs });
  }

  /** Undefined if there is no Secret, or soon none. */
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
      return { kind: "refused", reason: "NameTaken", message };
    }
    // It belongs to a deleted object of the same name, and is deleted with it soon.
    if (ownerReferences.some(({ kind, uid }) => kind === user.owner.kind && uid !== user.owner.uid))
      return undefined;
    const textOf = (field: string): string => Buffer.from(secret.data?.[field] ?? "", "base64").toString();
    const password = textOf("password");
    const ca = ownerReferences.some(({ uid }) => uid === user.owner.uid) ? textOf(CA_FIELD) : undefined;
    if (password.length >= PASSWORD_LENGTH_MIN) return { kind: "held", sha256: hashOf(password), ca };
    const message = `the password in Secret ${name} has ${password.length} characters, and needs ${PASSWORD_LENGTH_MIN}. Change it, or delete the Secret`;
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
