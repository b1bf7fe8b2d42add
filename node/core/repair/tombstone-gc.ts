import { type NodeId, nodeName } from "../node-id.ts";
import type { SealClock } from "../ports/database.ts";
import type { SealResult } from "../ports/events.ts";
import type { SealableRead, SealStore } from "../ports/node-store.ts";
import { LEAF_COUNT } from "../ports/replica-store.ts";
import type { Runtime } from "../ports/runtime.ts";
import type { RingState } from "../ring/preference-list.ts";
import type { Rpc } from "../rpc/rpc.ts";
import { sleep, type Throttle, withTimeout } from "../scheduling.ts";
import type { NodeSettings } from "../settings.ts";
import { boundOf } from "../storage/merkle/leaves.ts";
import { WRITE_TIMED_OUT, WRITE_TIMEOUT_MS } from "../storage/timeouts.ts";
import { type SealedRow, sealedRowShape, type WatchMark } from "../version/gc.ts";
import {
  firstPass,
  type NoRoundReason,
  type Pass,
  pauseOf,
  SEAL,
  type SealAnswer,
  MAX_SEALED_AT_ONCE,
  tombstoneGcGraceMs,
  type SealReply,
  type SealRequest,
  secondPass,
} from "./gc-protocol.ts";

/**
 * Tombstone garbage collection. Purges tombstones that expiry alone never removes, and prunes idle vector
 * clock entries. See gc-protocol.ts for the safety argument.
 *
 * Once per interval, each node scans the partitions for which it is the first owner. A round handles up to
 * `MAX_GROUPS` groups of rows together, because most of its duration is the grace period. No round starts
 * while a member is down.
 *
 * A round persists nothing but its GC epoch. If it is aborted or its process dies, a later scan starts over,
 * and also collects the rows that only some members have purged.
 */


export interface TombstoneGcDeps extends Omit<SealServerDeps, "store"> {
  readonly store: SealStore;
  readonly throttle: Throttle;
  /** The cluster time up to which values count as expired for good (expiry.ts). */
  readonly overMs: () => number;
  readonly rpc: Rpc;
  readonly isReachable: (peer: NodeId) => boolean;
  /** Nodes that have left the ring but may still hand off data or hints to members. */
  readonly departed: () => readonly NodeId[];
  readonly settings: NodeSettings;
}

/** The result of the last round that this node initiated. */
export interface LastRound {
  readonly ageMs: number;
  readonly outcome: SealResult;
  /** The node that caused the round to abort, if a single node did. */
  readonly node: NodeId | undefined;
  /** The number of rows that were checked, and the number that all members were told to purge. */
  readonly asked: number;
  readonly sealed: number;
}

/** The maximum number of groups per round. Each has at most `MAX_GC_BATCH_ROWS` rows. */
const MAX_GROUPS = 8;
/** Extends the grace period to allow for clock drift. */
const PAUSE_MARGIN = 1.01;

type Ended = Omit<LastRound, "ageMs">;

interface Group {
  readonly rows: readonly SealedRow[];
  readonly marks: ReadonlyMap<NodeId, WatchMark>;
}

export class TombstoneGc {
  readonly #parts: TombstoneGcDeps;
  readonly #calls: SealCalls;
  #last: (Ended & { readonly endedMs: number }) | undefined;

  constructor(parts: TombstoneGcDeps) {
    this.#parts = parts;
    const server = new SealServer(parts);
    parts.rpc.handle(SEAL, (request, from) => server.handle(request, from));
    this.#calls = new SealCalls({ ...parts, server });
  }

