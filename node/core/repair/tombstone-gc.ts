import { decode, encode } from "../codec/codec.ts";
import { type NodeId, nodeName } from "../node-id.ts";
import type { GcEpoch } from "../ports/database.ts";
import type { GcRoundResult } from "../ports/events.ts";
import type { TombstoneGcStore } from "../ports/node-store.ts";
import { LEAF_COUNT } from "../ports/replica-store.ts";
import type { Runtime } from "../ports/runtime.ts";
import type { RingView } from "../ring/preference-list.ts";
import type { Rpc } from "../rpc/rpc.ts";
import { sleep, type Throttle, withTimeout } from "../scheduling.ts";
import type { NodeSettings } from "../settings.ts";
import { leafLowerBound } from "../storage/merkle/leaves.ts";
import { WRITE_TIMED_OUT, WRITE_TIMEOUT_MS } from "../storage/timeouts.ts";
import { MAX_WATCHED_ROWS } from "../storage/writer/row-watch.ts";
import { type GcCandidateRow, gcCandidateRowCodec, type WatchMark } from "../version/gc.ts";
import {
  firstPass,
  gcRowsCodec,
  type AbortReason,
  type PassResult,
  requiredGraceMs,
  TOMBSTONE_GC,
  type PassResponse,
  MAX_GC_BATCH_ROWS,
  tombstoneGcGraceMs,
  type GcResponse,
  type GcRequest,
  secondPass,
} from "./gc-protocol.ts";

/**
 * Tombstone garbage collection. Purges tombstones that expiry alone never removes, and prunes idle vector
 * clock entries. See gc-protocol.ts for the safety argument.
 *
 * Once per interval, each node scans the partitions for which it is the first owner. Most of a round's duration is the
 * grace period, so the size of a round determines the rate of collection. A round takes as many rows as memory
 * allows, one group per request, and the next round follows at once. No round starts while a member is down.
 *
 * Collecting a key costs about as much as deleting it, so a throttled scan can fall behind the deletes. A scan
 * is therefore throttled only for its first ten minutes.
 *
 * A round persists nothing but its GC epoch. If it is aborted or its process dies, a later scan starts over,
 * and also collects the rows that only some members have purged.
 */

export interface TombstoneGcDeps extends Omit<GcServerDeps, "store"> {
  readonly store: TombstoneGcStore;
  readonly throttle: Throttle;
  /** The cluster time up to which values count as expired for good (expiry.ts). */
  readonly expiredBeforeMs: () => number;
  readonly rpc: Rpc;
  readonly isReachable: (peer: NodeId) => boolean;
  /** Nodes that have left the ring but may still hand off data or hints to members. */
  readonly departed: () => readonly NodeId[];
  readonly settings: NodeSettings;
}

/** The result of the last round that this node initiated. */
export interface LastRound {
  readonly ageMs: number;
  readonly status: GcRoundResult;
  /** The node that caused the round to abort, if a single node did. */
  readonly node: NodeId | undefined;
  /** The number of rows that were checked, and the number that all members were told to purge. */
  readonly candidates: number;
  readonly collected: number;
}

/** Limits the encoded rows that a round keeps between its passes. */
const MAX_ROUND_BYTES = 32 * 1024 * 1024;
/** Extends the grace period to allow for clock drift. */
const GRACE_MARGIN = 1.01;
const THROTTLED_FOR_MS = 600_000;

type RoundResult = Omit<LastRound, "ageMs">;

/** Rows that have passed the first pass. */
interface Group {
  /** Encoded, because a decoded row takes about ten times as much memory. */
  readonly rows: Uint8Array;
  readonly marks: ReadonlyMap<NodeId, WatchMark>;
}

export class TombstoneGc {
  readonly #deps: TombstoneGcDeps;
  readonly #client: GcClient;
  #last: (RoundResult & { readonly endedMs: number }) | undefined;
  #throttledUntilMs = 0;

  constructor(deps: TombstoneGcDeps) {
    this.#deps = deps;
    const server = new GcServer(deps);
    deps.rpc.handle(TOMBSTONE_GC, (request, from) => server.handle(request, from));
    this.#client = new GcClient({ ...deps, server });
  }

