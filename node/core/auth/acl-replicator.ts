import * as Type from "typebox/type";
import { type CoreError, refuse } from "../errors.ts";
import type { NodeId } from "../node-id.ts";
import type { AccessStore, Runtime } from "../ports/runtime.ts";
import { empty, endpoint, json } from "../rpc/endpoint.ts";
import type { Rpc } from "../rpc/rpc.ts";
import {
  Access,
  MAX_ACCESS_BYTES,
  accessBytes,
  type AccessDocument,
  AccessInvalid,
  type AccessRules,
  type AccessVersion,
  type Anonymous,
  checkAccess,
  compareAccess,
  parseAccess,
  stampOfAccess,
} from "./acl.ts";

/**
 * Replicates the access control list (ACL) and keeps this node's copy on disk and in memory. Any node accepts
 * an update. Gossip advertises each node's ACL version, and a node with an older version fetches the newer
 * one. No majority is required, so access can be revoked while most nodes are down. An isolated node keeps
 * enforcing its own version until it reconnects.
 *
 * Invariant: the node that accepts an update persists it before it takes effect anywhere. Other nodes apply
 * it without waiting for their disks, because a full or stalled disk would otherwise leave a removed user
 * with access.
 */


interface AclReplicatorDeps extends Runtime {
  readonly store: AccessStore;
  /** The permissions of unauthenticated requests while the cluster has no ACL. */
  readonly anonymous: Anonymous;
  readonly rpc: Rpc;
  /** The ACL versions that healthy peers advertise. */
  readonly others: () => readonly HeldAccess[];
  /** Gossips with all peers immediately, so that an update does not wait for the next round. */
  readonly tellAll: () => void;
}

interface HeldAccess {
  readonly node: NodeId;
  readonly stamp: AccessVersion;
}

type AccessRefusal = CoreError<"version_conflict" | "invalid_request" | "storage_failed" | "busy">;

interface Kept {
  readonly document: AccessDocument;
  readonly stamp: AccessVersion;
}

/** The caller validates the document itself, so that it can stop fetching a version that it cannot parse. */
const GET_ACCESS = endpoint("access.get", empty, json(Type.Object({ document: Type.Unknown() })), "control");

const FETCH_TIMEOUT_MS = 2_000;
/** Limits the updates waiting for the disk, each of which can be up to 1 MiB. */
const MAX_WAITING = 16;
const CLOSED: AccessRules = { anonymous: "none", users: {} };

export class AclReplicator {
  readonly #parts: AclReplicatorDeps;
  #kept: Kept | undefined;
  /** The document that is on disk. */
  #stored: AccessDocument | undefined;
  #isStoring = false;
  #current: Access;
  #problem = "";
  /** The last version that failed validation. It is not fetched again. */
  #refused: AccessVersion | undefined;
  #isFetching = false;
  #lastChange: Promise<unknown> = Promise.resolve();
  #waiting = 0;

