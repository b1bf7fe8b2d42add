import * as Type from "typebox/type";
import { type Infer, stringWhere } from "../../codec/schema.ts";
import type { NodeId } from "../../node-id.ts";
import type { Runtime } from "../../ports/runtime.ts";
import {
  type Blocker,
  copiesMoved,
  endBlockers,
  flipBlockers,
  movesOf,
  type PartitionMove,
  type Step,
} from "../../reconfig/transitions.ts";
import type { RingState } from "../../ring/preference-list.ts";
import { isAdmitted, type Ring, type RingMember, votersOf } from "../../ring/ring.ts";
import { empty, endpoint, json } from "../../rpc/endpoint.ts";
import type { Rpc } from "../../rpc/rpc.ts";
import { sleep } from "../../scheduling.ts";
import type { NodeSettings } from "../../settings.ts";
import { MisplacedCopies, type MisplacedCopiesDeps, type MisplacedState } from "./cleanup.ts";
import { Transfer, type TransferDeps } from "./transfer.ts";

/**
 * Leads a ring change to its end. It asks the gaining nodes how far they are. If nothing is lacking, it
 * proposes the flip, and later the end (decision 15). Every member does this. The first live member by id
 * looks every second, and each further one looks more rarely. So no single node is needed, and few messages
 * are sent. If two members propose the same step, that does no harm.
 *
 * Joining nodes and nodes that have left look too, so that they can answer how far the change is. But they
 * propose nothing.
 */
export interface ChangeDriverDeps extends Runtime {
  readonly ring: RingState & {
    /** The id of this node's ring store. */
    ringStore(): string | undefined;
  };
  readonly settings: NodeSettings;
  readonly rpc: Rpc;
  readonly isReachable: (peer: NodeId) => boolean;
  readonly isHealthy: (node: NodeId) => boolean;
  /** True if the node durably serves the epoch `minAcceptedEpoch` of the change's ring, or a later one. */
  readonly isFencing: (node: NodeId) => boolean;
  /** From transfer.ts of this node. */
  readonly equalWith: (partition: number) => ReadonlySet<NodeId>;
  /** Resolves when the step is decided, or cannot be decided now. Never rejects. */
  readonly propose: (step: Step) => Promise<unknown>;
}

const LOOK_MS = 1_000;
/** For each live member before it, a member waits this many times `LOOK_MS` longer. */
const RANK_FACTOR = 15;
/** After a question for `blockers()`, the change counts as watched for this time. */
const WATCHED_MS = 10_000;
const ANSWER_TIMEOUT_MS = 2_000;

interface UnderWay {
  readonly ring: Ring;
  readonly digest: string;
  readonly moves: readonly PartitionMove[];
  /** By gaining node. */
  readonly movesOfNode: ReadonlyMap<NodeId, readonly PartitionMove[]>;
}

export class ChangeDriver {
  readonly #parts: ChangeDriverDeps;
  #change: UnderWay | undefined;
  #blockers: readonly Blocker[] = [];
  #lookedMs = -Infinity;
  /** When this node began to serve the ring of the change. */
  #sinceMs = 0;
  #watchedMs = -Infinity;
  #isTicking = false;
  #isLooking = false;

  constructor(parts: ChangeDriverDeps) {
    this.#parts = parts;
    parts.rpc.handle(REPORT, () => this.#ownReport());
  }

  /** Call it for each new ring, and once at the start. */
  ringChanged(): void {
    const ring = this.#parts.ring.current();
    const isChanging = ring !== undefined && ring.change !== null;
    this.#change = isChanging ? underWay(ring, this.#parts.ring.hash()) : undefined;
    this.#blockers = this.#change === undefined ? [] : this.#blockersOf(this.#change, new Map());
    this.#lookedMs = this.#parts.clock.monotonicMs();
    this.#sinceMs = this.#lookedMs;
    void this.#tick();
  }

  /** What the next step lacked when this node last looked. Before its first look: everything. */
  blockers(): readonly Blocker[] {
    this.#watchedMs = this.#parts.clock.monotonicMs();
    return this.#blockers;
  }

  /** The number of `blockers()`, for metrics. Reading it does not count as watching. */
  get blockerCount(): number {
    return this.#blockers.length;
  }

  #ownReport(): ReportMessage {
    const { self, ring, equalWith } = this.#parts;
    const moves = this.#change?.movesOfNode.get(self) ?? [];
    return reportAnswer({ digest: ring.hash(), ringStore: ring.ringStore(), moves, equalWith });
  }