  /** Runs until the process exits. */
  start(): void {
    if (this.#deps.settings.tombstoneGcIntervalMs > 0) void this.#run();
  }

  lastRound(): LastRound | undefined {
    if (this.#last === undefined) return undefined;
    const { endedMs, ...result } = this.#last;
    return { ...result, ageMs: this.#nowMs() - endedMs };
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
    const { ring } = this.#deps;
    const digest = ring.hash();
    this.#throttledUntilMs = this.#nowMs() + THROTTLED_FOR_MS;
    const throttle = { afterStep: (startMs: number) => this.#afterStep(startMs) };
    const scan = new CollectableScan({ ...this.#deps, throttle }, this.#deps.expiredBeforeMs());
    while (ring.hash() === digest && (await scan.hasNext())) {
      const obstacle = this.#findObstacle();
      if (obstacle !== undefined) return this.#recordResult({ ...obstacle, candidates: 0, collected: 0 });
      const result = await this.#round(scan, digest);
      this.#recordResult(result);
      if (result.status !== "completed") return;
    }
  }

  /** Returns a locally known reason why a round cannot succeed, if there is one. */
  #findObstacle(): Pick<RoundResult, "status" | "node"> | undefined {
    const { ring, self, isReachable, isRecovering } = this.#deps;
    if ((ring.current()?.change ?? null) !== null) return { status: "ring_changing", node: undefined };
    if (isRecovering()) return { status: "recovering", node: self };
    const unreachable = this.#participants().find(({ id }) => id !== self && !isReachable(id));
    return unreachable && { status: "timeout", node: unreachable.id };
  }

  async #round(scan: CollectableScan, digest: string): Promise<RoundResult> {
    // All members may be running a round, and each of them watches the rows of all rounds.
    const maxRows = MAX_WATCHED_ROWS / this.#participants().length;
    const roundStartMs = this.#nowMs();
    const passed: Group[] = [];
    let [candidates, bytes, graceMs] = [0, 0, 0];
    do {
      const rows = scan.next();
      candidates += rows.length;
      const { pass, marks, responses } = await this.#runFirstPass(rows, digest);
      if (pass.kind === "aborted") return { status: pass.reason, node: pass.node, candidates, collected: 0 };
      graceMs = Math.max(graceMs, requiredGraceMs(responses));
      if (pass.covered.length === 0) continue;
      // Copied, because the encoder's buffer is larger than the result.
      const encoded = encode(gcRowsCodec, coveredRows(rows, pass)).slice();
      passed.push({ rows: encoded, marks });
      bytes += encoded.length;
    } while (candidates < maxRows && bytes < MAX_ROUND_BYTES && (await scan.hasNext()));
    const firstMs = this.#nowMs();
    let collected = 0;
    if (passed.length > 0) {
      const abort = await this.#waitAndAdvanceEpoch(GRACE_MARGIN * graceMs, digest);
      if (abort !== undefined) return { status: abort.reason, node: abort.node, candidates, collected };
    }
    for (const group of passed) {
      const { pass, rows } = await this.#runSecondPass(group, { digest, roundStartMs, firstMs });
      if (pass.kind === "aborted") return { status: pass.reason, node: pass.node, candidates, collected };
      await this.#purgeAll(rows);
      collected += rows.length;
    }
    return { status: "completed", node: undefined, candidates, collected };
  }

  async #runFirstPass(rows: readonly GcCandidateRow[], digest: string) {
    const { responses, marks, rejectedBy } = await this.#callAll(() => ({
      kind: "check",
      since: undefined,
      rows,
    }));
    const pass = markRejected(firstPass(this.#passRequest(rows), responses), rejectedBy);
    const isSame = this.#deps.ring.hash() === digest;
    return {
      pass: isSame ? pass : ({ kind: "aborted", node: undefined, reason: "ring_changing" } as const),
      marks,
      responses: responses.values(),
    };
  }

  /**
   * Runs between the passes: advances the GC epoch of every database to `reached`, waits for the grace
   * period, and then advances it to `passed`. Resolves to undefined if all members have passed the round.
   *
   * A database that is later restored from a backup older than the first pass has reached less than all
   * others have passed, which any member that it contacts can detect (repair/recovery/stale-data.ts).
   *
   * Invariant: both updates happen between the passes, so that the second pass detects any member that has
   * restarted since the first. Such a member may be running on an older disk, and may have learned from
   * others of a round that its data had not reached.
   */
  async #waitAndAdvanceEpoch(graceMs: number, digest: string): Promise<RoundAbort | undefined> {
    const members = this.#participants().map(({ id }) => id);
    const reached = await reachRound(members, this.#deps.clock.wallMs(), this.#client);
    if ("reason" in reached) return reached;
    await sleep(graceMs, this.#deps.timers);
    // A node that joined during the grace period may not have reached the round, and would then count as
    // stale.
    if (this.#deps.ring.hash() !== digest) return { node: undefined, reason: "ring_changing" };
    return passRound(members, reached.round, this.#client);
  }

  async #runSecondPass(
    { rows: encoded, marks }: Group,
    { digest, roundStartMs, firstMs }: { digest: string; roundStartMs: number; firstMs: number },
  ) {
    const newcomer = this.#participants().find(({ id }) => !marks.has(id));
    if (newcomer !== undefined)
      return { pass: { kind: "aborted", node: newcomer.id, reason: "ring_changing" } as const, rows: [] };
    const rows = decode(gcRowsCodec, encoded);
    const pausedMs = this.#nowMs() - firstMs;
    const { responses, rejectedBy } = await this.#callAll((id) => ({
      kind: "check",
      since: marks.get(id),
      rows,
    }));
    const since = { firstDigest: digest, pausedMs, sinceFirstMs: this.#nowMs() - roundStartMs };
    const pass = markRejected(secondPass(this.#passRequest(rows), responses, since), rejectedBy);
    return { pass, rows: coveredRows(rows, pass) };
  }

  #participants(): { readonly id: NodeId }[] {
    const members = this.#deps.ring.current()?.members ?? [];
    return [...members.map(({ id }) => ({ id })), ...this.#deps.departed().map((id) => ({ id }))];
  }

  #passRequest(rows: readonly GcCandidateRow[]) {
    const { ring } = this.#deps;
    return {
      ring: { members: this.#participants(), change: ring.current()?.change ?? null },
      digest: ring.hash(),
      records: rows.length,
    };
  }

  async #callAll(requestTo: (member: NodeId) => GcRequest) {
    const startMs = this.#nowMs();
    const responses = new Map<NodeId, PassResponse>();
    const marks = new Map<NodeId, WatchMark>();
    const rejectedBy = new Set<NodeId>();
    const call = async (id: NodeId): Promise<void> => {
      const response = await this.#client.call(id, requestTo(id));
      if (response?.status === "rejected") rejectedBy.add(id);
      if (response?.status !== "checked") return;
      responses.set(id, response);
      marks.set(id, response.addHintMarker);
    };
    await Promise.all(this.#participants().map(({ id }) => call(id)));
    await this.#afterStep(startMs);
    return { responses, marks, rejectedBy };
  }

  /** A member that cannot be reached keeps its rows, which a later round collects. */
  async #purgeAll(rows: readonly GcCandidateRow[]): Promise<void> {
    if (rows.length === 0) return;
    const startMs = this.#nowMs();
    await Promise.all(this.#participants().map(({ id }) => this.#client.call(id, { kind: "purge", rows })));
    await this.#afterStep(startMs);
  }

  #afterStep(startMs: number): Promise<void> {
    return this.#nowMs() < this.#throttledUntilMs
      ? this.#deps.throttle.afterStep(startMs)
      : Promise.resolve();
  }

  #recordResult(result: RoundResult): void {
    this.#last = { ...result, endedMs: this.#nowMs() };
    const { status, node, candidates, collected } = result;
    this.#deps.observer.event({
      kind: "tombstone_gc_round_finished",
      result: status,
      peerId: node ?? "",
      candidates,
      collected,
    });
  }

