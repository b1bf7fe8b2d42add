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
 * Drives a ring change to completion (decision 15). It polls the gaining nodes for their progress, and
 * proposes the cutover, and later the end, once nothing is missing. Every member runs a driver: the first
 * healthy member by ID polls every second, and each further one less often. No single node is essential, few
 * messages are sent, and duplicate proposals are harmless.
 *
 * Joining nodes and nodes that have left also poll, so that they can report progress, but they never propose.
 */


export interface ChangeDriverDeps extends Runtime {
  readonly ring: RingState & {
    /** The ID of this node's ring store. */
    ringStore(): string | undefined;
  };
  readonly settings: NodeSettings;
  readonly rpc: Rpc;
  readonly isReachable: (peer: NodeId) => boolean;
  readonly isHealthy: (node: NodeId) => boolean;
  /** Whether the node has persisted and activated the ring's `minAcceptedEpoch` or a later epoch. */
  readonly isFencing: (node: NodeId) => boolean;
  /** The sources that this node has synced a partition with (transfer.ts). */
  readonly equalWith: (partition: number) => ReadonlySet<NodeId>;
  /** Resolves once the step is decided or cannot be decided for now. Never rejects. */
  readonly propose: (step: Step) => Promise<unknown>;
}

const LOOK_MS = 1_000;
/** A member's polling interval grows by this many `POLL_INTERVAL_MS` for each healthy member before it. */
const RANK_FACTOR = 15;
/** After a call to `blockers()`, the change counts as watched and is polled at full rate for this long. */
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
  /** When this node activated the current ring of the change. */
  #sinceMs = 0;
  #watchedMs = -Infinity;
  #isTicking = false;
  #isLooking = false;

  constructor(parts: ChangeDriverDeps) {
    this.#parts = parts;
    parts.rpc.handle(REPORT, () => this.#ownReport());
  }

  /** Call for each new ring, and once at startup. */
  ringChanged(): void {
    const ring = this.#parts.ring.current();
    const isChanging = ring !== undefined && ring.change !== null;
    this.#change = isChanging ? underWay(ring, this.#parts.ring.hash()) : undefined;
    this.#blockers = this.#change === undefined ? [] : this.#blockersOf(this.#change, new Map());
    this.#lookedMs = this.#parts.clock.monotonicMs();
    this.#sinceMs = this.#lookedMs;
    void this.#tick();
  }

  /** What the next step was waiting for at the last poll. Before the first poll, that is everything. */
  blockers(): readonly Blocker[] {
    this.#watchedMs = this.#parts.clock.monotonicMs();
    return this.#blockers;
  }

  /** The number of `blockers()`, for metrics. Reading it does not count as watching the change. */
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

  /** Healthy voters rank first, by ID. */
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

  /** Queries the nodes that are gaining partitions, and those that vote after the cutover. */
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
  /** For each partition that the node is gaining, the previous owners that it has synced with. */
  readonly equal: ReadonlyMap<number, readonly NodeId[]>;
}

function votersAfterFlip(ring: Ring): readonly RingMember[] {
  return votersOf({ ...ring, change: { ...ring.change!, phase: "flipped" } });
}

/**
 * After the cutover, only the new members vote, and a member with a new ring store cannot vote until it is
 * admitted. If a majority of them were in that state, nobody could admit them and the change would never end.
 * The cutover therefore waits for their admission.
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
 * A node's report of its ring store and its transfer progress. `synced` has two hex digits for each partition
 * that the node is gaining, in order. Bit i is set if the node has synced with the i-th previous owner. Both
 * sides look that owner up in the same ring document, whose digest is `ring`.
 *
 * Reports are polled rather than pushed, so a report always describes the node's current disk and process.
 */
const reportSchema = Type.Object({
  ring: Type.String(),
  ringStore: Type.String(),
  equal: stringWhere(/^[0-9a-f]*$/, "hex digits"),
});
type ReportMessage = Infer<typeof reportSchema>;
export const REPORT = endpoint("transfer.report", empty, json(reportSchema), "control");

/** Enough for one bit for each of at most 7 previous owners. */
const DIGITS = 2;

export function reportAnswer({
  digest,
  ringStore,
  moves,
  equalWith,
}: {
  readonly digest: string;
  readonly ringStore: string | undefined;
  /** The moves to the reporting node, in partition order. */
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

/** Returns undefined unless the message describes these moves in this ring. */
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

/** The dependencies of `RingTransfers`, which receives data, reports progress and hands off old data. */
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

  /** Call for each new ring, and once at startup after the ring is loaded. */
  ringChanged(): void {
    // This must come first, to discard the sync state of an earlier change before any node can query it.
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

  /** What the next step of the current change is waiting for. */
  blockers(): readonly Blocker[] {
    return this.#driver.blockers();
  }

  /** The number of `blockers()`, for metrics. Reading it does not count as watching the change. */
  get blockerCount(): number {
    return this.#driver.blockerCount;
  }

  misplaced(): MisplacedState {
    return this.#misplaced.state();
  }
}