  async #tick(): Promise<void> {
    if (this.#isTicking) return;
    const { timers, random } = this.#parts;
    this.#isTicking = true;
    while (this.#change !== undefined) {
      await sleep(LOOK_MS / 2 + random.below(LOOK_MS / 4), timers);
      if (this.#isDue()) void this.#look();
    }
    this.#isTicking = false;
  }

  #isDue(): boolean {
    const { clock } = this.#parts;
    const nowMs = clock.monotonicMs();
    if (this.#isLooking || this.#change === undefined) return false;
    const isWatched = nowMs - this.#watchedMs <= WATCHED_MS;
    const waitMs = isWatched ? LOOK_MS : LOOK_MS * (1 + RANK_FACTOR * this.#rank(this.#change.ring));
    return nowMs - this.#lookedMs >= waitMs;
  }

  /** Live voters come first, by id. */
  #rank(ring: Ring): number {
    const { self, isHealthy } = this.#parts;
    const voters = votersOf(ring).map(({ id }) => id);
    const live = voters.filter((id) => id !== self && isHealthy(id));
    return voters.includes(self) ? live.filter((id) => id < self).length : live.length;
  }

  async #look(): Promise<void> {
    const change = this.#change;
    if (change === undefined) return;
    this.#isLooking = true;
    this.#lookedMs = this.#parts.clock.monotonicMs();
    const reports = change.ring.change!.phase === "transfer" ? await this.#reports(change) : new Map();
    if (this.#change === change) {
      this.#blockers = this.#blockersOf(change, reports);
      this.#tell(change.ring, this.#blockers);
      const isVoter = votersOf(change.ring).some(({ id }) => id === this.#parts.self);
      const isDue = this.#blockers.length === 0 && canGoOn(change.ring, reports);
      if (isDue && isVoter) await this.#parts.propose(nextStep(change.ring));
    }
    this.#isLooking = false;
  }

  #tell(ring: Ring, blockers: readonly Blocker[]): void {
    const [first] = blockers;
    if (first === undefined) return;
    const { changeId, phase } = ring.change!;
    const { partition, node = "", has, needs } = first;
    const durationMs = this.#parts.clock.monotonicMs() - this.#sinceMs;
    const far = { changeId, phase, ...copiesMoved(ring, blockers), durationMs };
    this.#parts.observer.event({ kind: "ring_change_waiting", ...far, partition, peerId: node, has, needs });
  }

  /** Asks the nodes that gain copies, and those that decide after the flip. */
  async #reports({ ring, digest, movesOfNode }: UnderWay): Promise<Reports> {
    const { self, rpc, isReachable } = this.#parts;
    const asked = new Set([...movesOfNode.keys(), ...votersAfterFlip(ring).map(({ id }) => id)]);
    const reports = [...asked].map(async (node) => {
      const isSilent = node !== self && !isReachable(node);
      const answer = isSilent
        ? undefined
        : node === self
          ? this.#ownReport()
          : (await rpc.call(node, REPORT, undefined, { timeoutMs: ANSWER_TIMEOUT_MS })).response;
      return [node, parseReport(answer, digest, movesOfNode.get(node) ?? [])] as const;
    });
    return new Map(await Promise.all(reports));
  }

  #blockersOf({ ring, moves }: UnderWay, reports: Reports): readonly Blocker[] {
    const { settings, isFencing } = this.#parts;
    if (ring.change!.phase === "flipped") return endBlockers(moves, { r: settings.readQuorum, isFencing });
    return flipBlockers(moves, {
      w: settings.writeQuorum,
      comparedWith: ({ partition }, node) => reports.get(node)?.equal.get(partition) ?? [],
    });
  }
}

type Reports = ReadonlyMap<NodeId, Report | undefined>;

export interface Report {
  readonly ringStore: string;
  /** By partition that the node gains: the previous owners that it is equal with. */
  readonly equal: ReadonlyMap<number, readonly NodeId[]>;
}

function votersAfterFlip(ring: Ring): readonly RingMember[] {
  return votersOf({ ...ring, change: { ...ring.change!, phase: "flipped" } });
}

/**
 * From the flip on, the members after the change decide alone. A member with a new ring store does not vote
 * until it is admitted. If most of them were such members, nobody could admit them, and the change would
 * never end. So the flip waits for their admission.
 */
function canGoOn(ring: Ring, reports: Reports): boolean {
  if (ring.change!.phase === "flipped") return true;
  const voters = votersAfterFlip(ring);
  const able = voters.filter(({ id }) => isAdmitted(ring, id, reports.get(id)?.ringStore ?? ""));
  return 2 * able.length > voters.length;
}

