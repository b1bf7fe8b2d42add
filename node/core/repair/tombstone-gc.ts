import { decode, encode } from "../codec/codec.ts";
import type { NodeId } from "../node-id.ts";
import type { GcEpoch } from "../ports/database.ts";
import type { GcRoundResult } from "../ports/events.ts";
import type { TombstoneGcStore } from "../ports/node-store.ts";
import { LEAF_COUNT } from "../ports/replica-store.ts";
import type { Runtime } from "../ports/runtime.ts";
import { type RingView, survivingOwnersOf } from "../ring/preference-list.ts";
import { partitionOf, type Ring, survivorsOf } from "../ring/ring.ts";
import type { Rpc } from "../rpc/rpc.ts";
import { sleep, type Throttle, withTimeout } from "../scheduling.ts";
import type { NodeSettings } from "../settings.ts";
import { leafLowerBound } from "../storage/merkle/leaves.ts";
import { WRITE_TIMEOUT_MS } from "../storage/timeouts.ts";
import { MAX_TRACKED_ROWS, tagOf } from "../storage/writer/row-tracker.ts";
import { type GcCandidateRow, gcCandidateRowCodec, type TrackingMark } from "../version/gc.ts";
import {
  type GcRequest,
  type GcResponse,
  gcRowsCodec,
  MAX_GC_BATCH_ROWS,
  TOMBSTONE_GC,
  tombstoneGcGraceMs,
} from "./gc-protocol.ts";

/**
 * Tombstone garbage collection. Purges tombstones that expiry alone never removes, and prunes idle vector
 * clock entries. See gc-protocol.ts for the steps of a round and the safety argument.
 *
 * Once per interval, each node scans the partitions for which it is the first owner. Most of a round's duration is the
 * grace period, so the size of a round determines the rate of collection. A round takes as many rows as memory
 * allows, one group per request, and the next round follows at once. No round starts while a member is down.
 *
 * Collecting a key costs about as much as deleting it, so a throttled scan can fall behind the deletes. A scan
 * is therefore throttled only for its first ten minutes.
 *
 * A round persists nothing but its GC epoch. If it is aborted or its process dies, a later scan starts over,
 * and also collects the rows that only some owners have purged.
 */

export interface TombstoneGcDeps extends Runtime {
  readonly store: TombstoneGcStore;
  /** Purges rows from the store and from any cache in front of it. */
  readonly purge: TombstoneGcStore["purge"];
  readonly ring: RingView;
  readonly throttle: Pick<Throttle, "afterStep">;
  /** The cluster time up to which values count as expired for good (expiry.ts). */
  readonly expiredBeforeMs: () => number;
  readonly rpc: Rpc;
  readonly isReachable: (peer: NodeId) => boolean;
  /** See `PeerLatencies.distanceMs`. */
  readonly distanceMs: (peer: NodeId) => number;
  /** Nodes that have left the ring but may still hand off data or hints to members. */
  readonly departed: () => readonly NodeId[];
  /**
   * Advances the GC epochs of the databases. Resolves to the round that they had reached before, or to
   * undefined if the update was rejected or could not be written.
   */
  readonly advanceGcEpoch: (gcEpoch: GcEpoch) => Promise<number | undefined>;
  readonly isRecovering: () => boolean;
  /** The total of this process's stalls, including one that has only just ended. */
  readonly stalledMs: () => number;
  /** See `FailureDetector.downMs`. */
  readonly downMs: (peer: NodeId) => number;
  readonly settings: NodeSettings;
}

/** The result of the last round that this node initiated. */
export interface LastRound {
  readonly ageMs: number;
  readonly status: GcRoundResult;
  /** The node that kept the round from completing, if a single node did. */
  readonly node: NodeId | undefined;
  /** The number of rows that were checked, and the number that their owners were told to purge. */
  readonly candidates: number;
  readonly collected: number;
}

type RoundResult = Omit<LastRound, "ageMs">;

const THROTTLED_FOR_MS = 600_000;