  #nowMs(): number {
    return this.#deps.clock.monotonicMs();
  }
}

function coveredRows(rows: readonly GcCandidateRow[], pass: PassResult): GcCandidateRow[] {
  return pass.kind === "passed" ? pass.covered.map((index) => rows[index]!) : [];
}

/** Distinguishes a member that rejected the request from one that timed out. */
function markRejected(pass: PassResult, rejectedBy: ReadonlySet<NodeId>): PassResult {
  if (pass.kind === "passed" || pass.node === undefined || !rejectedBy.has(pass.node)) return pass;
  return { ...pass, reason: "rejected" };
}

/**
 * The dependencies of `GcServer`, which handles GC requests, including this node's own. Its only state
 * between the passes is the writer's watch on the rows. It limits concurrent requests and rejects the excess.
 */
export interface GcServerDeps extends Runtime {
  readonly ring: RingView;
  readonly store: Pick<TombstoneGcStore, "checkCandidates">;
  /** Purges rows from the store and from any cache in front of it. */
  readonly purge: TombstoneGcStore["purge"];
  /**
   * Advances the GC epochs of the databases. Resolves to the round that they had reached before, or to
   * undefined if the update was rejected or could not be written.
   */
  readonly advanceEpoch: (clock: GcEpoch) => Promise<number | undefined>;
  readonly isRecovering: () => boolean;
  readonly stallFreeMs: () => number;
  readonly settings: NodeSettings;
}

/** A round has one request in flight. A second can arrive if the first has timed out. */
const MAX_REQUESTS_PER_MEMBER = 2;

export class GcServer {
  readonly #deps: GcServerDeps;
  #inFlight = 0;