function underWay(ring: Ring, digest: string): UnderWay {
  const moves = movesOf(ring);
  const movesOfNode = new Map<NodeId, PartitionMove[]>();
  for (const move of moves) {
    for (const node of move.gaining) {
      const own = movesOfNode.get(node);
      if (own === undefined) movesOfNode.set(node, [move]);
      else own.push(move);
    }
  }
  return { ring, digest, moves, movesOfNode };
}

function nextStep({ change }: Ring): Step {
  const { changeId, phase } = change!;
  return { kind: phase === "transfer" ? "flip" : "end", changeId };
}

/**
 * What a node says about its ring store, and about the copies that a change moves to it. `equal` has
 * two hex digits for each
 * partition that the node gains, in order. Bit i says that the node has become equal with the i-th owner
 * before the change. Both sides find that owner in the same ring document, which `ring` names by its digest.
 *
 * The node is asked, and does not report by itself. So an answer is about the disk that the node has now, and
 * about the process that answers.
 */
const reportSchema = Type.Object({
  ring: Type.String(),
  ringStore: Type.String(),
  equal: stringWhere(/^[0-9a-f]*$/, "hex digits"),
});
type ReportMessage = Infer<typeof reportSchema>;
export const REPORT = endpoint("transfer.report", empty, json(reportSchema), "control");

/** `before` has at most 7 owners. */
const DIGITS = 2;

export function reportAnswer({
  digest,
  ringStore,
  moves,
  equalWith,
}: {
  readonly digest: string;
  readonly ringStore: string | undefined;
  /** To the node that reports, in order of partitions. */
  readonly moves: readonly PartitionMove[];
  readonly equalWith: (partition: number) => ReadonlySet<NodeId>;
}): ReportMessage {
  const equal = moves.map(({ partition, before }) => {
    const sources = equalWith(partition);
    const bits = before.reduce((sum, owner, i) => sum | (sources.has(owner) ? 1 << i : 0), 0);
    return bits.toString(16).padStart(DIGITS, "0");
  });
  return { ring: digest, ringStore: ringStore ?? "", equal: equal.join("") };
}

/** Undefined unless the message describes these moves in this ring. */
export function parseReport(
  message: ReportMessage | undefined,
  digest: string,
  moves: readonly PartitionMove[],
): Report | undefined {
  if (message?.ring !== digest || message.equal.length !== moves.length * DIGITS) return undefined;
  const { equal, ringStore } = message;
  const sources = moves.map(({ partition, before }, index): [number, NodeId[]] => {
    const bits = Number.parseInt(equal.slice(index * DIGITS, (index + 1) * DIGITS), 16);
    return [partition, before.filter((_, i) => (bits & (1 << i)) !== 0)];
  });
  return { ringStore, equal: new Map(sources) };
}

/** What a node does with copies when the ring changes: gets them, reports its progress, gives them away. */
export type RingTransfersDeps = Omit<TransferDeps, "dropsSettled"> &
  MisplacedCopiesDeps &
  Omit<ChangeDriverDeps, "equalWith">;

export class RingTransfers {
  readonly #transfer: Transfer;
  readonly #misplaced: MisplacedCopies;
  readonly #driver: ChangeDriver;

  constructor(parts: RingTransfersDeps) {
    this.#misplaced = new MisplacedCopies(parts);
    this.#transfer = new Transfer({ ...parts, dropsSettled: () => this.#misplaced.settled() });
    this.#driver = new ChangeDriver({
      ...parts,
      equalWith: (partition) => this.#transfer.equalWith(partition),
    });
  }

  /** Call it for each new ring, and once at the start, when the ring is loaded. */
  ringChanged(): void {
    // This comes first: it forgets what was compared for another change, before any node is told of it.
    this.#transfer.ringChanged();
    this.#driver.ringChanged();
    this.#misplaced.ringChanged();
  }

  peerConnected(peer: NodeId): void {
    this.#transfer.peerConnected(peer);
    this.#misplaced.peerConnected(peer);
  }

  disconnected(peer: NodeId): void {
    this.#transfer.disconnected(peer);
  }

  /** What the next step of the change under way waits for (driver.ts). */
  blockers(): readonly Blocker[] {
    return this.#driver.blockers();
  }

  /** The number of `blockers()`, for metrics. Reading it does not count as watching. */
  get blockerCount(): number {
    return this.#driver.blockerCount;
  }

  misplaced(): MisplacedState {
    return this.#misplaced.state();
  }
}
