import * as Type from "typebox/type";
import type { AccessVersion } from "../auth/acl.ts";
import { integer, nodeIdSchema, stringWhere } from "../codec/schema.ts";
import { isNodeName, type NodeId } from "../node-id.ts";
import type { Runtime } from "../ports/runtime.ts";
import type { RingNumber } from "../ring/ring.ts";

/**
 * What a node says about itself to the whole cluster. No other node says it instead. Entries travel by gossip
 * from node to node. Of two entries of one author, the later one is true.
 *
 * Order: first the incarnation of the author's process, then the version that the process counts. Fields that
 * this release does not know are kept and passed on. So a newer node can say more through older ones.
 */
export interface MemberEntry {
  readonly id: NodeId;
  /** For people (node-id.ts). */
  readonly name: string;
  /** Grows with each start of its process: the wall clock then, or one more than peers remember. */
  readonly incarnation: number;
  /** Begins at 1 and grows with each change of the fields below. */
  readonly version: number;
  /** host:port of its peer listener. */
  readonly address: string;
  /** host:port of its client listener; empty if it has none. */
  readonly clientAddress: string;
  readonly zone: string;
  /** Version of its software, for people. */
  readonly software: string;
  /** A MemberCondition, or one that a newer release knows. */
  readonly condition: string;
  /** Members and departed nodes that it believes down, ascending; the first `MAX_DOWN`. */
  readonly down: readonly NodeId[];
  /** What its release can do. */
  readonly features: readonly string[];
  /** The ring store that votes for it; undefined if no ring may list it (`RingManager.ringStore`). */
  readonly ringStore?: string | undefined;
  /** The ring that it serves and has on its disk; undefined if it serves none. */
  readonly ring?: RingNumber | undefined;
  /** If not a member: whether it keeps copies or hints, or does not know yet. Undefined for members. */
  readonly keepsCopies?: boolean | undefined;
  /** The access document that counts there; undefined without one. */
  readonly access?: AccessVersion | undefined;
}

/** `no_ring`: not a member yet. `recovering`: it lost data, and has no vote in reads until it is repaired. */
export type MemberCondition = "no_ring" | "serving" | "recovering" | "draining" | "read_only";

/** What the author fills in. The table adds the numbers. */
export type OwnDescription = Omit<MemberEntry, "id" | "incarnation" | "version" | "condition"> & {
  readonly condition: MemberCondition;
};

/** Names one state of one entry: `[id, incarnation, version]`. */
export type Stamp = readonly [id: NodeId, incarnation: number, version: number];

export const MAX_DOWN = 32;
/** In JSON. 200 entries of this size do not fit into one message, see gossip.ts. */
const MAX_ENTRY_BYTES = 4_096;
/** No process reaches this by starting. A node that claims more is broken, and could never be exceeded. */
const MAX_NUMBER = 2 ** 52;

/**
 * What this node knows about all nodes, itself included: one entry for each author, the latest that arrived.
 * Pure: gossip.ts carries entries from node to node.
 *
 * Invariant: an entry is replaced only by a later one of its author. So tables that have exchanged everything
 * are equal, in whatever order they did it. Only this node writes about itself. A peer may remember a later
 * state of it, from an earlier process whose clock was ahead. Then this process takes a higher number, and
 * never takes that state over.
 *
 * Bounded: the members of the ring, and up to `MAX_STRANGERS` other nodes. Of these, the latest to start are
 * kept.
 */
interface MemberTableDeps extends Pick<Runtime, "self"> {
  /** The wall clock at this process start, at least 1. */
  readonly incarnation: number;
  readonly isMember: (id: NodeId) => boolean;
}

/**
 * Room for nodes that are about to join, or have left: as many as one change can name
 * (reconfig/plan.ts). Before a ring is formed, no node is a member, so its future members need
 * this room too. An entry usually has 200 to 400 bytes, and 4 KiB at most.
 */
export const MAX_STRANGERS = 512;

interface Differences {
  /** Entries that the peer lacks, or has in an older state. */
  readonly news: readonly MemberEntry[];
  /** Nodes whose entry is missing here, or is later at the peer. */
  readonly wanted: readonly NodeId[];
}

export class MemberTable {
  readonly #parts: MemberTableDeps;
  readonly #others = new Map<NodeId, MemberEntry>();
  #own: MemberEntry;

  constructor(parts: MemberTableDeps, about: OwnDescription) {
    this.#parts = parts;
    const incarnation = Math.max(1, Math.floor(parts.incarnation));
    this.#own = { id: parts.self, incarnation, version: 1, ...about };
  }