  /** Runs until the process exits. */
  start(): void {
    if (this.#parts.settings.tombstoneGcIntervalMs > 0) void this.#run();
  }

  lastRound(): LastRound | undefined {
    if (this.#last === undefined) return undefined;
    const { endedMs, ...ended } = this.#last;
    return { ...ended, ageMs: this.#nowMs() - endedMs };
  }

  /** The intervals are randomized so that nodes that started together drift apart. */
  async #run(): Promise<never> {
    const { timers, random, settings } = this.#parts;
    await sleep(random.below(settings.tombstoneGcIntervalMs), timers);
    for (;;) {
      await this.#sweep();
      await sleep(settings.tombstoneGcIntervalMs / 2 + random.below(settings.tombstoneGcIntervalMs), timers);
    }
  }

  async #sweep(): Promise<void> {
    const { ring, self, store, overMs } = this.#parts;
    const digest = ring.hash();
    const sweep = new SealableSweep(store, ring, self, overMs());
    while (!sweep.isDone && ring.hash() === digest) {
      const groups = await this.#gather(sweep);
      if (groups === undefined) return;
      if (groups.length === 0) continue;
      const hindrance = this.#hindrance();
      if (hindrance !== undefined) return this.#ended({ ...hindrance, asked: 0, sealed: 0 });
      const ended = await this.#round(groups, digest);
      this.#ended(ended);
      if (ended.outcome !== "sealed") return;
    }
  }

  /** Returns a locally known reason why a round cannot succeed, if there is one. */
  #hindrance(): Pick<Ended, "outcome" | "node"> | undefined {
    const { ring, self, isReachable, isRecovering } = this.#parts;
    if ((ring.current()?.change ?? null) !== null) return { outcome: "changing", node: undefined };
    if (isRecovering()) return { outcome: "recovering", node: self };
    const away = this.#asked().find(({ id }) => id !== self && !isReachable(id));
    return away && { outcome: "silent", node: away.id };
  }