  constructor(parts: AclReplicatorDeps) {
    this.#parts = parts;
    this.#current = new Access(this.rules());
    parts.rpc.handle(GET_ACCESS, () => ({ document: this.#kept?.document ?? null }));
  }

  /** Loads the persisted ACL. If the file is corrupt, the node fails closed and denies all access. */
  load(): void {
    try {
      const bytes = this.#parts.store.load();
      if (bytes === undefined) return;
      this.#stored = parseAccess(bytes);
      this.#use(this.#stored);
    } catch (error) {
      this.#close(error instanceof Error ? error.message : "its file cannot be read");
      this.#parts.observer.event({ kind: "acl_invalid", reason: this.#problem });
    }
  }

  /** The ACL currently in force. Each version is a new object. */
  get current(): Access {
    return this.#current;
  }

  /** The rules from which `current` was built. */
  rules(): AccessRules {
    if (this.#kept !== undefined) return this.#kept.document;
    return this.#problem === "" ? { anonymous: this.#parts.anonymous, users: {} } : CLOSED;
  }

  /** Undefined if this node has no ACL. */
  stamp(): AccessVersion | undefined {
    return this.#kept?.stamp;
  }

  /** Explains why this node lacks an ACL although the cluster has one. Empty if there is no problem. */
  get problem(): string {
    return this.#problem;
  }

  /**
   * Replaces the rules and increments the version. `expectedVersion` is the version that the client read, or
   * 0 if there was none. Submitting the rules already in force is a no-op, so the request can be retried.
   */
  async replace(rules: AccessRules, seen: number): Promise<AccessVersion | AccessRefusal> {
    await this.#fetchLater();
    if (this.#waiting >= MAX_WAITING)
      return refuse("busy", `this node still has to store ${MAX_WAITING} changes: retry in a second`);
    const changed = await this.#oneByOne(async () => {
      const version = this.#kept?.document.version ?? 0;
      // An update based on an outdated document would be lost, or would undo one that its author never saw.
      if (this.#isBehind())
        return refuse(
          "version_conflict",
          `another node has a later access document than ${version}, and this node has not got it yet: read it again`,
        );
      if (this.#kept !== undefined && sameRules(this.#kept.document, rules)) return this.#kept.stamp;
      if (seen !== version)
        return refuse(
          "version_conflict",
          `the access document has version ${version}, not ${seen}: read it again`,
        );
      const document = { version: version + 1, ...rules };
      const { length } = accessBytes(document);
      if (length > MAX_ACCESS_BYTES)
        return refuse("invalid_request", `the document has ${length} bytes, more than ${MAX_ACCESS_BYTES}`);
      const refusal = await this.#save(document);
      if (refusal !== undefined) return refusal;
      return this.#isLater(document)
        ? this.#use(document)
        : refuse(
            "version_conflict",
            "another node has taken another change meanwhile: read the document again",
          );
    });
    if (!("kind" in changed)) this.#parts.tellAll();
    return changed;
  }

  /** Called after gossip arrives. Fetches a newer ACL if a peer has one, and retries a failed save. */
  heard(): void {
    void this.#fetchLater();
    void this.#storeKept();
  }

  /** Never rejects. */
  async #fetchLater(): Promise<void> {
    const others = this.#parts.others();
    if (this.#kept === undefined && this.#problem === "" && others.length > 0)
      this.#close("other nodes have an access document, and this node has not got it yet");
    const later = this.#latestOf(others);
    if (later.length === 0 || this.#isFetching) return;
    this.#isFetching = true;
    try {
      const { node, stamp } = later[this.#parts.random.below(later.length)]!;
      const { response } = await this.#parts.rpc.call(node, GET_ACCESS, undefined, {
        timeoutMs: FETCH_TIMEOUT_MS,
      });
      if (response !== undefined && response.document !== null) this.#take(response.document, node, stamp);
    } finally {
      this.#isFetching = false;
    }
  }

  /** Whether a healthy peer has a newer ACL, including one that this node could not parse. */
  #isBehind(): boolean {
    const own = this.#kept?.stamp;
    return this.#parts.others().some(({ stamp }) => own === undefined || compareAccess(stamp, own) > 0);
  }

  /** Returns the peers that have the newest ACL, if it is newer than this node's. */
  #latestOf(others: readonly HeldAccess[]): readonly HeldAccess[] {
    const passed = [this.#kept?.stamp, this.#refused].filter((stamp) => stamp !== undefined);
    const later = others.filter(({ stamp }) => passed.every((each) => compareAccess(stamp, each) > 0));
    return later.filter(({ stamp }) => later.every((other) => compareAccess(other.stamp, stamp) <= 0));
  }

  #take(fetched: unknown, from: NodeId, said: AccessVersion): void {
    try {
      const document = checkAccess(fetched);
      if (this.#isLater(document)) this.#use(document);
      void this.#storeKept();
    } catch (error) {
      if (!(error instanceof AccessInvalid)) throw error;
      this.#refused = said;
      const reason = `access document: ${error.message}`;
      this.#parts.observer.event({ kind: "peer_message_rejected", peerId: from, reason });
    }
  }

  #isLater(document: AccessDocument): boolean {
    const own = this.#kept?.stamp;
    return own === undefined || compareAccess(stampOfAccess(document, this.#parts.hash), own) > 0;
  }

  /** Brings the file up to date. A failure is retried after the next gossip message. Never rejects. */
  async #storeKept(): Promise<void> {
    if (this.#isStoring || this.#stored === this.#kept?.document) return;
    this.#isStoring = true;
    await this.#oneByOne(() => this.#save(this.#kept!.document));
    this.#isStoring = false;
  }

  /** Resolves to undefined on success and never rejects. Call only within `#serialize`. */
  async #save(document: AccessDocument): Promise<AccessRefusal | undefined> {
    try {
      await this.#parts.store.save(accessBytes(document));
      this.#stored = document;
      return undefined;
    } catch (error) {
      const reason = error instanceof Error ? error.message : "unknown error";
      this.#parts.observer.event({ kind: "acl_save_failed", reason });
      return refuse("storage_failed", `this node could not store the access document: ${reason}`);
    }
  }

  #use(document: AccessDocument): AccessVersion {
    const stamp = stampOfAccess(document, this.#parts.hash);
    this.#kept = { document, stamp };
    this.#problem = "";
    this.#current = new Access(document);
    const { anonymous, users } = document;
    const count = Object.keys(users).length;
    this.#parts.observer.event({ kind: "acl_changed", version: stamp.version, anonymous, users: count });
    return stamp;
  }

  #close(problem: string): void {
    this.#problem = problem;
    this.#current = new Access(CLOSED);
  }

  #oneByOne<T>(change: () => Promise<T>): Promise<T> {
    this.#waiting += 1;
    const done = this.#lastChange.then(change).finally(() => (this.#waiting -= 1));
    this.#lastChange = done.catch(() => undefined);
    return done;
  }
}

function sameRules({ anonymous, users }: AccessDocument, rules: AccessRules): boolean {
  return JSON.stringify({ anonymous, users }) === JSON.stringify(rules);
}