  own(): MemberEntry {
    return this.#own;
  }

  /** Sets what this node says about itself. If that is a change, the entry gets a new version. */
  describeSelf(about: OwnDescription): void {
    const { id, incarnation, version } = this.#own;
    const next = { id, incarnation, version, ...about };
    if (JSON.stringify(next) === JSON.stringify(this.#own)) return;
    this.#own = { ...next, version: version + 1 };
  }

  /** Undefined if nothing was heard about that node. */
  get(id: NodeId): MemberEntry | undefined {
    return id === this.#parts.self ? this.#own : this.#others.get(id);
  }

  /** This node's own entry comes first. */
  entries(): MemberEntry[] {
    return [this.#own, ...this.#others.values()];
  }

  stamps(): Stamp[] {
    return this.entries().map(stampOf);
  }

  /** Compares a peer's stamps with this table. */
  compare(theirs: readonly Stamp[]): Differences {
    const known = new Map(theirs.map((stamp) => [stamp[0], stamp]));
    for (const stamp of theirs) if (stamp[0] === this.#parts.self) this.#goAbove(stamp);
    const news = this.entries().filter((entry) => {
      const stamp = known.get(entry.id);
      return stamp === undefined || compareStamps(stampOf(entry), stamp) > 0;
    });
    const wanted = theirs.filter((stamp) => {
      if (stamp[0] === this.#parts.self) return false;
      const entry = this.#others.get(stamp[0]);
      return entry === undefined ? this.#hasRoomFor(stamp) : compareStamps(stamp, stampOf(entry)) > 0;
    });
    return { news, wanted: wanted.map(([id]) => id) };
  }

  /** Takes over the entries that are later than the known ones, and returns them. */
  merge(entries: readonly MemberEntry[]): MemberEntry[] {
    const accepted: MemberEntry[] = [];
    for (const entry of entries) {
      const stamp = stampOf(entry);
      if (entry.id === this.#parts.self) {
        this.#goAbove(stamp);
        continue;
      }
      const known = this.#others.get(entry.id);
      if (known === undefined ? !this.#hasRoomFor(stamp) : compareStamps(stamp, stampOf(known)) <= 0)
        continue;
      this.#others.set(entry.id, entry);
      if (known === undefined) this.#makeRoom();
      accepted.push(entry);
    }
    return accepted;
  }

  #goAbove(remembered: Stamp): void {
    if (compareStamps(remembered, stampOf(this.#own)) <= 0) return;
    this.#own = { ...this.#own, incarnation: Math.min(remembered[1] + 1, MAX_NUMBER) };
  }

  #hasRoomFor([id, incarnation]: Stamp): boolean {
    if (this.#parts.isMember(id)) return true;
    const strangers = this.#strangers();
    return strangers.length < MAX_STRANGERS || strangers.some((entry) => entry.incarnation < incarnation);
  }

  #makeRoom(): void {
    const strangers = this.#strangers();
    if (strangers.length <= MAX_STRANGERS) return;
    const oldest = strangers.reduce((a, b) => (b.incarnation < a.incarnation ? b : a));
    this.#others.delete(oldest.id);
  }

  #strangers(): MemberEntry[] {
    return [...this.#others.values()].filter(({ id }) => !this.#parts.isMember(id));
  }
}

export function stampOf({ id, incarnation, version }: MemberEntry): Stamp {
  return [id, incarnation, version];
}

/** Positive if `a` is the later state of the same author. */
export function compareStamps(a: Stamp, b: Stamp): number {
  return a[1] - b[1] || a[2] - b[2];
}

const counter = integer(1, MAX_NUMBER);
const shortText = Type.String({ maxLength: 256 });

export const stampSchema = Type.Tuple([nodeIdSchema, counter, counter]);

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
      features: Type.Array(shortText, { maxItems: 32 }),
      ringStore: Type.Optional(shortText),
      ring: Type.Optional(Type.Object({ generation: integer(0), epoch: integer(0) })),
      keepsCopies: Type.Optional(Type.Boolean()),
      access: Type.Optional(Type.Object({ version: counter, hash: shortText })),
    }),
    // Unknown fields are stored and relayed, so they need a bound too.
    (entry) => JSON.stringify(entry).length <= MAX_ENTRY_BYTES,
    () => `must not be longer than ${MAX_ENTRY_BYTES} characters`,
  ),
);
