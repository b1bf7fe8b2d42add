import { Check } from "typebox/schema";
import * as Type from "typebox/type";
import { integer } from "../../codec/schema.ts";
import type { NodeId } from "../../node-id.ts";
import {
  type DatabaseName,
  hasPassedMore,
  type IdentityStore,
  maxGcEpoch,
  type GcEpoch,
  type VolumePart,
} from "../../ports/database.ts";
import type { Runtime } from "../../ports/runtime.ts";
import type { RoutingRing } from "../../ring/preference-list.ts";
import { departedOf, isForgotten, membershipStateOf, survivorsOf } from "../../ring/ring.ts";
import { endpoint, json } from "../../rpc/endpoint.ts";
import type { Rpc } from "../../rpc/rpc.ts";
import { sleep } from "../../scheduling.ts";

/**
 * Detects stale data: databases that were restored from a backup older than the last tombstone GC round.
 * Their rows may have been deleted since, with no tombstone left to show it.
 *
 * Every database records two GC epochs, `reached` and `passed` (ports/database.ts). All members have reached
 * a round before any of them has passed it, and nothing is purged until all have passed it
 * (repair/tombstone-gc.ts). If this node has not reached a round that a peer has passed, then either its data
 * is stale or the peer's epoch is wrong. What happens depends on the evidence:
 *
 * 1. A claim by one peer is a *conflict*. The two nodes exchange no rows, and both keep serving.
 * 2. A claim by two witnesses (`Role`), or one that this node's own disk corroborates, makes this node
 *    *stale*, and it stops serving. A node that is ahead of a majority of the members is *outvoted*: it also
 *    stops serving, but keeps its data.
 * 3. A stale data.db is quarantined only after enough of the replicas that will refill it have confirmed that
 *    they reached the round. So is a stale hints.db, unless two witnesses have passed the round.
 *
 * Invariants: no row is sent to or accepted from a peer until its epochs have been received and this node is
 * not behind them. A witness never adopts `passed` from a single peer, so one wrong epoch cannot become two.
 */

export interface StaleDataDetectorDeps extends Runtime {
  readonly store: Pick<IdentityStore, "opened" | "rows" | "advanceGcEpoch">;
  readonly ring: RoutingRing;
  readonly rpc: Rpc;
  readonly writeQuorum: number;
  readonly recovery: {
    readonly isRecovering: boolean;
    /** Whether this node's own files show that it lost data, regardless of what its peers claim. */
    readonly hasLocalEvidence: boolean;
    /** Whether this node has all the data of the partitions that it owns in its current ring. */
    readonly hasOwnedData: boolean;
  };
  /** Shuts this node down gracefully, so that it restarts without these files. */
  readonly quarantineData: (volumeParts: readonly VolumePart[]) => void;
}

/**
 * How much weight a node's GC epochs carry. A witness is a serving member that has lost no data and whose
 * epochs are confirmed. Other serving nodes are unverified, because they may have copied their epochs from a
 * single peer.
 */
type Role = (typeof ROLES)[number];
const ROLES = ["witness", "unverified", "outvoted", "stale"] as const;

/** What a node reports about itself to one peer. */
export interface GcEpochReport {
  /** The sender's GC epoch. The report is sent as JSON, so this name is part of the protocol. */
  readonly clock: GcEpoch;
  readonly role: Role;
  /** Whether the sender has not reached a round that the receiver has passed. */
  readonly isBehind: boolean;
}

const gcEpochReportSchema = Type.Object({
  clock: Type.Object({ reached: integer(0), passed: integer(0) }),
  role: Type.Enum([...ROLES]),
  isBehind: Type.Boolean(),
});

/** Returns undefined if the value is malformed or its epochs are impossible. */
export function parseGcEpochReport(value: unknown): GcEpochReport | undefined {
  if (!Check(gcEpochReportSchema, value)) return undefined;
  const {
    clock: { reached, passed },
    role,
    isBehind,
  } = value;
  return passed <= reached ? { clock: { reached, passed }, role, isBehind } : undefined;
}

/**
 * Asks whether the peer can refill a node that missed GC round `round`. `ring` is the caller's ring digest.
 */
