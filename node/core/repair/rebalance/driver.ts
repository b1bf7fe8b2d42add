import * as Type from "typebox/type";
import { type Infer, stringWhere } from "../../codec/schema.ts";
import type { NodeId } from "../../node-id.ts";
import type { Runtime } from "../../ports/runtime.ts";
import {
  barrierOf,
  barrierSize,
  type Blocker,
  countReplicasMoved,
  endBlockers,
  cutoverBlockers,
  computeMoves,
  type PartitionMove,
  type Step,
} from "../../reconfig/transitions.ts";
import type { RingView } from "../../ring/preference-list.ts";
import {
  departedOf,
  hasVotingMajority,
  isRetiring,
  type Ring,
  survivorsOf,
  votersOf,
} from "../../ring/ring.ts";
import { empty, endpoint, json } from "../../rpc/endpoint.ts";
import type { Rpc } from "../../rpc/rpc.ts";
import { sleep } from "../../scheduling.ts";
import type { NodeSettings } from "../../settings.ts";
import { MisplacedCleanup, type MisplacedCleanupDeps, type MisplacedState } from "./cleanup.ts";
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
  readonly ring: RingView & {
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
  readonly syncedWith: (partition: number) => ReadonlySet<NodeId>;
  /** See `MisplacedCleanup.hasOfferedAll`. */
  readonly hasOfferedAll: () => boolean;
  /** Resolves once the step is decided or cannot be decided for now. Never rejects. */
  readonly propose: (step: Step) => Promise<unknown>;
}

const POLL_INTERVAL_MS = 1_000;
/** A member's polling interval grows by this many `POLL_INTERVAL_MS` for each healthy member before it. */
const POLLS_PER_TURN = 15;
/** After a call to `blockers()`, the change counts as watched and is polled at full rate for this long. */
const WATCHED_MS = 10_000;
const RESPONSE_TIMEOUT_MS = 2_000;

interface ActiveChange {
  readonly ring: Ring;
  readonly digest: string;
  readonly moves: readonly PartitionMove[];
  /** By gaining node. */
  readonly movesOfNode: ReadonlyMap<NodeId, readonly PartitionMove[]>;
  /**
   * The nodes that must offer their misplaced rows to the new owners before the cutover. It is empty unless too few
   * owners of some partition survive, in which case other nodes may have the only copies of its rows, left over from an
   * earlier or a canceled change.
   */
  readonly mustOffer: readonly NodeId[];
}

export class ChangeDriver {
  readonly #deps: ChangeDriverDeps;
  #change: ActiveChange | undefined;
  #blockers: readonly Blocker[] = [];
  #awaitedOffers: readonly NodeId[] = [];
  #lastPollMs = -Infinity;
  /** When this node activated the current ring of the change. */
  #sinceMs = 0;
  #watchedMs = -Infinity;
  #isTicking = false;
  #isPolling = false;

