import * as Type from "typebox/type";
import { type CoreError, coreError } from "../errors.ts";
import type { NodeId } from "../node-id.ts";
import { type AclStore, generateId, type Runtime } from "../ports/runtime.ts";
import { empty, endpoint, json } from "../rpc/endpoint.ts";
import type { Rpc } from "../rpc/rpc.ts";
import {
  type AccessVersion,
  type AclDocument,
  computeAccessVersion,
  decodeDocument,
  EMPTY_ACL,
  encodeDocument,
  findConflicts,
  isEqual,
  mergeAclDocuments,
  resolveRules,
  updateDocument,
  validateDocument,
} from "./acl-document.ts";
import { Access, AccessInvalid, type AccessRules, type Anonymous } from "./acl.ts";

/**
 * Replicates the access control list (ACL) and keeps this node's copy on disk and in memory. Any node accepts
 * an update. Gossip advertises the hash of each node's document, and a node that sees an unknown hash fetches
 * that document and merges it (acl-document.ts). No majority is required, so access can be revoked while most
 * nodes are down. An isolated node keeps enforcing its own version until it reconnects.
 *
 * Invariant: the node that accepts an update persists it before it takes effect anywhere. Other nodes apply
 * it without waiting for their disks, because a full or stalled disk would otherwise leave a removed user
 * with access.
 */

interface AclReplicatorDeps extends Runtime {
  readonly store: AclStore;
  /** The permissions of unauthenticated requests while the cluster has no ACL. */
  readonly anonymous: Anonymous;
  readonly rpc: Rpc;
  /** The ACL versions that healthy peers advertise. */
  readonly peerVersions: () => readonly PeerAclVersion[];
  /** Gossips with all peers immediately, so that an update does not wait for the next round. */
  readonly gossipNow: () => void;
}

interface PeerAclVersion {
  readonly node: NodeId;
  readonly version: AccessVersion;
}

type AclUpdateError = CoreError<"version_conflict" | "storage_failed" | "busy">;

interface VersionedAcl {
  readonly document: AclDocument;
  readonly rules: AccessRules;
  readonly version: AccessVersion;
}

/** The caller validates the document itself, so that it can stop fetching a version that it cannot parse. */
const GET_ACCESS = endpoint("access.get", empty, json(Type.Object({ document: Type.Unknown() })), "control");

const FETCH_TIMEOUT_MS = 2_000;
/** Limits the updates waiting for the disk, each of which can be up to 1 MiB. */
const MAX_WAITING = 16;
/** Forgetting a hash only costs another fetch. */
const MAX_KNOWN_HASHES = 1_024;
const DENY_ALL: AccessRules = { anonymous: "none", users: {} };

export class AclReplicator {
  readonly #deps: AclReplicatorDeps;
  #active: VersionedAcl | undefined;
  /** The document that is on disk. */
  #stored: AclDocument | undefined;
  #isStoring = false;
  #current: Access;
  #error = "";
  /** The documents that need not be fetched, because the active one includes them or they are invalid. */
  readonly #knownHashes = new Set<string>();
  /** Unique to this process, so that a node whose file was lost or restored never reuses a counter. */
  #actor: string | undefined;
  #isFetching = false;
  #lastUpdate: Promise<unknown> = Promise.resolve();
  #waiting = 0;