  constructor(deps: GcServerDeps) {
    this.#deps = deps;
  }

  async handle(request: GcRequest, from: NodeId): Promise<GcResponse> {
    const { self, ring } = this.#deps;
    const isMember = ring.current()?.members.some(({ id }) => id === from) ?? false;
    if (isMember) return this.respond(request);
    const message = `${nodeName(from)} is not a member of the ring on ${nodeName(self)}`;
    return { status: "rejected", message };
  }

  async respond(request: GcRequest): Promise<GcResponse> {
    if (this.#inFlight >= MAX_REQUESTS_PER_MEMBER * (this.#deps.ring.current()?.members.length ?? 0))
      return {
        status: "rejected",
        message: `${nodeName(this.#deps.self)} is busy with ${this.#inFlight} tombstone GC requests`,
      };
    this.#inFlight += 1;
    try {
      if (request.kind === "advance") return await this.#advanceEpoch(request.clock);
      return await (request.kind === "check" ? this.#check(request) : this.#purge(request));
    } finally {
      this.#inFlight -= 1;
    }
  }

  async #check({ rows, since }: Extract<GcRequest, { kind: "check" }>): Promise<GcResponse> {
    const { store, ring, settings, timers } = this.#deps;
    const result = await withTimeout(
      store.checkCandidates({ rows, since }),
      WRITE_TIMEOUT_MS,
      timers,
      TIMED_OUT,
    );
    if (result.status === "failed") return { status: "rejected", message: result.message };
    return {
      status: "checked",
      ring: ring.hash(),
      // Read after the store has responded, so that a loss detected in the meantime is included.
      isRecovering: this.#deps.isRecovering(),
      stallFreeMs: Math.floor(this.#deps.stallFreeMs()),
      pauseMs: Math.ceil(tombstoneGcGraceMs(settings)),
      addHintMarker: result.mark,
      covered: result.covered,
    };
  }

  async #advanceEpoch(clock: GcEpoch): Promise<GcResponse> {
    const reachedBefore = await this.#deps.advanceEpoch(clock);
    if (reachedBefore === undefined)
      return {
        status: "rejected",
        message: "failed to advance the GC epoch: the write failed, or this node has not reached the round",
      };
    return { status: "advanced", reachedBefore };
  }

  async #purge({ rows }: Extract<GcRequest, { kind: "purge" }>): Promise<GcResponse> {
    const result = await withTimeout(this.#deps.purge(rows), WRITE_TIMEOUT_MS, this.#deps.timers, TIMED_OUT);
    if (result.status === "failed") return { status: "rejected", message: result.message };
    const { dropped, pruned } = result;
    this.#deps.observer.event({ kind: "tombstones_purged", dropped, pruned });
    return { status: "completed", dropped, pruned };
  }
}

const TIMED_OUT = { status: "failed", message: WRITE_TIMED_OUT } as const;

/** The dependencies of `GcClient`, which sends idempotent GC requests to members, including this node. */
export interface GcClientDeps extends Runtime {
  readonly rpc: Rpc;
  readonly server: GcServer;
}

const RESPONSE_TIMEOUT_MS = 10_000;
const MAX_ATTEMPTS = 3;
const RETRY_MS = 500;

export class GcClient {
  readonly #deps: GcClientDeps;

  constructor(deps: GcClientDeps) {
    this.#deps = deps;
  }