  constructor(deps: ChangeDriverDeps) {
    this.#deps = deps;
    deps.rpc.handle(REPORT, () => this.#ownReport());
  }

  /** Call for each new ring, and once at startup. */
  ringChanged(): void {
    const ring = this.#deps.ring.current();
    const isChanging = ring !== undefined && ring.change !== null;
    const { writeQuorum } = this.#deps.settings;
    this.#change = isChanging ? toActiveChange(ring, this.#deps.ring.hash(), writeQuorum) : undefined;
    this.#awaitedOffers = this.#change?.mustOffer ?? [];
    this.#blockers = this.#change === undefined ? [] : this.#computeBlockers(this.#change, new Map());
    this.#lastPollMs = this.#deps.clock.monotonicMs();
    this.#sinceMs = this.#lastPollMs;
    void this.#tick();
  }

  /** What the next step was waiting for at the last poll. Before the first poll, that is everything. */
  blockers(): readonly Blocker[] {
    this.#watchedMs = this.#deps.clock.monotonicMs();
    return this.#blockers;
  }

  /** The nodes whose misplaced rows the cutover was waiting for at the last poll. */
  get awaitedOffers(): readonly NodeId[] {
    return this.#awaitedOffers;
  }

  /** The number of `blockers()`, for metrics. Reading it does not count as watching the change. */
  get blockerCount(): number {
    return this.#blockers.length;
  }

  #ownReport(): ReportMessage {
    const { self, ring, syncedWith } = this.#deps;
    const moves = this.#change?.movesOfNode.get(self) ?? [];
    const report = buildReport({ digest: ring.hash(), ringStore: ring.ringStore(), moves, syncedWith });
    return { ...report, ...(this.#deps.hasOfferedAll() && { hasOfferedAll: true }) };
  }

  async #tick(): Promise<void> {
    if (this.#isTicking) return;
    const { timers, random } = this.#deps;
    this.#isTicking = true;
    while (this.#change !== undefined) {
      await sleep(POLL_INTERVAL_MS / 2 + random.below(POLL_INTERVAL_MS / 4), timers);
      if (this.#isDue()) void this.#poll();
    }
    this.#isTicking = false;
  }

  #isDue(): boolean {
    const { clock } = this.#deps;
    const monotonicMs = clock.monotonicMs();
    if (this.#isPolling || this.#change === undefined) return false;
    const isWatched = monotonicMs - this.#watchedMs <= WATCHED_MS;
    const waitMs = isWatched
      ? POLL_INTERVAL_MS
      : POLL_INTERVAL_MS * (1 + POLLS_PER_TURN * this.#turn(this.#change.ring));
    return monotonicMs - this.#lastPollMs >= waitMs;
  }

  /** Healthy voters come first, by ID. */
  #turn(ring: Ring): number {
    const { self, isHealthy } = this.#deps;
    const voters = votersOf(ring).map(({ id }) => id);
    const live = voters.filter((id) => id !== self && isHealthy(id));
    return voters.includes(self) ? live.filter((id) => id < self).length : live.length;
  }

  async #poll(): Promise<void> {
    const change = this.#change;
    if (change === undefined) return;
    this.#isPolling = true;
    this.#lastPollMs = this.#deps.clock.monotonicMs();
    const reports = change.ring.change!.phase === "transfer" ? await this.#reports(change) : new Map();
    if (this.#change === change) {
      this.#blockers = this.#computeBlockers(change, reports);
      this.#awaitedOffers = change.mustOffer.filter((node) => reports.get(node)?.hasOfferedAll !== true);
      this.#reportProgress(change.ring, this.#blockers);
      const isVoter = votersOf(change.ring).some(({ id }) => id === this.#deps.self);
      const isDue =
        this.#blockers.length + this.#awaitedOffers.length === 0 && keepsMajority(change.ring, reports);
      if (isDue && isVoter && !this.#areClientsMoving(change.ring))
        await this.#deps.propose(nextStep(change.ring));
    }
    this.#isPolling = false;
  }

  /**
   * Whether the next step must wait for `leaveDelayMs`. A node rejects requests once it has left, so load balancers
   * need time to see that it is not ready.
   */
  #areClientsMoving(ring: Ring): boolean {
    const { clock, settings, isHealthy } = this.#deps;
    return (
      clock.monotonicMs() - this.#sinceMs < settings.leaveDelayMs &&
      ring.members.some(({ id }) => isRetiring(ring, id) && isHealthy(id))
    );
  }

  #reportProgress(ring: Ring, blockers: readonly Blocker[]): void {
    const [first] = blockers;
    if (first === undefined) return;
    const { changeId, phase } = ring.change!;
    const { partition, node = "", actual, required } = first;
    const durationMs = this.#deps.clock.monotonicMs() - this.#sinceMs;
    const progress = { changeId, phase, ...countReplicasMoved(ring, blockers), durationMs };
    this.#deps.observer.event({
      kind: "ring_change_waiting",
      ...progress,
      partition,
      peerId: node,
      actual,
      required,
    });
  }

  /** Queries the nodes that are gaining partitions, vote after the cutover, or must offer their rows. */
  async #reports({ ring, digest, movesOfNode, mustOffer }: ActiveChange): Promise<Reports> {
    const { self, rpc, isReachable } = this.#deps;
    const nodes = new Set([
      ...movesOfNode.keys(),
      ...votersOf(afterCutover(ring)).map(({ id }) => id),
      ...mustOffer,
    ]);
    const reports = [...nodes].map(async (node) => {
      const isUnreachable = node !== self && !isReachable(node);
      const response = isUnreachable
        ? undefined
        : node === self
          ? this.#ownReport()
          : (
              await rpc.call(node, REPORT, undefined, {
                timeoutMs: RESPONSE_TIMEOUT_MS * this.#deps.timeoutScale,
              })
            ).response;
      return [node, parseReport(response, digest, movesOfNode.get(node) ?? [])] as const;
    });
    return new Map(await Promise.all(reports));
  }

  #computeBlockers({ ring, moves }: ActiveChange, reports: Reports): readonly Blocker[] {
    const { settings, isFencing } = this.#deps;
    if (ring.change!.phase === "cutover") return endBlockers(moves, { r: settings.readQuorum, isFencing });
    return cutoverBlockers(moves, {
      w: settings.writeQuorum,
      syncedWith: ({ partition }, node) => reports.get(node)?.synced.get(partition) ?? [],
    });
  }
}

type Reports = ReadonlyMap<NodeId, Report | undefined>;

export interface Report {
  readonly ringStore: string;
  readonly hasOfferedAll?: true;
  /** For each partition that the node is gaining, the previous owners that it has synced with. */
  readonly synced: ReadonlyMap<number, readonly NodeId[]>;
}

