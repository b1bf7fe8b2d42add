import * as Type from "typebox/type";
import type { AccessVersion } from "../auth/acl-document.ts";
import { integer, nodeIdSchema, stringWhere } from "../codec/schema.ts";
import { isNodeName, type NodeId } from "../node-id.ts";
import type { Runtime } from "../ports/runtime.ts";
import type { RingVersion } from "../ring/ring.ts";

/**
 * The member table: the newest gossip entry of every known node, including this one. It does no I/O;
 * gossip.ts carries the entries between nodes.
 *
 * Invariant: an entry is replaced only by a newer one from the same node, so tables converge regardless of
 * the order of exchanges. Only this node writes its own entry. A peer may remember a newer version of it,
 * from an earlier process whose clock was ahead. This process then raises its incarnation above that version
 * and never adopts the old entry.
 *
 * The table is bounded by the members of the ring plus `MAX_NON_MEMBERS` other nodes, of which the most
 * recently started are retained.
 */

/**
 * A node's description of itself, spread by gossip. Only that node writes it, and the newest entry wins.
 *
 * Entries are ordered by incarnation and then by version. Unknown fields are preserved and relayed, so newer
 * nodes can add fields even when older nodes sit between them.
 */
export interface MemberEntry {
  readonly id: NodeId;
  /** The human-readable name (node-id.ts). */
  readonly name: string;
  /** Increases with each process start: the wall clock at the start, or one more than peers remember. */
  readonly incarnation: number;
  /** Starts at 1 and is incremented whenever a field below changes. */
  readonly version: number;
  /** The host:port of its peer listener. */
  readonly address: string;
  /** The host:port of its client listener, or "" if it has none. */
  readonly clientAddress: string;
  readonly zone: string;
  /** Its software version, for display only. */
  readonly software: string;
  /** A `MemberCondition`, or a value from a newer release. */
  readonly condition: string;
  /** The first `MAX_DOWN` members and departed nodes that it has marked down, sorted by ID. */
  readonly down: readonly NodeId[];
  /**
   * The first `MAX_DOWN` nodes that it has found slow for some time, sorted by ID (latency.ts). It lists itself if its
   * own disk is slow. Absent if there are none.
   */
  readonly slow?: readonly NodeId[] | undefined;
  /** Present if a write has waited for its disk for seconds. */
  readonly isDiskStuck?: boolean | undefined;
  /** Present if most of its peers, or its own disk, have been very late for some time. */
  readonly seesOverload?: boolean | undefined;
  /** The features that its release supports. */
  readonly features: readonly string[];
  /** Its ring store ID, or undefined if no ring may list it yet (`RingManager.ringStore`). */
  readonly ringStore?: string | undefined;
  /** The version of its active, persisted ring, if it has one. */
  readonly ring?: RingVersion | undefined;
  /** For a non-member, true if it has data or hints or does not know yet. Undefined for members. */
  readonly holdsData?: boolean | undefined;
  /** True if it has found that it has no rows in partitions that it does not own in `ring`. */
  readonly isSettled?: boolean | undefined;
  /** The version of the ACL that it enforces, if it has one. */
  readonly access?: AccessVersion | undefined;
}

/** `no_ring`: not yet a member. `recovering`: it lost data and does not count for reads until repaired. */
export type MemberCondition = "no_ring" | "serving" | "recovering" | "draining" | "read_only";

/** The fields that a node supplies. The table adds the ID, incarnation and version. */
export type OwnDescription = Omit<MemberEntry, "id" | "incarnation" | "version" | "condition"> & {
  readonly condition: MemberCondition;
};

/** Identifies one version of one entry. */
export type EntryVersion = readonly [id: NodeId, incarnation: number, version: number];

export const MAX_DOWN = 32;
/** Measured as JSON. 200 entries of this size do not fit in one message; see gossip.ts. */
const MAX_ENTRY_BYTES = 4_096;
/**
 * The limit on incarnations and versions, which restarts cannot reach. A higher value must come from a faulty node, and
 * could never be superseded.
 */
const MAX_NUMBER = 2 ** 52;

interface MemberTableDeps extends Pick<Runtime, "self"> {
  /** The wall clock when this process started, at least 1. */
  readonly incarnation: number;
  readonly isMember: (id: NodeId) => boolean;
}

/**
 * Capacity for nodes that are about to join or have left: as many as one change can include
 * (reconfig/plan.ts). Before bootstrap no node is a member, so the future members need this capacity too. An
 * entry typically takes 200 to 400 bytes, and at most 4 KiB.
 */
export const MAX_NON_MEMBERS = 512;

interface Differences {
  /** Entries that the peer lacks or has an older version of. */
  readonly newer: readonly MemberEntry[];
  /** Nodes whose entry is missing locally or is newer on the peer. */
  readonly wanted: readonly NodeId[];
}

export class MemberTable {
  readonly #deps: MemberTableDeps;
  readonly #others = new Map<NodeId, MemberEntry>();
  #own: MemberEntry;

  constructor(deps: MemberTableDeps, description: OwnDescription) {
    this.#deps = deps;
    const incarnation = Math.max(1, Math.floor(deps.incarnation));
    this.#own = { id: deps.self, incarnation, version: 1, ...description };
  }

  own(): MemberEntry {
    return this.#own;
  }