export class TombstoneGc {
  readonly #deps: TombstoneGcDeps;
  readonly #server: GcServer;
  #last: (RoundResult & { readonly endedMs: number }) | undefined;
  #blockedSinceMs: number | undefined;

  constructor(deps: TombstoneGcDeps) {
    this.#deps = deps;
    this.#server = new GcServer(deps);
    deps.rpc.handle(TOMBSTONE_GC, (request, from) => this.#server.handle(request, from));
  }

  /** Runs until the process exits. */
  start(): void {
    if (this.#deps.settings.tombstoneGcIntervalMs > 0) void this.#run();
  }

  lastRound(): LastRound | undefined {
    if (this.#last === undefined) return undefined;
    const { endedMs, ...result } = this.#last;
    return { ...result, ageMs: this.#monotonicMs() - endedMs };
  }

  /** For how long this node has had something to collect while its rounds did not complete; normally 0. */
  blockedMs(): number {
    return this.#blockedSinceMs === undefined ? 0 : this.#monotonicMs() - this.#blockedSinceMs;
  }

  /** The intervals are randomized so that nodes that started together drift apart. */
  async #run(): Promise<never> {
    const { timers, random, settings } = this.#deps;
    await sleep(random.below(settings.tombstoneGcIntervalMs), timers);
    for (;;) {
      await this.#scan();
      await sleep(settings.tombstoneGcIntervalMs / 2 + random.below(settings.tombstoneGcIntervalMs), timers);
    }
  }

  async #scan(): Promise<void> {
    const { ring, throttle, observer } = this.#deps;
    const digest = ring.hash();
    const throttledUntilMs = this.#monotonicMs() + THROTTLED_FOR_MS;
    const afterStep = async (startMs: number, travelMs?: number): Promise<void> => {
      if (this.#monotonicMs() < throttledUntilMs) await throttle.afterStep(startMs, travelMs);
    };
    const deps = { ...this.#deps, throttle: { afterStep } };
    const scan = new CollectableScan(deps, deps.expiredBeforeMs());
    if (!(await scan.hasNext())) this.#blockedSinceMs = undefined;
    let isBlocked = false;
    while ((await scan.hasNext()) && ring.hash() === digest) {
      const result = await new Round(deps, this.#server).run(scan);
      const { status, node = "", candidates, collected } = result;
      this.#last = { ...result, endedMs: this.#monotonicMs() };
      isBlocked ||= status !== "completed";
      this.#blockedSinceMs = isBlocked ? (this.#blockedSinceMs ?? this.#monotonicMs()) : undefined;
      observer.event({
        kind: "tombstone_gc_round_finished",
        result: status,
        peerId: node,
        candidates,
        collected,
      });
      // "too_many_hints" does not end the scan, so that one partition cannot block the collection of all others.
      if (status !== "completed" && status !== "too_many_hints") return;
    }
  }

  #monotonicMs(): number {
    return this.#deps.clock.monotonicMs();
  }
}

/** Limits the encoded rows that a round keeps between its checks. */
const MAX_ROUND_BYTES = 32 * 1024 * 1024;
/** Extends the grace period to allow for clock drift. */
const GRACE_MARGIN = 1.01;
const MAX_ADVANCE_ATTEMPTS = 5;
const RESPONSE_TIMEOUT_MS = 10_000;
const MAX_ATTEMPTS = 3;
const RETRY_MS = 500;

/** Rows that have passed the first check. */
interface Group {
  /** Encoded, because a decoded row takes about ten times as much memory. */
  readonly rows: Uint8Array;
  readonly marks: ReadonlyMap<NodeId, TrackingMark>;
}

type ResponseTo<K extends GcRequest["kind"]> = Extract<GcResponse, { status: K }>;
type Survey = ReadonlyMap<NodeId, ResponseTo<"survey">>;

class RoundAborted extends Error {
  readonly status: Exclude<GcRoundResult, "completed">;
  readonly node: NodeId | undefined;

  constructor(status: RoundAborted["status"], node?: NodeId) {
    super(status);
    this.status = status;
    this.node = node;
  }
}

/** One round, on the node that initiates it. Its steps throw RoundAborted. */
class Round {
  readonly #deps: TombstoneGcDeps;
  readonly #server: GcServer;
  readonly #ring: Ring;
  readonly #digest: string;
  /** Includes departed nodes, which may still have data, but no forgotten members, whose data nobody accepts. */
  readonly #members: readonly NodeId[];
  /** The partitions of the rows that have passed the first check. */
  readonly #partitions = new Set<number>();
  readonly #counts = { candidates: 0, collected: 0 };
  /** A member that could not tell which keys it has held in some partition, which the round therefore skips. */
  #overflowed: NodeId | undefined;

  constructor(deps: TombstoneGcDeps, server: GcServer) {
    this.#deps = deps;
    this.#server = server;
    this.#ring = deps.ring.current()!;
    this.#digest = deps.ring.hash();
    this.#members = [...survivorsOf(this.#ring).map(({ id }) => id), ...deps.departed()];
  }

  async run(scan: CollectableScan): Promise<RoundResult> {
    try {
      this.#checkObstacles();
      const groups = await this.#checkCandidates(scan);
      if (groups.length > 0) {
        const isOnlyOnOwners = await this.#awaitGracePeriod();
        for (const group of groups) await this.#purge(group, isOnlyOnOwners);
      }
      const node = this.#overflowed;
      return { status: node === undefined ? "completed" : "too_many_hints", node, ...this.#counts };
    } catch (error) {
      if (!(error instanceof RoundAborted)) throw error;
      return { status: error.status, node: error.node, ...this.#counts };
    }
  }

  /** Looks for a locally known reason why the round cannot succeed. */
  #checkObstacles(): void {
    const { self, isReachable, isRecovering } = this.#deps;
    if (this.#ring.change !== null) throw new RoundAborted("ring_changing");
    if (isRecovering()) throw new RoundAborted("recovering", self);
    const unreachable = this.#members.find((id) => id !== self && !isReachable(id));
    if (unreachable !== undefined) throw new RoundAborted("timeout", unreachable);
  }

  /** Step 1. */
  async #checkCandidates(scan: CollectableScan): Promise<Group[]> {
    // All members may be running a round, and the rows of each are tracked by N owners.
    const maxRows = MAX_TRACKED_ROWS / this.#ring.parameters.replicas;
    const groups: Group[] = [];
    let bytes = 0;
    do {
      const rows = scan.next();
      this.#counts.candidates += rows.length;
      const { covered, marks } = await this.#check(rows, undefined);
      if (covered.length === 0) continue;
      for (const row of covered) this.#partitions.add(this.#partitionOf(row));
      // Copied, because the encoder's buffer is larger than the result.
      const encoded = encode(gcRowsCodec, covered).slice();
      groups.push({ rows: encoded, marks });
      bytes += encoded.length;
    } while (this.#counts.candidates < maxRows && bytes < MAX_ROUND_BYTES && (await scan.hasNext()));
    return groups;
  }

  /**
   * Steps 2 to 4. Resolves to a predicate that is true for the keys that only their owners have held meanwhile.
   *
   * The GC epoch of every database is advanced to `reached` before the grace period, and to `passed` after it,
   * when nodes that are about to join have learned of the round. A database that is later restored from a backup
   * older than the first survey has reached less than all others have passed, which any member that it contacts
   * can detect (repair/recovery/stale-data.ts).
   *
   * Invariant: both updates happen between the surveys, so that the second detects any member that has restarted
   * since the first. Such a member may be running on an older disk, and may have learned from others of a round
   * that its data had not reached.
   */
  async #awaitGracePeriod(): Promise<(row: GcCandidateRow) => boolean> {
    const { clock, timers } = this.#deps;
    const downBefore = new Map(this.#members.map((id) => [id, this.#deps.downMs(id)]));
    const first = await this.#survey(undefined);
    const startMs = clock.monotonicMs();
    const graceMs = Math.max(...Array.from(first.values(), (response) => response.graceMs));
    const reached = await this.#reachNewGcEpoch();
    await sleep(GRACE_MARGIN * graceMs, timers);
    await this.#advanceGcEpoch({ reached, passed: reached });
    for (;;) {
      const waitedMs = clock.monotonicMs() - startMs;
      const second = await this.#survey(first);
      const requiredMs = graceMs + this.#sumStalls({ first, second, downBefore }, graceMs);
      if (waitedMs >= GRACE_MARGIN * requiredMs) return this.#findKeysOnOtherNodes(second);
      await sleep(Math.max(RETRY_MS, startMs + GRACE_MARGIN * requiredMs - clock.monotonicMs()), timers);
    }
  }

  /**
   * Returns the sum of all members' stalls between the surveys. Aborts the round if a member has restarted, or if the
   * sum exceeds `limitMs`, so that nodes that keep stalling cannot extend the round forever.
   *
   * A virtual machine can be suspended with all its clocks, and then reports no stall. So a member counts as stalled for
   * at least as long as this node has found it down.
   */
  #sumStalls(
    { first, second, downBefore }: { first: Survey; second: Survey; downBefore: ReadonlyMap<NodeId, number> },
    limitMs: number,
  ): number {
    const stalls = Array.from(second, ([node, { mark, stalledMs }]) => {
      const before = first.get(node)!;
      if (mark.writerId !== before.mark.writerId) throw new RoundAborted("interrupted", node);
      const downMs = this.#deps.downMs(node) - downBefore.get(node)!;
      return { node, ms: Math.max(stalledMs - before.stalledMs, downMs) };
    });
    const totalMs = stalls.reduce((sum, { ms }) => sum + ms, 0);
    if (totalMs <= limitMs) return totalMs;
    throw new RoundAborted("interrupted", stalls.sort((a, b) => b.ms - a.ms)[0]!.node);
  }

  #findKeysOnOtherNodes(survey: Survey): (row: GcCandidateRow) => boolean {
    const tags = new Set<number>();
    const unknown = new Set<number>();
    for (const [node, { keys }] of survey)
      for (const [i, partition] of this.#partitionsNotOwnedBy(node).entries()) {
        if (keys[i] === undefined) unknown.add(partition);
        if (keys[i] === undefined) this.#overflowed = node;
        for (const tag of keys[i] ?? []) tags.add(tag);
      }
    return (row) => !unknown.has(this.#partitionOf(row)) && !tags.has(tagOf(row.position));
  }

  /**
   * Picks a GC epoch and has all members reach it. The epoch is greater than any that a member had reached
   * before, so no older backup has it. It is the current wall time whenever that is greater, which makes it
   * human-readable and keeps a cluster that was restored as a whole from reusing an epoch.
   */
  async #reachNewGcEpoch(): Promise<number> {
    let reached = Math.max(1, Math.floor(this.#deps.clock.wallMs()));
    for (let attempt = 1; attempt <= MAX_ADVANCE_ATTEMPTS; attempt++) {
      const reachedBefore = await this.#advanceGcEpoch({ reached, passed: 0 });
      if (reachedBefore < reached) return reached;
      reached = reachedBefore + 1;
    }
    // Concurrent rounds keep advancing the epoch.
    throw new RoundAborted("rejected");
  }

  /** Resolves to the highest epoch that any member had reached before. */
  async #advanceGcEpoch(gcEpoch: GcEpoch): Promise<number> {
    const responses = await this.#ask(this.#members, () => ({ kind: "advance", gcEpoch }));
    return Math.max(...Array.from(responses.values(), ({ reachedBefore }) => reachedBefore));
  }

  /** Step 5. An owner that misses the request to purge keeps its rows, which a later round collects. */
  async #purge(group: Group, isOnlyOnOwners: (row: GcCandidateRow) => boolean): Promise<void> {
    const { covered } = await this.#check(
      decode(gcRowsCodec, group.rows).filter(isOnlyOnOwners),
      group.marks,
    );
    const startMs = this.#deps.clock.monotonicMs();
    const byOwner = this.#byOwner(covered);
    await Promise.all(Array.from(byOwner, ([id, rows]) => this.#call(id, { kind: "purge", rows })));
    this.#counts.collected += covered.length;
    await this.#deps.throttle.afterStep(startMs, this.#farthestMs(byOwner.keys()));
  }

  /** Resolves to the rows that all their owners have confirmed. */
  async #check(rows: readonly GcCandidateRow[], since: Group["marks"] | undefined) {
    const startMs = this.#deps.clock.monotonicMs();
    const byOwner = this.#byOwner(rows);
    const responses = await this.#ask([...byOwner.keys()], (id) => ({
      kind: "check",
      ring: this.#digest,
      since: since?.get(id),
      rows: byOwner.get(id)!,
    }));
    const covered = new Set(rows);
    const marks = new Map<NodeId, TrackingMark>();
    for (const [id, response] of responses) {
      marks.set(id, response.mark);
      for (const [i, row] of byOwner.get(id)!.entries())
        if (response.covered[i] !== true) covered.delete(row);
    }
    await this.#deps.throttle.afterStep(startMs, this.#farthestMs(byOwner.keys()));
    return { covered: [...covered], marks };
  }

  #farthestMs(nodes: Iterable<NodeId>): number {
    return Math.max(0, ...Array.from(nodes, this.#deps.distanceMs));
  }

  #survey(first: Survey | undefined): Promise<Survey> {
    return this.#ask(this.#members, (id) => ({
      kind: "survey",
      ring: this.#digest,
      since: first?.get(id)?.mark,
      partitions: this.#partitionsNotOwnedBy(id),
    }));
  }

  #partitionsNotOwnedBy(id: NodeId): number[] {
    return [...this.#partitions].filter((partition) => !this.#ownersOf(partition).includes(id));
  }

  #byOwner(rows: readonly GcCandidateRow[]): Map<NodeId, GcCandidateRow[]> {
    const byOwner = new Map<NodeId, GcCandidateRow[]>();
    for (const row of rows)
      for (const id of this.#ownersOf(this.#partitionOf(row))) {
        if (!byOwner.has(id)) byOwner.set(id, []);
        byOwner.get(id)!.push(row);
      }
    return byOwner;
  }

  #partitionOf({ position }: GcCandidateRow): number {
    return partitionOf(position, this.#ring.parameters.partitions);
  }

  #ownersOf(partition: number): readonly NodeId[] {
    this.#checkRing();
    return survivingOwnersOf(this.#deps.ring, partition);
  }

  #checkRing(): void {
    if (this.#deps.ring.hash() !== this.#digest) throw new RoundAborted("ring_changing");
  }

  /** Sends each of the nodes its request, and aborts the round unless all of them succeed. */
  async #ask<K extends GcRequest["kind"]>(
    nodes: readonly NodeId[],
    requestTo: (id: NodeId) => GcRequest & { readonly kind: K },
  ): Promise<Map<NodeId, ResponseTo<K>>> {
    // Abort if the ring has changed, because a node that has joined since the round listed the members is not asked to
    // reach the GC epoch. If the others went on to pass that epoch, its data could count as stale.
    this.#checkRing();
    const requests = nodes.map(requestTo);
    const responses = await Promise.all(nodes.map((id, i) => this.#call(id, requests[i]!)));
    this.#checkRing();
    const results = new Map<NodeId, ResponseTo<K>>();
    for (const [i, id] of nodes.entries()) {
      const response = responses[i];
      if (response === undefined) throw new RoundAborted("timeout", id);
      const { status } = response;
      if (status === "rejected" || status === "ring_mismatch" || status === "recovering")
        throw new RoundAborted(status, id);
      if (status !== requests[i]!.kind) throw new RoundAborted("invalid_response", id);
      results.set(id, response as ResponseTo<K>);
    }
    return results;
  }

  /** Requests are idempotent, and are retried. Resolves to undefined if the node did not respond. */
  async #call(node: NodeId, request: GcRequest): Promise<GcResponse | undefined> {
    const { self, rpc, timers, timeoutScale } = this.#deps;
    const options = { timeoutMs: RESPONSE_TIMEOUT_MS * timeoutScale };
    for (let attempt = 1; ; attempt++) {
      const response =
        node === self
          ? await this.#server.handle(request, self)
          : (await rpc.call(node, TOMBSTONE_GC, request, options)).response;
      if (attempt === MAX_ATTEMPTS || (response !== undefined && response.status !== "rejected"))
        return response;
      await sleep(RETRY_MS, timers);
    }
  }
}