  constructor(deps: AclReplicatorDeps) {
    this.#deps = deps;
    this.#current = new Access(this.rules());
    deps.rpc.handle(GET_ACCESS, () => ({ document: this.#active?.document ?? null }));
  }

  /** Loads the persisted ACL. If the file is corrupt or was lost, the node fails closed and denies all access. */
  load(): void {
    try {
      const bytes = this.#deps.store.load();
      if (bytes === undefined) return;
      this.#stored = decodeDocument(bytes);
      this.#activate(this.#stored);
    } catch (error) {
      this.#denyAll(error instanceof Error ? error.message : "cannot read the ACL file");
      this.#deps.observer.event({ kind: "acl_invalid", reason: this.#error });
    }
  }

  /** The ACL currently in force. Each version is a new object. */
  get current(): Access {
    return this.#current;
  }

  /** The rules from which `current` was built. */
  rules(): AccessRules {
    if (this.#active !== undefined) return this.#active.rules;
    return this.#error === "" ? { anonymous: this.#deps.anonymous, users: {} } : DENY_ALL;
  }

  /** Undefined if this node has no ACL. */
  version(): AccessVersion | undefined {
    return this.#active?.version;
  }

  /** Identifies the active document for `replace`. It is "0" if this node has no ACL. */
  etag(): string {
    return this.#active?.version.hash ?? "0";
  }

  /** Explains why this node lacks an ACL although the cluster has one. Empty if there is no problem. */
  get error(): string {
    return this.#error;
  }

  /**
   * Replaces the rules, which must be in canonical form. `etag` identifies the document that the client read,
   * from which the changed settings are derived. Submitting the rules already in force is a no-op, so the
   * request can be retried.
   *
   * @param onChange Called with the rules that are being replaced, unless the update is rejected or a no-op.
   */
  async replace(
    rules: AccessRules,
    etag: string,
    onChange?: (previous: AccessRules) => void,
  ): Promise<AccessVersion | AclUpdateError> {
    await this.#fetchUnknown();
    if (this.#waiting >= MAX_WAITING)
      return coreError(
        "busy",
        `${MAX_WAITING} ACL updates are already waiting to be saved on this node; retry in a second`,
      );
    const result = await this.#serialize(async () => {
      // An update based on an outdated document could cause a conflict that is easy to avoid.
      if (this.#isBehind())
        return coreError(
          "version_conflict",
          "this node has not yet fetched a newer ACL from its peers; read the ACL again and retry",
        );
      if (this.#active !== undefined && isEqual(this.#active.rules, rules)) return this.#active.version;
      if (etag !== this.etag())
        return coreError(
          "version_conflict",
          "the ACL has changed since it was read; read it again and retry",
        );
      onChange?.(this.rules());
      this.#actor ??= generateId(this.#deps.random);
      const document = updateDocument(this.#active?.document ?? EMPTY_ACL, rules, this.#actor);
      // A peer's document may arrive during the save.
      return (await this.#save(document)) ?? this.#merge(document);
    });
    if ("kind" in result) return result;
    void this.#persistActive();
    this.#deps.gossipNow();
    return result;
  }

  /** Called after gossip arrives. Fetches a document that this node lacks, and retries a failed save. */
  onGossip(): void {
    void this.#fetchUnknown();
    void this.#persistActive();
  }

  /** Never rejects. */
  async #fetchUnknown(): Promise<void> {
    const peerVersions = this.#deps.peerVersions();
    if (this.#active === undefined && this.#error === "" && peerVersions.length > 0)
      this.#denyAll("other nodes have an ACL that this node has not fetched yet");
    const unknown = peerVersions.filter(({ version }) => !this.#knownHashes.has(version.hash));
    if (unknown.length === 0 || this.#isFetching) return;
    this.#isFetching = true;
    try {
      const { node, version } = unknown[this.#deps.random.below(unknown.length)]!;
      const { response } = await this.#deps.rpc.call(node, GET_ACCESS, undefined, {
        timeoutMs: FETCH_TIMEOUT_MS * this.#deps.timeoutScale,
      });
      if (response !== undefined && response.document !== null)
        this.#applyFetched(response.document, node, version);
    } finally {
      this.#isFetching = false;
    }
  }

  /** Whether a healthy peer certainly has updates that this node lacks, even ones that it cannot parse. */
  #isBehind(): boolean {
    const own = this.#active?.version.version ?? 0;
    return this.#deps.peerVersions().some(({ version }) => version.version > own);
  }

  #applyFetched(payload: unknown, from: NodeId, advertisedVersion: AccessVersion): void {
    try {
      this.#merge(validateDocument(payload));
      void this.#persistActive();
    } catch (error) {
      if (!(error instanceof AccessInvalid)) throw error;
      this.#rememberHash(advertisedVersion.hash);
      const reason = `invalid ACL: ${error.message}`;
      this.#deps.observer.event({ kind: "peer_message_rejected", peerId: from, reason });
    }
  }

  /** Merges a document into the active one, and returns the version of the result. */
  #merge(document: AclDocument): AccessVersion {
    const before = this.#active?.document ?? EMPTY_ACL;
    const merged = mergeAclDocuments(before, document);
    this.#rememberHash(computeAccessVersion(document, this.#deps.hash).hash);
    if (this.#active !== undefined && isEqual(merged.vector, before.vector)) return this.#active.version;
    const earlier = new Set(findConflicts(before));
    const settings = findConflicts(merged).filter((setting) => !earlier.has(setting));
    if (settings.length > 0) this.#deps.observer.event({ kind: "acl_conflict", settings });
    // Keeping the same object tells `#persistActive` whether the file is up to date.
    return this.#activate(isEqual(merged.vector, document.vector) ? document : merged);
  }

  #rememberHash(hash: string): void {
    if (this.#knownHashes.size >= MAX_KNOWN_HASHES) this.#knownHashes.clear();
    this.#knownHashes.add(hash);
  }

  /** Brings the file up to date. A failure is retried after the next gossip message. Never rejects. */
  async #persistActive(): Promise<void> {
    if (this.#isStoring || this.#stored === this.#active?.document) return;
    this.#isStoring = true;
    await this.#serialize(() => this.#save(this.#active!.document));
    this.#isStoring = false;
  }

  /** Resolves to undefined on success and never rejects. Call only within `#serialize`. */
  async #save(document: AclDocument): Promise<AclUpdateError | undefined> {
    try {
      await this.#deps.store.save(encodeDocument(document));
      this.#stored = document;
      return undefined;
    } catch (error) {
      const reason = error instanceof Error ? error.message : "unknown error";
      this.#deps.observer.event({ kind: "acl_save_failed", reason });
      return coreError("storage_failed", `failed to save the ACL on this node: ${reason}`);
    }
  }

  #activate(document: AclDocument): AccessVersion {
    const aclVersion = computeAccessVersion(document, this.#deps.hash);
    const rules = resolveRules(document);
    this.#active = { document, rules, version: aclVersion };
    this.#rememberHash(aclVersion.hash);
    this.#error = "";
    this.#current = new Access(rules);
    const { anonymous, users } = rules;
    const count = Object.keys(users).length;
    this.#deps.observer.event({ kind: "acl_changed", version: aclVersion.version, anonymous, users: count });
    return aclVersion;
  }

  #denyAll(reason: string): void {
    this.#error = reason;
    this.#current = new Access(DENY_ALL);
  }

  #serialize<T>(update: () => Promise<T>): Promise<T> {
    this.#waiting += 1;
    const done = this.#lastUpdate.then(update).finally(() => (this.#waiting -= 1));
    this.#lastUpdate = done.catch(() => undefined);
    return done;
  }
}
