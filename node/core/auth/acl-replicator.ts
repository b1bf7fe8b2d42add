import * as Type from "typebox/type";
import { type CoreError, coreError } from "../errors.ts";
import type { NodeId } from "../node-id.ts";
import type { AclStore, Runtime } from "../ports/runtime.ts";
import { empty, endpoint, json } from "../rpc/endpoint.ts";
import type { Rpc } from "../rpc/rpc.ts";
import {
  Access,
  MAX_ACCESS_BYTES,
  encodeAccess,
  type AclDocument,
  AccessInvalid,
  type AccessRules,
  type AccessVersion,
  type Anonymous,
  validateAcl,
  compareAccess,
  parseAccess,
  computeAccessVersion,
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

type AclUpdateError = CoreError<"version_conflict" | "invalid_request" | "storage_failed" | "busy">;

interface VersionedAcl {
  readonly document: AclDocument;
  readonly version: AccessVersion;
}

/** The caller validates the document itself, so that it can stop fetching a version that it cannot parse. */
const GET_ACCESS = endpoint("access.get", empty, json(Type.Object({ document: Type.Unknown() })), "control");

const FETCH_TIMEOUT_MS = 2_000;
/** Limits the updates waiting for the disk, each of which can be up to 1 MiB. */
const MAX_WAITING = 16;
const DENY_ALL: AccessRules = { anonymous: "none", users: {} };

export class AclReplicator {
  readonly #deps: AclReplicatorDeps;
  #active: VersionedAcl | undefined;
  /** The document that is on disk. */
  #stored: AclDocument | undefined;
  #isStoring = false;
  #current: Access;
  #error = "";
  /** The last version that failed validation. It is not fetched again. */
  #invalidVersion: AccessVersion | undefined;
  #isFetching = false;
  #lastUpdate: Promise<unknown> = Promise.resolve();
  #waiting = 0;

  constructor(deps: AclReplicatorDeps) {
    this.#deps = deps;
    this.#current = new Access(this.rules());
    deps.rpc.handle(GET_ACCESS, () => ({ document: this.#active?.document ?? null }));
  }

  /** Loads the persisted ACL. If the file is corrupt, the node fails closed and denies all access. */
  load(): void {
    try {
      const bytes = this.#deps.store.load();
      if (bytes === undefined) return;
      this.#stored = parseAccess(bytes);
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
    if (this.#active !== undefined) return this.#active.document;
    return this.#error === "" ? { anonymous: this.#deps.anonymous, users: {} } : DENY_ALL;
  }

  /** Undefined if this node has no ACL. */
  version(): AccessVersion | undefined {
    return this.#active?.version;
  }

  /** Explains why this node lacks an ACL although the cluster has one. Empty if there is no problem. */
  get error(): string {
    return this.#error;
  }

  /**
   * Replaces the rules and increments the version. `expectedVersion` is the version that the client read, or
   * 0 if there was none. Submitting the rules already in force is a no-op, so the request can be retried.
   */
  async replace(rules: AccessRules, expectedVersion: number): Promise<AccessVersion | AclUpdateError> {
    await this.#fetchNewer();
    if (this.#waiting >= MAX_WAITING)
      return coreError(
        "busy",
        `${MAX_WAITING} ACL updates are already waiting to be saved on this node; retry in a second`,
      );
    const result = await this.#serialize(async () => {
      const version = this.#active?.document.version ?? 0;
      // An update based on an outdated document would be lost, or would undo one that its author never saw.
      if (this.#isBehind())
        return coreError(
          "version_conflict",
          `this node has ACL version ${version} and has not yet fetched a newer one from its peers; ` +
            "read the ACL again and retry",
        );
      if (this.#active !== undefined && sameRules(this.#active.document, rules)) return this.#active.version;
      if (expectedVersion !== version)
        return coreError(
          "version_conflict",
          `the ACL is at version ${version}, not ${expectedVersion}; read it again and retry`,
        );
      const document = { version: version + 1, ...rules };
      const { length } = encodeAccess(document);
      if (length > MAX_ACCESS_BYTES)
        return coreError(
          "invalid_request",
          `ACL too large: ${length} bytes exceeds the limit of ${MAX_ACCESS_BYTES}`,
        );
      const saveError = await this.#save(document);
      if (saveError !== undefined) return saveError;
      return this.#isNewer(document)
        ? this.#activate(document)
        : coreError(
            "version_conflict",
            "another node accepted a concurrent ACL update; read the ACL again and retry",
          );
    });
    if (!("kind" in result)) this.#deps.gossipNow();
    return result;
  }

  /** Called after gossip arrives. Fetches a newer ACL if a peer has one, and retries a failed save. */
  onGossip(): void {
    void this.#fetchNewer();
    void this.#persistActive();
  }

  /** Never rejects. */
  async #fetchNewer(): Promise<void> {
    const peerVersions = this.#deps.peerVersions();
    if (this.#active === undefined && this.#error === "" && peerVersions.length > 0)
      this.#denyAll("other nodes have an ACL that this node has not fetched yet");
    const newer = this.#findNewest(peerVersions);
    if (newer.length === 0 || this.#isFetching) return;
    this.#isFetching = true;
    try {
      const { node, version } = newer[this.#deps.random.below(newer.length)]!;
      const { response } = await this.#deps.rpc.call(node, GET_ACCESS, undefined, {
        timeoutMs: FETCH_TIMEOUT_MS,
      });
      if (response !== undefined && response.document !== null)
        this.#applyFetched(response.document, node, version);
    } finally {
      this.#isFetching = false;
    }
  }

  /** Whether a healthy peer has a newer ACL, including one that this node could not parse. */
  #isBehind(): boolean {
    const own = this.#active?.version;
    return this.#deps
      .peerVersions()
      .some(({ version }) => own === undefined || compareAccess(version, own) > 0);
  }

  /** Returns the peers that have the newest ACL, if it is newer than this node's. */
  #findNewest(peerVersions: readonly PeerAclVersion[]): readonly PeerAclVersion[] {
    const known = [this.#active?.version, this.#invalidVersion].filter((version) => version !== undefined);
    const newer = peerVersions.filter(({ version }) =>
      known.every((each) => compareAccess(version, each) > 0),
    );
    return newer.filter(({ version }) => newer.every((other) => compareAccess(other.version, version) <= 0));
  }

  #applyFetched(payload: unknown, from: NodeId, advertisedVersion: AccessVersion): void {
    try {
      const document = validateAcl(payload);
      if (this.#isNewer(document)) this.#activate(document);
      void this.#persistActive();
    } catch (error) {
      if (!(error instanceof AccessInvalid)) throw error;
      this.#invalidVersion = advertisedVersion;
      const reason = `invalid ACL: ${error.message}`;
      this.#deps.observer.event({ kind: "peer_message_rejected", peerId: from, reason });
    }
  }

  #isNewer(document: AclDocument): boolean {
    const own = this.#active?.version;
    return own === undefined || compareAccess(computeAccessVersion(document, this.#deps.hash), own) > 0;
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
      await this.#deps.store.save(encodeAccess(document));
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
    this.#active = { document, version: aclVersion };
    this.#error = "";
    this.#current = new Access(document);
    const { anonymous, users } = document;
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

function sameRules({ anonymous, users }: AclDocument, rules: AccessRules): boolean {
  return JSON.stringify({ anonymous, users }) === JSON.stringify(rules);
}