/** A round has one request in flight. A second can arrive if the first has timed out. */
const MAX_REQUESTS_PER_MEMBER = 2;
const REJECTED = { status: "rejected" } as const;

/**
 * Handles GC requests, including this node's own. Its only state between them is in the writer's `RowTracker`. It
 * limits concurrent requests and rejects the excess.
 */
class GcServer {
  readonly #deps: TombstoneGcDeps;
  #inFlight = 0;

  constructor(deps: TombstoneGcDeps) {
    this.#deps = deps;
  }

  async handle(request: GcRequest, from: NodeId): Promise<GcResponse> {
    const { ring, timers, isRecovering } = this.#deps;
    const members = survivorsOf(ring.current());
    if (!members.some(({ id }) => id === from) || this.#inFlight >= MAX_REQUESTS_PER_MEMBER * members.length)
      return REJECTED;
    this.#inFlight += 1;
    const response = await withTimeout(this.#execute(request), WRITE_TIMEOUT_MS, timers, REJECTED);
    this.#inFlight -= 1;
    if (!("ring" in request)) return response;
    // Checked after the store has responded, so that a loss detected in the meantime is included.
    if (ring.hash() !== request.ring) return { status: "ring_mismatch" };
    return isRecovering() ? { status: "recovering" } : response;
  }

  async #execute(request: GcRequest): Promise<GcResponse> {
    const { store, ring, settings, observer } = this.#deps;
    switch (request.kind) {
      case "check": {
        const result = await store.checkCandidates(request);
        if (result.kind === "failed") return REJECTED;
        return { status: "check", covered: result.covered, mark: result.mark };
      }
      case "survey": {
        const partitionCount = ring.current()!.parameters.partitions;
        const result = await store.surveyPartitions({ ...request, partitionCount });
        if (result.kind === "failed") return REJECTED;
        const graceMs = Math.ceil(tombstoneGcGraceMs(settings));
        const { keys, mark } = result;
        return { status: "survey", keys, mark, graceMs, stalledMs: Math.ceil(this.#deps.stalledMs()) };
      }
      case "advance": {
        const reachedBefore = await this.#deps.advanceGcEpoch(request.gcEpoch);
        return reachedBefore === undefined ? REJECTED : { status: "advance", reachedBefore };
      }
      case "purge": {
        const result = await this.#deps.purge(request.rows);
        if (result.kind === "failed") return REJECTED;
        observer.event({ kind: "tombstones_purged", dropped: result.dropped, pruned: result.pruned });
        return { status: "purge" };
      }
    }
  }
}

const ROWS_PER_STEP = 512;
const BYTES_PER_GROUP = 512 * 1024;
/** The writer reads and verifies the record of each candidate, which is large if it has expired values. */
const STORED_BYTES_PER_GROUP = 4 * 1024 * 1024;
/** Members take about as long as this node to read a group's rows, and must respond within RESPONSE_TIMEOUT_MS. */
const READ_MS_PER_GROUP = 1_000;

interface CollectableScanDeps extends Pick<Runtime, "self" | "clock"> {
  readonly store: Pick<TombstoneGcStore, "collectableRows">;
  readonly ring: RingView;
  readonly throttle: Pick<Throttle, "afterStep">;
}

/**
 * Reads the GC candidates (storage/writer/gc.ts) of the partitions for which this node is the first owner, in
 * throttled steps. It ends early if rows cannot be read, and the scrub then reports the cause.
 */
class CollectableScan {
  readonly #deps: CollectableScanDeps;
  readonly #expiredBeforeMs: number;
  readonly #ranges: { after: Uint8Array; readonly before: Uint8Array }[];
  readonly #pending = new RowGroups();

  /** @param expiredBeforeMs the cluster time up to which values count as expired for good */
  constructor(deps: CollectableScanDeps, expiredBeforeMs: number) {
    this.#deps = deps;
    this.#expiredBeforeMs = expiredBeforeMs;
    this.#ranges = primaryRanges(deps.ring, deps.self);
  }

  /** Reads until a group is complete. Resolves to false if there are no more rows. */
  async hasNext(): Promise<boolean> {
    const { store, clock, throttle } = this.#deps;
    const { groups } = this.#pending;
    while (this.#ranges.length > 0 && groups.length < 2) {
      const startMs = clock.monotonicMs();
      const range = this.#ranges[0]!;
      const query = { ...range, maxRows: ROWS_PER_STEP, expiredBeforeMs: this.#expiredBeforeMs };
      const read = await store.collectableRows(query);
      if (read.kind === "failed") {
        this.#ranges.length = 0;
        break;
      }
      if (read.next === undefined) this.#ranges.shift();
      else range.after = read.next;
      const [{ length }, readMs] = [read.rows, clock.monotonicMs() - startMs];
      for (const row of read.rows) this.#pending.add(row, read.storedBytes / length, readMs / length);
      await throttle.afterStep(startMs);
    }
    return groups.length > 0;
  }

  /** Returns the next group. Call it only after `hasNext` has resolved to true. */
  next(): readonly GcCandidateRow[] {
    return this.#pending.groups.shift()!;
  }
}

/** Returns the ranges of the partitions whose first owner is `self`, merging adjacent ones. */
function primaryRanges(ring: RingView, self: NodeId): { after: Uint8Array; before: Uint8Array }[] {
  const count = ring.current()?.parameters.partitions ?? 0;
  const ranges: { first: number; end: number }[] = [];
  for (let partition = 0; partition < count; partition++) {
    if (survivingOwnersOf(ring, partition)[0] !== self) continue;
    const last = ranges.at(-1);
    if (last?.end === partition) last.end = partition + 1;
    else ranges.push({ first: partition, end: partition + 1 });
  }
  const leaves = LEAF_COUNT / Math.max(1, count);
  return ranges.map(({ first, end }) => ({
    after: leafLowerBound(first * leaves),
    before: leafLowerBound(end * leaves),
  }));
}

/** Batches rows into groups, one per request. */
export class RowGroups {
  readonly groups: GcCandidateRow[][] = [];
  #bytes = Infinity;
  #storedBytes = 0;
  #readMs = 0;

  /** `storedBytes` and `readMs` are estimates of the size of the row's record, and of the time to read it. */
  add(row: GcCandidateRow, storedBytes: number, readMs = 0): void {
    const bytes = gcCandidateRowCodec.maxBytes(row);
    // A single row always fits in a new group, whatever its size.
    if (
      this.#bytes + bytes > BYTES_PER_GROUP ||
      this.#storedBytes + storedBytes > STORED_BYTES_PER_GROUP ||
      this.#readMs + readMs > READ_MS_PER_GROUP ||
      this.groups.at(-1)!.length >= MAX_GC_BATCH_ROWS
    ) {
      this.groups.push([]);
      this.#bytes = 0;
      this.#storedBytes = 0;
      this.#readMs = 0;
    }
    this.groups.at(-1)!.push(row);
    this.#bytes += bytes;
    this.#storedBytes += storedBytes;
    this.#readMs += readMs;
  }
}