  /** Updates this node's own entry, and increments its version if anything changed. */
  describeSelf(description: OwnDescription): void {
    const { id, incarnation, version } = this.#own;
    const next = { id, incarnation, version, ...description };
    if (JSON.stringify(next) === JSON.stringify(this.#own)) return;
    this.#own = { ...next, version: version + 1 };
  }

  /** Undefined if no entry has been received for that node. */
  get(id: NodeId): MemberEntry | undefined {
    return id === this.#deps.self ? this.#own : this.#others.get(id);
  }

  /** This node's own entry comes first. */
  entries(): MemberEntry[] {
    return [this.#own, ...this.#others.values()];
  }

  versions(): EntryVersion[] {
    return this.entries().map(entryVersionOf);
  }

  /** Compares a peer's entry versions with this table. */
  compare(peerVersions: readonly EntryVersion[]): Differences {
    const known = new Map(peerVersions.map((entryVersion) => [entryVersion[0], entryVersion]));
    for (const entryVersion of peerVersions)
      if (entryVersion[0] === this.#deps.self) this.#supersede(entryVersion);
    const newer = this.entries().filter((entry) => {
      const entryVersion = known.get(entry.id);
      return entryVersion === undefined || compareEntryVersions(entryVersionOf(entry), entryVersion) > 0;
    });
    const wanted = peerVersions.filter((entryVersion) => {
      if (entryVersion[0] === this.#deps.self) return false;
      const entry = this.#others.get(entryVersion[0]);
      return entry === undefined
        ? this.#hasCapacityFor(entryVersion)
        : compareEntryVersions(entryVersion, entryVersionOf(entry)) > 0;
    });
    return { newer, wanted: wanted.map(([id]) => id) };
  }

  /** Stores the entries that are newer than the known ones, and returns them. */
  merge(entries: readonly MemberEntry[]): MemberEntry[] {
    const accepted: MemberEntry[] = [];
    for (const entry of entries) {
      const entryVersion = entryVersionOf(entry);
      if (entry.id === this.#deps.self) {
        this.#supersede(entryVersion);
        continue;
      }
      const known = this.#others.get(entry.id);
      if (
        known === undefined
          ? !this.#hasCapacityFor(entryVersion)
          : compareEntryVersions(entryVersion, entryVersionOf(known)) <= 0
      )
        continue;
      this.#others.set(entry.id, entry);
      if (known === undefined) this.#evictOldest();
      accepted.push(entry);
    }
    return accepted;
  }

  #supersede(remembered: EntryVersion): void {
    if (compareEntryVersions(remembered, entryVersionOf(this.#own)) <= 0) return;
    this.#own = { ...this.#own, incarnation: Math.min(remembered[1] + 1, MAX_NUMBER) };
  }

  #hasCapacityFor([id, incarnation]: EntryVersion): boolean {
    if (this.#deps.isMember(id)) return true;
    const nonMembers = this.#nonMembers();
    return nonMembers.length < MAX_NON_MEMBERS || nonMembers.some((entry) => entry.incarnation < incarnation);
  }

  #evictOldest(): void {
    const nonMembers = this.#nonMembers();
    if (nonMembers.length <= MAX_NON_MEMBERS) return;
    const oldest = nonMembers.reduce((a, b) => (b.incarnation < a.incarnation ? b : a));
    this.#others.delete(oldest.id);
  }

  #nonMembers(): MemberEntry[] {
    return [...this.#others.values()].filter(({ id }) => !this.#deps.isMember(id));
  }
}

export function entryVersionOf({ id, incarnation, version }: MemberEntry): EntryVersion {
  return [id, incarnation, version];
}

/** Positive if `a` is newer. Both must belong to the same node. */
export function compareEntryVersions(a: EntryVersion, b: EntryVersion): number {
  return a[1] - b[1] || a[2] - b[2];
}

const counter = integer(1, MAX_NUMBER);
const shortText = Type.String({ maxLength: 256 });

export const entryVersionSchema = Type.Tuple([nodeIdSchema, counter, counter]);

export const entrySchema = Type.Unsafe<MemberEntry>(
  Type.Refine(
    Type.Object({
      id: nodeIdSchema,
      name: stringWhere(isNodeName, "a node name"),
      incarnation: counter,
      version: counter,
      address: shortText,
      clientAddress: shortText,
      zone: shortText,
      software: shortText,
      condition: shortText,
      down: Type.Array(nodeIdSchema, { maxItems: MAX_DOWN }),
      slow: Type.Optional(Type.Array(nodeIdSchema, { maxItems: MAX_DOWN })),
      isDiskStuck: Type.Optional(Type.Boolean()),
      seesOverload: Type.Optional(Type.Boolean()),
      features: Type.Array(shortText, { maxItems: 32 }),
      ringStore: Type.Optional(shortText),
      ring: Type.Optional(Type.Object({ generation: integer(0), epoch: integer(0) })),
      holdsData: Type.Optional(Type.Boolean()),
      isSettled: Type.Optional(Type.Boolean()),
      access: Type.Optional(Type.Object({ version: counter, hash: shortText })),
    }),
    // Unknown fields are stored and relayed, so they need a bound too.
    (entry) => JSON.stringify(entry).length <= MAX_ENTRY_BYTES,
    () => `must not be longer than ${MAX_ENTRY_BYTES} characters`,
  ),
);