const CONFIRM_REFILL = endpoint(
  "recovery.confirm_refill",
  json(Type.Object({ round: integer(0), ring: Type.String() })),
  json(Type.Object({ isConfirmed: Type.Boolean() })),
  "control",
);
const CONFIRM_TIMEOUT_MS = 1_000;
const CONFIRM_RETRY_MS = 500;
const DATABASES: readonly DatabaseName[] = ["data", "hints"];

export class StaleDataDetector {
  /** Set while data.db waits for its salvage. Until it restarts, this node cannot refill another node. */
  isDataCorrupt = false;
  readonly #deps: StaleDataDetectorDeps;
  /** The last report from each peer, including peers that have since disconnected. */
  readonly #reports = new Map<NodeId, GcEpochReport>();
  readonly #openGates = new Set<NodeId>();
  /** The epochs that are on stable storage. */
  #gcEpochs: Readonly<Record<DatabaseName, GcEpoch>>;
  /** The epochs that both databases should have. Stale databases do not advance to them. */
  #accepted: GcEpoch;
  #staleDatabases: readonly DatabaseName[] = [];
  /** The round that the stale databases have missed. */
  #missedRound = 0;
  #isQuarantining = false;
  #isOutvoted = false;
  #waitingFor: readonly NodeId[] = [];
  #onGateOpened: (peer: NodeId) => void = () => undefined;

