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
 * Keeps this node's access document: on disk, in memory for each request, and in step with the other nodes.
 * Any node takes a change. Gossip says which document each node has, and a node with an earlier one fetches
 * the later one. No majority is needed, so access can be taken away while most nodes are down. A node that is
 * cut off keeps its document until it is back.
 *
 * Invariant: the node that takes a change has it on stable storage before it counts anywhere. The others do
 * not wait for their disks. Otherwise a full or stalled disk would keep a removed user in.
 */
interface AclReplicatorDeps extends Runtime {
  readonly store: AccessStore;
  /** What requests without credentials may do while the cluster has no document. */
  readonly anonymous: Anonymous;
  readonly rpc: Rpc;
  /** The documents of the other nodes that answer, as they say. */
  readonly others: () => readonly HeldAccess[];
  /** Gossips with all peers now, so that a change does not wait for a round. */
  readonly tellAll: () => void;
}

interface HeldAccess {
  readonly node: NodeId;
  readonly stamp: AccessVersion;
}

/** Why a change was refused. */
type AccessRefusal = CoreError<"version_conflict" | "invalid_request" | "storage_failed" | "busy">;

interface Kept {
  readonly document: AccessDocument;
  readonly stamp: AccessVersion;
}

/** The caller validates the document itself, so that it can stop fetching one that it cannot read. */
const GET_ACCESS = endpoint("access.get", empty, json(Type.Object({ document: Type.Unknown() })), "control");

const FETCH_TIMEOUT_MS = 2_000;
/** Most changes that wait for the disk. Each may have a megabyte. */
const MAX_WAITING = 16;
const CLOSED: AccessRules = { anonymous: "none", users: {} };

export class AclReplicator {
  readonly #parts: AclReplicatorDeps;
  #kept: Kept | undefined;
  /** What the file has. */
  #stored: AccessDocument | undefined;
  #isStoring = false;
  #current: Access;
  #problem = "";
  /** The last document that could not be read. It is not fetched again. */
  #refused: AccessVersion | undefined;
  #isFetching = false;
  #lastChange: Promise<unknown> = Promise.resolve();
  #waiting = 0;

  constructor(parts: AclReplicatorDeps) {
    this.#parts = parts;
    this.#current = new Access(this.rules());
    parts.rpc.handle(GET_ACCESS, () => ({ document: this.#kept?.document ?? null }));
  }

  /** Reads what this node knew when it stopped. With a broken file, the node lets nobody in. */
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

  /** Who may do what now. Another state is another object. */
  get current(): Access {
    return this.#current;
  }

  /** What `current` follows. */
  rules(): AccessRules {
    if (this.#kept !== undefined) return this.#kept.document;
    return this.#problem === "" ? { anonymous: this.#parts.anonymous, users: {} } : CLOSED;
  }

  /** Undefined without a document. */
  stamp(): AccessVersion | undefined {
    return this.#kept?.stamp;
  }

  /** Why this node has no document though there is one, for people. Empty if all is well. */
  get problem(): string {
    return this.#problem;
  }

  /**
   * Gives the document its next version. `seen`: the version that the author of the change has read; 0 if
   * there was none. If the rules are those that count already, nothing changes. So a change can be sent
   * again.
   */
  async replace(rules: AccessRules, seen: number): Promise<AccessVersion | AccessRefusal> {
    await this.#fetchLater();
    if (this.#waiting >= MAX_WAITING)
      return refuse("busy", `this node still has to store ${MAX_WAITING} changes: retry in a second`);
    const changed = await this.#oneByOne(async () => {
      const version = this.#kept?.document.version ?? 0;
      // A change of an earlier document would be lost, or would undo one that its author never saw.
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

  /** Gossip has brought news: fetches the document of a node that has a later one. */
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

  /** Whether a node that answers has a later document, also one that this node could not read. */
  #isBehind(): boolean {
    const own = this.#kept?.stamp;
    return this.#parts.others().some(({ stamp }) => own === undefined || compareAccess(stamp, own) > 0);
  }

  /** The nodes with the latest document of all, if this node has an earlier one. */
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

  /** Brings the file up to date. If that fails, the next gossip tries again. Never rejects. */
  async #storeKept(): Promise<void> {
    if (this.#isStoring || this.#stored === this.#kept?.document) return;
    this.#isStoring = true;
    await this.#oneByOne(() => this.#save(this.#kept!.document));
    this.#isStoring = false;
  }

  /** Undefined if it is stored. Only for use within `#oneByOne`. Never rejects. */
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