  /** Returns undefined if rows cannot be read. The scrubber reports the cause. */
  async #gather(sweep: SealableSweep): Promise<readonly SealedRow[][] | undefined> {
    const gathered = new SealGroups();
    while (!sweep.isDone && gathered.groups.length < MAX_GROUPS) {
      const startMs = this.#nowMs();
      const read = await sweep.step();
      if (read.status === "failed") return undefined;
      for (const row of read.rows) gathered.add(row);
      await this.#parts.throttle.afterStep(startMs);
    }
    return gathered.groups;
  }

  async #round(groups: readonly SealedRow[][], digest: string): Promise<Ended> {
    const asked = groups.reduce((sum, { length }) => sum + length, 0);
    const begunMs = this.#nowMs();
    const passed: Group[] = [];
    let pauseMs = 0;
    for (const rows of groups) {
      const { pass, group, answers } = await this.#first(rows, digest);
      if (pass.kind === "no_round") return { outcome: pass.reason, node: pass.node, asked, sealed: 0 };
      if (group.rows.length > 0) passed.push(group);
      pauseMs = Math.max(pauseMs, pauseOf(answers));
    }
    const firstMs = this.#nowMs();
    let sealed = 0;
    if (passed.length > 0) {
      const unstamped = await this.#pauseAndStamp(PAUSE_MARGIN * pauseMs, digest);
      if (unstamped !== undefined) return { outcome: unstamped.reason, node: unstamped.node, asked, sealed };
    }
    for (const group of passed) {
      const { pass, rows } = await this.#second(group, { digest, begunMs, firstMs });
      if (pass.kind === "no_round") return { outcome: pass.reason, node: pass.node, asked, sealed };
      await this.#tell(rows);
      sealed += rows.length;
    }
    return { outcome: "sealed", node: undefined, asked, sealed };
  }

  async #first(rows: readonly SealedRow[], digest: string) {
    const { answers, marks, declined } = await this.#askAll(() => ({ kind: "ask", since: undefined, rows }));
    const pass = orDeclined(firstPass(this.#question(rows), answers), declined);
    const group: Group = { rows: coveredOf(rows, pass), marks };
    const isSame = this.#parts.ring.hash() === digest;
    return {
      pass: isSame ? pass : ({ kind: "no_round", node: undefined, reason: "changing" } as const),
      group,
      answers: answers.values(),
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
  async #pauseAndStamp(pauseMs: number, digest: string): Promise<Unstamped | undefined> {
    const members = this.#asked().map(({ id }) => id);
    const reached = await reachRound(members, this.#parts.clock.wallMs(), this.#calls);
    if ("reason" in reached) return reached;
    await sleep(pauseMs, this.#parts.timers);
    // A node that joined during the grace period may not have reached the round, and would then count as
    // stale.
    if (this.#parts.ring.hash() !== digest) return { node: undefined, reason: "changing" };
    return passRound(members, reached.round, this.#calls);
  }

  async #second(
    { rows, marks }: Group,
    { digest, begunMs, firstMs }: { digest: string; begunMs: number; firstMs: number },
  ) {
    const stranger = this.#asked().find(({ id }) => !marks.has(id));
    if (stranger !== undefined)
      return { pass: { kind: "no_round", node: stranger.id, reason: "changing" } as const, rows: [] };
    const pausedMs = this.#nowMs() - firstMs;
    const { answers, declined } = await this.#askAll((id) => ({ kind: "ask", since: marks.get(id), rows }));
    const since = { firstDigest: digest, pausedMs, sinceFirstMs: this.#nowMs() - begunMs };
    const pass = orDeclined(secondPass(this.#question(rows), answers, since), declined);
    return { pass, rows: coveredOf(rows, pass) };
  }

  #asked(): { readonly id: NodeId }[] {
    const members = this.#parts.ring.current()?.members ?? [];
    return [...members.map(({ id }) => ({ id })), ...this.#parts.departed().map((id) => ({ id }))];
  }

  #question(rows: readonly SealedRow[]) {
    const { ring } = this.#parts;
    return {
      ring: { members: this.#asked(), change: ring.current()?.change ?? null },
      digest: ring.hash(),
      records: rows.length,
    };
  }

  async #askAll(requestTo: (member: NodeId) => SealRequest) {
    const startMs = this.#nowMs();
    const answers = new Map<NodeId, SealAnswer>();
    const marks = new Map<NodeId, WatchMark>();
    const declined = new Set<NodeId>();
    const ask = async (id: NodeId): Promise<void> => {
      const reply = await this.#calls.ask(id, requestTo(id));
      if (reply?.status === "declined") declined.add(id);
      if (reply?.status !== "answered") return;
      answers.set(id, reply);
      marks.set(id, reply.mark);
    };
    await Promise.all(this.#asked().map(({ id }) => ask(id)));
    await this.#parts.throttle.afterStep(startMs);
    return { answers, marks, declined };
  }

  /** A member that cannot be reached keeps its rows, which a later round collects. */
  async #tell(rows: readonly SealedRow[]): Promise<void> {
    if (rows.length === 0) return;
    await Promise.all(this.#asked().map(({ id }) => this.#calls.ask(id, { kind: "seal", rows })));
  }

  #ended(ended: Ended): void {
    this.#last = { ...ended, endedMs: this.#nowMs() };
    const { outcome, node, asked, sealed } = ended;
    this.#parts.observer.event({ kind: "tombstone_gc_round_finished", outcome, peerId: node ?? "", asked, sealed });
  }

  #nowMs(): number {
    return this.#parts.clock.monotonicMs();
  }
}

function coveredOf(rows: readonly SealedRow[], pass: Pass): SealedRow[] {
  return pass.kind === "passed" ? pass.covered.map((index) => rows[index]!) : [];
}

/** Distinguishes a member that rejected the request from one that timed out. */
function orDeclined(pass: Pass, declined: ReadonlySet<NodeId>): Pass {
  if (pass.kind === "passed" || pass.node === undefined || !declined.has(pass.node)) return pass;
  return { ...pass, reason: "declined" };
}

/**
 * The dependencies of `GcServer`, which handles GC requests, including this node's own. Its only state
 * between the passes is the writer's watch on the rows. It limits concurrent requests and rejects the excess.
 */
export interface SealServerDeps extends Runtime {
  readonly ring: RingState;
  readonly store: Pick<SealStore, "askSealed">;
  /** Purges rows from the store and from any cache in front of it. */
  readonly seal: SealStore["seal"];
  /**
   * Advances the GC epochs of the databases. Resolves to the round that they had reached before, or to
   * undefined if the update was rejected or could not be written.
   */
  readonly stamp: (clock: SealClock) => Promise<number | undefined>;
  readonly isRecovering: () => boolean;
  readonly steadyMs: () => number;
  readonly settings: NodeSettings;
}

const MAX_SERVED = 4;

export class SealServer {
  readonly #parts: SealServerDeps;
  #served = 0;

  constructor(parts: SealServerDeps) {
    this.#parts = parts;
  }

  async handle(request: SealRequest, from: NodeId): Promise<SealReply> {
    const { self, ring } = this.#parts;
    const isMember = ring.current()?.members.some(({ id }) => id === from) ?? false;
    if (isMember) return this.reply(request);
    const message = `${nodeName(from)} is not in the ring of ${nodeName(self)}`;
    return { status: "declined", message };
  }

  async reply(request: SealRequest): Promise<SealReply> {
    if (this.#served >= MAX_SERVED)
      return {
        status: "declined",
        message: `${nodeName(this.#parts.self)} is busy with ${MAX_SERVED} questions of seal rounds`,
      };
    this.#served += 1;
    try {
      if (request.kind === "stamp") return await this.#stamp(request.clock);
      return await (request.kind === "ask" ? this.#ask(request) : this.#seal(request));
    } finally {
      this.#served -= 1;
    }
  }

  async #ask({ rows, since }: Extract<SealRequest, { kind: "ask" }>): Promise<SealReply> {
    const { store, ring, settings, timers } = this.#parts;
    const answered = await withTimeout(store.askSealed({ rows, since }), WRITE_TIMEOUT_MS, timers, noAnswer);
    if (answered.status === "failed") return { status: "declined", message: answered.message };
    return {
      status: "answered",
      ring: ring.hash(),
      // Read after the store has responded, so that a loss detected in the meantime is included.
      isRecovering: this.#parts.isRecovering(),
      steadyMs: Math.floor(this.#parts.steadyMs()),
      pauseMs: Math.ceil(tombstoneGcGraceMs(settings)),
      mark: answered.mark,
      covered: answered.covered,
    };
  }

  async #stamp(clock: SealClock): Promise<SealReply> {
    const reachedBefore = await this.#parts.stamp(clock);
    if (reachedBefore === undefined)
      return { status: "declined", message: "could not write the GC clock, or has not reached this round" };
    return { status: "stamped", reachedBefore };
  }

  async #seal({ rows }: Extract<SealRequest, { kind: "seal" }>): Promise<SealReply> {
    const sealing = await withTimeout(this.#parts.seal(rows), WRITE_TIMEOUT_MS, this.#parts.timers, noAnswer);
    if (sealing.status === "failed") return { status: "declined", message: sealing.message };
    const { dropped, pruned } = sealing;
    this.#parts.observer.event({ kind: "tombstones_purged", dropped, pruned });
    return { status: "sealed", dropped, pruned };
  }
}

const noAnswer = { status: "failed", message: WRITE_TIMED_OUT } as const;

/** The dependencies of `GcClient`, which sends idempotent GC requests to members, including this node. */
export interface SealCallsDeps extends Runtime {
  readonly rpc: Rpc;
  readonly server: SealServer;
}

const ANSWER_TIMEOUT_MS = 10_000;
const MAX_ATTEMPTS = 3;
const AGAIN_MS = 500;

export class SealCalls {
  readonly #parts: SealCallsDeps;

  constructor(parts: SealCallsDeps) {
    this.#parts = parts;
  }

  /** Resolves to undefined if the member did not respond. Takes about half a minute at most. */
  async ask(member: NodeId, request: SealRequest): Promise<SealReply | undefined> {
    let reply: SealReply | undefined;
    for (let attempt = 1; attempt <= MAX_ATTEMPTS; attempt++) {
      if (attempt > 1) await sleep(AGAIN_MS, this.#parts.timers);
      reply = await this.#askOnce(member, request);
      if (reply !== undefined && reply.status !== "declined") return reply;
    }
    return reply;
  }

  async #askOnce(member: NodeId, request: SealRequest): Promise<SealReply | undefined> {
    const { self, server, rpc } = this.#parts;
    if (member === self) return server.reply(request);
    return (await rpc.call(member, SEAL, request, { timeoutMs: ANSWER_TIMEOUT_MS })).response;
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
  calls: Pick<SealCalls, "ask">,
): Promise<Unstamped | { readonly round: number }> {
  let round = Math.max(1, Math.floor(wallMs));
  for (let attempt = 1; attempt <= MAX_STAMP_ATTEMPTS; attempt++) {
    const stamped = await stampAll(members, { reached: round, passed: 0 }, calls);
    if ("reason" in stamped) return stamped;
    if (stamped.reachedBefore < round) return { round };
    round = stamped.reachedBefore + 1;
  }
  // Concurrent rounds keep advancing the epoch.
  return { node: undefined, reason: "declined" };
}

/**
 * Has all members pass the round, and resolves to undefined on success. Call it a grace period after
 * `reachRound`, so that nodes that are about to join have learned of the round.
 */
export async function passRound(
  members: readonly NodeId[],
  round: number,
  calls: Pick<SealCalls, "ask">,
): Promise<Unstamped | undefined> {
  const stamped = await stampAll(members, { reached: round, passed: round }, calls);
  return "reason" in stamped ? stamped : undefined;
}

/** Why a round was aborted, and the node that caused it, if any. */
export interface Unstamped {
  readonly node: NodeId | undefined;
  readonly reason: NoRoundReason;
}

const MAX_STAMP_ATTEMPTS = 5;

/** Returns the highest epoch that any member had reached before. */
async function stampAll(
  members: readonly NodeId[],
  clock: SealClock,
  calls: Pick<SealCalls, "ask">,
): Promise<Unstamped | { readonly reachedBefore: number }> {
  const replies = await Promise.all(members.map((id) => calls.ask(id, { kind: "stamp", clock })));
  let reachedBefore = 0;
  for (const [i, reply] of replies.entries()) {
    if (reply?.status !== "stamped")
      return { node: members[i], reason: reply === undefined ? "silent" : "declined" };
    reachedBefore = Math.max(reachedBefore, reply.reachedBefore);
  }
  return { reachedBefore };
}

/**
 * `CollectableScan` reads the GC candidates (storage/writer/gc.ts) of the partitions for which this node is
 * the first owner. Each step reads only this many rows, and the caller throttles between steps.
 */
const ROWS_PER_STEP = 512;
const BYTES_PER_GROUP = 512 * 1024;

export class SealableSweep {
  readonly #store: Pick<SealStore, "sealableRows">;
  readonly #ranges: { after: Uint8Array; readonly before: Uint8Array }[];

  readonly #overMs: number;

  /** @param expiredBeforeMs the cluster time up to which values count as expired for good */
  constructor(store: Pick<SealStore, "sealableRows">, ring: RingState, self: NodeId, overMs: number) {
    this.#store = store;
    this.#overMs = overMs;
    this.#ranges = rangesOf(ring, self);
  }

  get isDone(): boolean {
    return this.#ranges.length === 0;
  }

  /** Returns the next rows in order. The list is often empty. */
  async step(): Promise<SealableRead> {
    const range = this.#ranges[0];
    if (range === undefined) return { status: "read", rows: [], next: undefined };
    const read = await this.#store.sealableRows({ ...range, maxRows: ROWS_PER_STEP, overMs: this.#overMs });
    if (read.status === "failed") return read;
    if (read.next === undefined) this.#ranges.shift();
    else range.after = read.next;
    return read;
  }
}

/** Returns the ranges of the partitions whose first owner is `self`, merging adjacent ones. */
function rangesOf(ring: RingState, self: NodeId): { after: Uint8Array; before: Uint8Array }[] {
  const count = ring.current()?.parameters.partitions ?? 0;
  const ranges: { first: number; end: number }[] = [];
  for (let partition = 0; partition < count; partition++) {
    if (ring.preferenceList(partition).owners[0] !== self) continue;
    const last = ranges.at(-1);
    if (last?.end === partition) last.end = partition + 1;
    else ranges.push({ first: partition, end: partition + 1 });
  }
  const leaves = LEAF_COUNT / Math.max(1, count);
  return ranges.map(({ first, end }) => ({ after: boundOf(first * leaves), before: boundOf(end * leaves) }));
}

/** Batches rows into groups, one per request. */
export class SealGroups {
  readonly groups: SealedRow[][] = [];
  #bytes = Infinity;

  add(row: SealedRow): void {
    const bytes = sealedRowShape.maxBytes(row);
    // A single row always fits in a new group, whatever its size.
    if (this.#bytes + bytes > BYTES_PER_GROUP || this.groups.at(-1)!.length >= MAX_SEALED_AT_ONCE) {
      this.groups.push([]);
      this.#bytes = 0;
    }
    // Copied, because the views would keep the reader's entire message in memory.
    const { bucket, key, position } = row;
    this.groups
      .at(-1)!
      .push({ ...row, bucket: bucket.slice(), key: key.slice(), position: position.slice() });
    this.#bytes += bytes;
  }
}