  /** Resolves to undefined if the member did not respond. Takes about three response timeouts at most. */
  async call(member: NodeId, request: GcRequest): Promise<GcResponse | undefined> {
    let response: GcResponse | undefined;
    for (let attempt = 1; attempt <= MAX_ATTEMPTS; attempt++) {
      if (attempt > 1) await sleep(RETRY_MS, this.#deps.timers);
      response = await this.#callOnce(member, request);
      if (response !== undefined && response.status !== "rejected") return response;
    }
    return response;
  }

  async #callOnce(member: NodeId, request: GcRequest): Promise<GcResponse | undefined> {
    const { self, server, rpc } = this.#deps;
    if (member === self) return server.respond(request);
    const timeoutMs = RESPONSE_TIMEOUT_MS * this.#deps.timeoutScale;
    return (await rpc.call(member, TOMBSTONE_GC, request, { timeoutMs })).response;
  }
}

/**
 * Picks a new GC epoch and has all members reach it. The epoch is greater than any that a member had reached
 * before, so no older backup has it. It is the current wall time whenever that is greater, which makes it
 * human-readable and keeps a cluster that was restored as a whole from reusing an epoch.
 */
export async function reachRound(
  members: readonly NodeId[],
  wallMs: number,
  client: Pick<GcClient, "call">,
): Promise<RoundAbort | { readonly round: number }> {
  let round = Math.max(1, Math.floor(wallMs));
  for (let attempt = 1; attempt <= MAX_ADVANCE_ATTEMPTS; attempt++) {
    const result = await advanceAll(members, { reached: round, passed: 0 }, client);
    if ("reason" in result) return result;
    if (result.reachedBefore < round) return { round };
    round = result.reachedBefore + 1;
  }
  // Concurrent rounds keep advancing the epoch.
  return { node: undefined, reason: "rejected" };
}

/**
 * Has all members pass the round, and resolves to undefined on success. Call it a grace period after
 * `reachRound`, so that nodes that are about to join have learned of the round.
 */
export async function passRound(
  members: readonly NodeId[],
  round: number,
  client: Pick<GcClient, "call">,
): Promise<RoundAbort | undefined> {
  const result = await advanceAll(members, { reached: round, passed: round }, client);
  return "reason" in result ? result : undefined;
}

/** Why a round was aborted, and the node that caused it, if any. */
export interface RoundAbort {
  readonly node: NodeId | undefined;
  readonly reason: AbortReason;
}

const MAX_ADVANCE_ATTEMPTS = 5;

/** Returns the highest epoch that any member had reached before. */
async function advanceAll(
  members: readonly NodeId[],
  clock: GcEpoch,
  client: Pick<GcClient, "call">,
): Promise<RoundAbort | { readonly reachedBefore: number }> {
  const responses = await Promise.all(members.map((id) => client.call(id, { kind: "advance", clock })));
  let reachedBefore = 0;
  for (const [i, response] of responses.entries()) {
    if (response?.status !== "advanced")
      return { node: members[i], reason: response === undefined ? "timeout" : "rejected" };
    reachedBefore = Math.max(reachedBefore, response.reachedBefore);
  }
  return { reachedBefore };
}

const ROWS_PER_STEP = 512;
const BYTES_PER_GROUP = 512 * 1024;
/** The writer reads and verifies the record of each candidate, which is large if it has expired values. */
const STORED_BYTES_PER_GROUP = 4 * 1024 * 1024;
/** Members take about as long as this node to read a group's rows, and must respond within RESPONSE_TIMEOUT_MS. */
const READ_MS_PER_GROUP = 1_000;
/** Groups are smaller in a large cluster, so that one request from each member adds up to at most this. */
const MAX_ROWS_IN_FLIGHT = 8_192;

interface CollectableScanDeps extends Pick<Runtime, "self" | "clock"> {
  readonly store: Pick<TombstoneGcStore, "collectableRows">;
  readonly ring: RingView;
  readonly throttle: Pick<Throttle, "afterStep">;
}

/**
 * Reads the GC candidates (storage/writer/gc.ts) of the partitions for which this node is the first owner, in
 * throttled steps. It ends early if rows cannot be read, and the scrub then reports the cause.
 */
export class CollectableScan {
  readonly #deps: CollectableScanDeps;
  readonly #expiredBeforeMs: number;
  readonly #ranges: { after: Uint8Array; readonly before: Uint8Array }[];
  readonly #pending: RowGroups;

  /** @param expiredBeforeMs the cluster time up to which values count as expired for good */
  constructor(deps: CollectableScanDeps, expiredBeforeMs: number) {
    this.#deps = deps;
    this.#expiredBeforeMs = expiredBeforeMs;
    this.#ranges = primaryRanges(deps.ring, deps.self);
    const members = deps.ring.current()?.members.length ?? 1;
    this.#pending = new RowGroups(Math.min(MAX_GC_BATCH_ROWS, Math.ceil(MAX_ROWS_IN_FLIGHT / members)));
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
      if (read.status === "failed") {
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
    if (ring.preferenceList(partition).owners[0] !== self) continue;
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
  readonly #maxRows: number;
  #bytes = Infinity;
  #storedBytes = 0;
  #readMs = 0;

  constructor(maxRows: number) {
    this.#maxRows = maxRows;
  }

  /** `storedBytes` and `readMs` are estimates of the size of the row's record, and of the time to read it. */
  add(row: GcCandidateRow, storedBytes: number, readMs = 0): void {
    const bytes = gcCandidateRowCodec.maxBytes(row);
    // A single row always fits in a new group, whatever its size.
    if (
      this.#bytes + bytes > BYTES_PER_GROUP ||
      this.#storedBytes + storedBytes > STORED_BYTES_PER_GROUP ||
      this.#readMs + readMs > READ_MS_PER_GROUP ||
      this.groups.at(-1)!.length >= this.#maxRows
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