function afterCutover(ring: Ring): Ring {
  return { ...ring, change: { ...ring.change!, phase: "cutover" } };
}

/**
 * After the cutover, only the new members vote, and a member with a new ring store cannot vote until it is
 * admitted. If a majority of them were in that state, only a new generation could admit them.
 * The cutover therefore waits for their admission.
 */
function keepsMajority(ring: Ring, reports: Reports): boolean {
  if (ring.change!.phase === "cutover") return true;
  const reported = [...reports].flatMap(([id, report]) =>
    report ? { id, ringStore: report.ringStore } : [],
  );
  return hasVotingMajority(afterCutover(ring), reported);
}

function toActiveChange(ring: Ring, digest: string, w: number): ActiveChange {
  const moves = computeMoves(ring);
  const movesOfNode = new Map<NodeId, PartitionMove[]>();
  for (const move of moves) {
    for (const node of move.gaining) {
      const own = movesOfNode.get(node);
      if (own === undefined) movesOfNode.set(node, [move]);
      else own.push(move);
    }
  }
  const lacksSources = (move: PartitionMove): boolean =>
    barrierOf(move, w) < barrierSize({ owners: move.before.length, quorum: w });
  const mustOffer =
    ring.change!.phase === "transfer" && moves.some(lacksSources)
      ? [...survivorsOf(ring).map(({ id }) => id), ...departedOf(ring)]
      : [];
  return { ring, digest, moves, movesOfNode, mustOffer };
}

function nextStep({ change }: Ring): Step {
  const { changeId, phase } = change!;
  return { kind: phase === "transfer" ? "cutover" : "end", changeId };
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
  synced: stringWhere(/^[0-9a-f]*$/, "hex digits"),
  hasOfferedAll: Type.Optional(Type.Literal(true)),
});
type ReportMessage = Infer<typeof reportSchema>;
export const REPORT = endpoint("transfer.report", empty, json(reportSchema), "control");

/** Enough for one bit for each of at most 7 previous owners. */
const DIGITS = 2;

export function buildReport({
  digest,
  ringStore,
  moves,
  syncedWith,
}: {
  readonly digest: string;
  readonly ringStore: string | undefined;
  /** The moves to the reporting node, in partition order. */
  readonly moves: readonly PartitionMove[];
  readonly syncedWith: (partition: number) => ReadonlySet<NodeId>;
}): ReportMessage {
  const synced = moves.map(({ partition, before }) => {
    const sources = syncedWith(partition);
    const bits = before.reduce((sum, owner, i) => sum | (sources.has(owner) ? 1 << i : 0), 0);
    return bits.toString(16).padStart(DIGITS, "0");
  });
  return { ring: digest, ringStore: ringStore ?? "", synced: synced.join("") };
}

/** Returns undefined unless the message describes these moves in this ring. */
export function parseReport(
  message: ReportMessage | undefined,
  digest: string,
  moves: readonly PartitionMove[],
): Report | undefined {
  if (message?.ring !== digest || message.synced.length !== moves.length * DIGITS) return undefined;
  const { synced, ringStore, hasOfferedAll } = message;
  const sources = moves.map(({ partition, before }, index): [number, NodeId[]] => {
    const bits = Number.parseInt(synced.slice(index * DIGITS, (index + 1) * DIGITS), 16);
    return [partition, before.filter((_, i) => (bits & (1 << i)) !== 0)];
  });
  return { ringStore, synced: new Map(sources), ...(hasOfferedAll && { hasOfferedAll }) };
}

/** The dependencies of `RingTransfers`, which receives data, reports progress and hands off old data. */
export type RingTransfersDeps = Omit<TransferDeps, "dropsSettled"> &
  MisplacedCleanupDeps &
  Omit<ChangeDriverDeps, "syncedWith" | "hasOfferedAll">;

export class RingTransfers {
  readonly #transfer: Transfer;
  readonly #misplaced: MisplacedCleanup;
  readonly #driver: ChangeDriver;

  constructor(deps: RingTransfersDeps) {
    this.#misplaced = new MisplacedCleanup(deps);
    this.#transfer = new Transfer({ ...deps, dropsSettled: () => this.#misplaced.settled() });
    this.#driver = new ChangeDriver({
      ...deps,
      syncedWith: (partition) => this.#transfer.syncedWith(partition),
      hasOfferedAll: () => this.#misplaced.hasOfferedAll(),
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

  /** The nodes whose misplaced rows the cutover is waiting for. */
  get awaitedOffers(): readonly NodeId[] {
    return this.#driver.awaitedOffers;
  }

  misplaced(): MisplacedState {
    return this.#misplaced.state();
  }
}