  constructor(deps: StaleDataDetectorDeps) {
    this.#deps = deps;
    this.#gcEpochs = deps.store.opened().gcEpoch;
    this.#accepted = maxGcEpoch(this.#gcEpochs.data, this.#gcEpochs.hints);
    deps.rpc.handle(CONFIRM_REFILL, ({ round, ring }) => ({ isConfirmed: this.#canRefill(round, ring) }));
  }

  /** The GC epochs that this node reports to its peers. */
  get gcEpoch(): GcEpoch {
    const { reached, passed } = this.#gcEpochs.data;
    return { reached, passed };
  }

  get isStale(): boolean {
    return this.#staleDatabases.length > 0;
  }

  /** Whether this node must reject client requests because it is stale or outvoted. */
  get isStaleOrOutvoted(): boolean {
    return this.isStale || this.#isOutvoted;
  }

  /** Replicas that have yet to confirm the quarantine. Empty if only an administrator can decide. */
  get waitingFor(): readonly NodeId[] {
    return this.isStale ? this.#waitingFor : [];
  }

  /** Members that have passed a round that this node has not reached. */
  get peersAhead(): readonly NodeId[] {
    return this.#membersWhere(({ clock }) => this.#isBehind(clock));
  }

  /** Witnesses that have not reached a round that this node has passed. */
  get peersBehind(): readonly NodeId[] {
    return this.#membersWhere(({ role, isBehind }) => role === "witness" && isBehind);
  }

  /** The stale-data gate: whether rows may be sent to and accepted from this peer. */
  mayExchange(peer: NodeId): boolean {
    return !this.isStale && this.#openGates.has(peer);
  }

  /** Calls `listener` with each peer for which `mayExchange` becomes true. */
  onGateOpened(listener: (peer: NodeId) => void): void {
    this.#onGateOpened = listener;
  }

  reportTo(peer: NodeId): GcEpochReport {
    const peerGcEpoch = this.#reports.get(peer)?.clock;
    return {
      clock: this.gcEpoch,
      role: this.#role(),
      isBehind: peerGcEpoch !== undefined && this.#isBehind(peerGcEpoch),
    };
  }

  /** Records a peer's report. Undefined stands for an invalid report, which closes the gate for that peer. */
  recordReport(peer: NodeId, report: GcEpochReport | undefined): void {
    if (report === undefined) {
      this.#reports.delete(peer);
      this.#openGates.delete(peer);
      return;
    }
    const wasBehind = this.reportTo(peer).isBehind;
    this.#reports.set(peer, report);
    // Nearly all reports agree with this node, and must not cost a pass over all peers.
    if (!this.isStaleOrOutvoted && !report.isBehind && this.#hasStored(report.clock))
      return this.#updateGate(peer);
    this.evaluate();
    const { passed } = report.clock;
    if (!wasBehind && this.#isBehind(report.clock) && this.#databasesBehind(passed).length > 0)
      this.#deps.observer.event({
        kind: "gc_clock_conflict",
        peerId: peer,
        localGcEpoch: this.gcEpoch.reached,
        peerGcEpoch: passed,
      });
  }

  /** Applies the rules to the current reports. Call once the ring is loaded and whenever it changes. */
  evaluate(): void {
    this.#acceptCorroborated();
    // A single claim that makes rows stale is not adopted permanently, because a witness may still contradict
    // it.
    const claim = this.#trustedSingleClaim();
    if (claim > this.#accepted.passed && this.#databasesBehind(claim).length === 0)
      this.#acceptPassed(claim, { isUnconfirmed: true });
    const { hasLocalEvidence } = this.#deps.recovery;
    this.#updateStaleness(Math.max(this.#accepted.passed, hasLocalEvidence ? claim : 0));
    const members = survivorsOf(this.#deps.ring.current()).length;
    this.#isOutvoted = this.peersBehind.length > Math.max(1, members / 2);
    this.#updateGates();
    if (!this.isStale && !this.#hasStored(this.#accepted))
      void this.#persistGcEpochs(this.#accepted).then(() => this.#updateGates());
  }

  /**
   * Advances the GC epochs of both databases for a GC round, and returns the round reached before. Returns
   * undefined if the write failed, this node is stale, or it is asked to pass a round that it has not
   * reached.
   */
  async advanceGcEpoch(gcEpoch: GcEpoch): Promise<number | undefined> {
    const { reached } = this.#accepted;
    if (this.isStale || gcEpoch.passed > reached) return undefined;
    return (await this.#persistGcEpochs(gcEpoch)) ? reached : undefined;
  }

  /**
   * Accepts this node's data on an administrator's request, regardless of what was deleted since, by
   * advancing its epoch until no peer is ahead. Idempotent. Returns false if the write failed.
   */
  async acceptStaleData(): Promise<boolean> {
    const claims = [...this.#reports.values()].map(({ clock }) => clock.passed);
    const reached = Math.max(this.#accepted.passed, ...claims);
    const databases = DATABASES.filter((name) => this.#gcEpochs[name].reached < reached);
    if (databases.length === 0) return true;
    if (!(await this.#persistGcEpochs({ reached, passed: 0 }))) return false;
    this.#deps.observer.event({ kind: "stale_data_accepted", databases });
    this.evaluate();
    return true;
  }

  #canRefill(round: number, ringDigest: string): boolean {
    const { ring, recovery } = this.#deps;
    return (
      this.gcEpoch.reached >= round &&
      !this.isStaleOrOutvoted &&
      recovery.hasOwnedData &&
      !this.isDataCorrupt &&
      ringDigest === ring.hash()
    );
  }

  #role(): Role {
    if (this.isStale) return "stale";
    if (this.#isOutvoted) return "outvoted";
    if (this.#accepted.isUnconfirmed === true) return "unverified";
    const { recovery } = this.#deps;
    const membershipState = this.#membershipState();
    return (membershipState === "active" || membershipState === "leaving") && !recovery.isRecovering
      ? "witness"
      : "unverified";
  }

  #membershipState(): ReturnType<typeof membershipStateOf> {
    const ring = this.#deps.ring.current();
    return ring === undefined ? "left" : membershipStateOf(ring, this.#deps.self);
  }

  /** Includes departed nodes, which take part in GC rounds like members. */
  #membersWhere(matches: (report: GcEpochReport) => boolean): NodeId[] {
    const ring = this.#deps.ring.current();
    return [...survivorsOf(ring).map(({ id }) => id), ...departedOf(ring)].flatMap((id) => {
      const report = this.#reports.get(id);
      return report !== undefined && matches(report) ? [id] : [];
    });
  }

  #witnessGcEpochs(): GcEpoch[] {
    return [...this.#reports.values()].filter(({ role }) => role === "witness").map(({ clock }) => clock);
  }

  /**
   * Adopts the epochs of the witnesses: the latest round that two of them have passed, and the rounds that they have
   * reached. This is needed because rounds do not advance non-members, and a member may have missed an update.
   */
  #acceptCorroborated(): void {
    const gcEpochs = this.#witnessGcEpochs().filter((gcEpoch) => isLater(gcEpoch, this.#accepted));
    const [, second = 0] = gcEpochs.map(({ passed }) => passed).sort((a, b) => b - a);
    if (second >= this.#accepted.passed) this.#acceptPassed(second);
    // If this node has reached every round that a witness has passed, it has missed no purge that the witness knows of,
    // and can adopt the witness's `reached`.
    for (const gcEpoch of gcEpochs)
      if (!this.#isBehind(gcEpoch))
        this.#accepted = maxGcEpoch(this.#accepted, { reached: gcEpoch.reached, passed: 0 });
  }

  /**
   * The latest round that one peer has passed and no witness has missed, or 0. Only a node that is joining or
   * knows of its own loss relies on it, because it must accept rows even if it can reach only one peer.
   */
  #trustedSingleClaim(): number {
    if (!this.#deps.recovery.hasLocalEvidence && this.#membershipState() !== "joining") return 0;
    const reachedByAll = Math.min(...this.#witnessGcEpochs().map(({ reached }) => reached));
    const claims = [...this.#reports.values()].filter(({ role }) => isServing(role));
    return Math.max(0, ...claims.map(({ clock }) => clock.passed).filter((round) => round <= reachedByAll));
  }

  #acceptPassed(round: number, evidence: Pick<GcEpoch, "isUnconfirmed"> = {}): void {
    const hadReached = this.#accepted.reached >= round;
    this.#accepted = maxGcEpoch(this.#accepted, { reached: round, passed: round, ...evidence });
    if (hadReached) return;
    // These peers do not know yet that they are now behind this node. Their next report will reflect it.
    for (const [peer, report] of this.#reports)
      if (report.clock.reached < round) {
        this.#reports.delete(peer);
        this.#openGates.delete(peer);
      }
  }

  #isBehind({ passed }: GcEpoch): boolean {
    return passed > this.#accepted.reached;
  }

  /** A database without rows cannot be stale. */
  #databasesBehind(round: number): DatabaseName[] {
    const rows = this.#deps.store.rows();
    return DATABASES.filter((name) => rows[name] > 0 && this.#gcEpochs[name].reached < round);
  }

  #hasStored(gcEpoch: GcEpoch): boolean {
    return DATABASES.every((name) => !isLater(gcEpoch, this.#gcEpochs[name]));
  }

  #updateGates(): void {
    for (const peer of this.#reports.keys()) this.#updateGate(peer);
  }

  #updateGate(peer: NodeId): void {
    const { clock, role, isBehind } = this.#reports.get(peer)!;
    const isAhead = DATABASES.some((name) => this.#gcEpochs[name].reached < clock.passed);
    if (this.isStale || role === "stale" || isBehind || isAhead) this.#openGates.delete(peer);
    else if (!this.#openGates.has(peer)) {
      this.#openGates.add(peer);
      this.#onGateOpened(peer);
    }
  }

  /** Resolves to true once the epochs are on stable storage. */
  async #persistGcEpochs(gcEpoch: GcEpoch): Promise<boolean> {
    const stored = await this.#deps.store.advanceGcEpoch(gcEpoch);
    if (stored.kind === "failed") return false;
    const { data, hints } = this.#gcEpochs;
    this.#gcEpochs = { data: maxGcEpoch(data, gcEpoch), hints: maxGcEpoch(hints, gcEpoch) };
    this.#accepted = maxGcEpoch(this.#accepted, gcEpoch);
    return true;
  }

  #updateStaleness(passed: number): void {
    const wasStale = this.isStale;
    this.#staleDatabases = this.#databasesBehind(passed);
    this.#missedRound = passed;
    if (wasStale || !this.isStale) return;
    const reached = Math.min(...this.#staleDatabases.map((name) => this.#gcEpochs[name].reached));
    this.#deps.observer.event({
      kind: "stale_data_detected",
      databases: this.#staleDatabases,
      localGcEpoch: reached,
      peerGcEpoch: passed,
    });
    if (!this.#isQuarantining) void this.#quarantine();
  }

  async #quarantine(): Promise<void> {
    const { timers, quarantineData: quarantine } = this.#deps;
    this.#isQuarantining = true;
    while (this.#needsConfirmation() && !(await this.#isRefillConfirmed()))
      await sleep(CONFIRM_RETRY_MS, timers);
    this.#isQuarantining = false;
    // If both databases have missed the round, the entire volume was restored, so the ring store has lost its Paxos
    // promises too. Otherwise the node must keep its vote, which may be needed for a majority.
    const isVolumeRestored = DATABASES.every((name) => this.#gcEpochs[name].reached < this.#missedRound);
    const ring = isVolumeRestored && this.#staleDatabases.includes("data") ? (["ring"] as const) : [];
    if (this.isStale) quarantine([...this.#staleDatabases, ...ring]);
  }

  /**
   * Whether the quarantine must wait for other replicas to confirm. That always holds for data.db. It holds for
   * hints.db only if a single peer claims the missed round, because a hint may be a copy of an acknowledged write.
   */
  #needsConfirmation(): boolean {
    const isSingleClaim = this.#missedRound > this.#accepted.passed;
    return this.#staleDatabases.includes("data") || (this.isStale && isSingleClaim);
  }

  async #isRefillConfirmed(): Promise<boolean> {
    const { isConfirmed, waitingFor } = await confirmRefill(this.#deps, this.#missedRound);
    this.#waitingFor = waitingFor;
    return isConfirmed;
  }
}

interface RefillConfirmation {
  readonly isConfirmed: boolean;
  /** The replicas that have yet to confirm. Empty if none can, so that only an administrator can decide. */
  readonly waitingFor: readonly NodeId[];
}

/**
 * Asks the other replicas whether they can refill this node's data.db, which requires that they have reached
 * GC round `round`. Never confirmed for a node without a ring, or for the only surviving replica of a partition.
 */
async function confirmRefill(
  { self, ring, rpc, writeQuorum, timeoutScale }: StaleDataDetectorDeps,
  round: number,
): Promise<RefillConfirmation> {
  const partitions = [...Array(ring.current()?.parameters.partitions ?? 0).keys()];
  const replicaSets = partitions
    .map((partition) => ring.preferenceList(partition).owners)
    .filter((owners) => owners.includes(self))
    .map((owners) => ({
      replicas: owners.length,
      others: owners.filter((owner) => owner !== self && !isForgotten(ring.current(), owner)),
    }));
  if (partitions.length === 0 || replicaSets.some(({ others }) => others.length === 0))
    return { isConfirmed: false, waitingFor: [] };
  const request = { round, ring: ring.hash() };
  const confirmed = new Set<NodeId>();
  const requestConfirmation = async (peer: NodeId): Promise<void> => {
    const { response } = await rpc.call(peer, CONFIRM_REFILL, request, {
      timeoutMs: CONFIRM_TIMEOUT_MS * timeoutScale,
    });
    if (response?.isConfirmed === true) confirmed.add(peer);
  };
  await Promise.all([...new Set(replicaSets.flatMap(({ others }) => others))].map(requestConfirmation));
  const missing = replicaSets.flatMap(({ replicas, others }) => {
    const unconfirmed = others.filter((owner) => !confirmed.has(owner));
    // Any N − W + 1 other replicas include a copy of every write that W replicas acknowledged.
    const needed = Math.min(others.length, Math.max(1, replicas + 1 - writeQuorum));
    return others.length - unconfirmed.length < needed ? unconfirmed : [];
  });
  return {
    isConfirmed: missing.length === 0 && ring.hash() === request.ring,
    waitingFor: [...new Set(missing)].sort(),
  };
}

function isServing(role: Role): boolean {
  return role === "witness" || role === "unverified";
}

function isLater(one: GcEpoch, other: GcEpoch): boolean {
  return one.reached > other.reached || hasPassedMore(one, other);
}
