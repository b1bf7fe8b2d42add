import { decode, type Shape, type StorePoint } from "../codec/codec.ts";
import { invariant } from "../errors.ts";
import type { NodeId } from "../node-id.ts";
import type { KeptIdentity, OpenedStore, SealClock } from "../ports/database.ts";
import type { CoreEvent, Observer } from "../ports/events.ts";
import type {
  DeliveredHint,
  DroppedRow,
  HintBatch,
  HintPlace,
  HintQuery,
  NodeStore,
  PageStore,
  SealableQuery,
  SealableRead,
  SealedAnswer,
  SealedQuestion,
  Sealing,
  Sweep,
  Swept,
} from "../ports/node-store.ts";
import type {
  CoordinatedWrite,
  IncomingRecord,
  LeafRange,
  LeafRowsQuery,
  LeafRowsRead,
  LeavesRead,
  Merged,
  MissedByOwners,
  ReadError,
  RecordsQuery,
  RecordsRead,
  ReplicaQuery,
  ReplicaRead,
  RootsRead,
  Stored,
  StoreError,
  VerifyQuery,
  VerifyRead,
} from "../ports/replica-store.ts";
import type { MessagePipe, Timers, Runtime } from "../ports/runtime.ts";
import type { PageQuery, PageRead } from "../ports/scan.ts";
import type { Throttle } from "../scheduling.ts";
import type { SealedRow, WatchMark } from "../version/gc.ts";
import {
  type BatchFacts,
  type BulkAnswers,
  type BulkKind,
  type BulkQuery,
  MAX_SEALED_ROWS,
  sealedAnswerShape,
  sealingShape,
  sweptShape,
  type WriteCommand,
} from "./messages.ts";
import {
  bulkQuestion,
  type CorruptRows,
  ReadLane,
  type ReadLaneLimits,
  TAKEN_READ_ONLY,
  WriteLane,
  type WriteLaneLimits,
} from "./queues.ts";
import { addCounts, noRows, recounted, type RowCounts } from "./rows.ts";
import { storedWithin } from "./timeouts.ts";

/**
 * The network thread's client for the storage threads. It sends commands to the writer and the readers as
 * packed messages, returns their results as values, and turns their reports into events. While the disk is
 * full, it rejects writes before they cost anything.
 */
interface StoreClientDeps extends Pick<Runtime, "clock" | "timers" | "observer"> {
  readonly writer: MessagePipe;
  /** One pipe per reader thread; at least one. */
  readonly readers: readonly MessagePipe[];
  readonly limits?: StoreClientLimits;
  /** The row counts when the databases were opened. Defaults to zero. */
  readonly rows?: RowCounts | undefined;
  /** The bytes in use in hints.db when it was opened. */
  readonly hintBytes?: number | undefined;
  /** The identity of data.db when it was opened. */
  readonly opened: OpenedStore;
}

interface StoreClientLimits {
  readonly writes: WriteLaneLimits;
  readonly reads: ReadLaneLimits;
}

export const defaultStoreClientLimits: StoreClientLimits = {
  writes: { maxWrites: 16_384, maxBytes: 64 * 1024 * 1024, maxMessages: 2 },
  reads: { maxQueries: 16_384, maxMessagesPerReader: 2, maxBulkWaitMs: 30_000 },
};

/** With 100 million rows, a leaf has about 400 of them, which takes the writer a millisecond. */
const LEAVES_PER_REBUILD = 16;

const overloaded: StoreError = {
  ok: false,
  code: "overloaded",
  message: "too many writes wait for this node's disk: retry",
};

export class StoreClient implements NodeStore {
  readonly #writes: WriteLane;
  readonly #reads: ReadLane;
  readonly #timers: Timers;
  readonly #observer: Observer;
  #refusal: StoreError | undefined;
  #onRowsRestored: () => void = () => undefined;
  #rows: RowCounts;
  #hintBytes: number;
  readonly #opened: OpenedStore;
  #point: StorePoint;

  constructor({
    writer,
    readers,
    clock,
    timers,
    observer,
    limits = defaultStoreClientLimits,
    rows = noRows,
    hintBytes = 0,
    opened,
  }: StoreClientDeps) {
    this.#timers = timers;
    this.#observer = observer;
    this.#rows = rows;
    this.#hintBytes = hintBytes;
    this.#opened = opened;
    this.#point = opened;
    const onBatch = (batch: BatchFacts): void => this.#observeBatch(batch);
    this.#writes = new WriteLane({ pipe: writer, clock, timers, limits: limits.writes, onBatch });
    const onCorrupt = (found: CorruptRows): void => corruptRows(found).forEach((row) => observer.event(row));
    this.#reads = new ReadLane({ pipes: readers, timers, limits: limits.reads, onCorrupt });
  }

  coordinate(write: CoordinatedWrite): { merged: Promise<Merged>; durable: Promise<Stored> } {
    let merged!: (result: Merged) => void;
    let settled!: (result: Stored) => void;
    const answers = {
      merged: new Promise<Merged>((resolve) => (merged = resolve)),
      durable: new Promise<Stored>((resolve) => (settled = resolve)),
    };
    const refusal = this.#refusalOf({ command: { kind: "coordinate", write }, merged, settled });
    if (refusal === undefined) return answers;
    merged(refusal);
    settled(refusal);
    return answers;
  }

  store(incoming: IncomingRecord): Promise<Stored> {
    return this.#settled({ kind: "store", incoming });
  }

  mark(missed: MissedByOwners): Promise<Stored> {
    return this.#settled({ kind: "mark", missed });
  }

  forgetHint(hint: DeliveredHint): Promise<Stored> {
    return this.#settledInTime({ kind: "forget", hint });
  }

  mendHint(place: HintPlace): Promise<Stored> {
    return this.#settledInTime({ kind: "mend", place });
  }

  acceptHints(): Promise<Stored> {
    return this.#settledInTime({ kind: "accept_hints" });
  }

  /** Counts the deleted keys in data.db, on a reader thread. */
  countTombstones(): Promise<BulkAnswers["tombstones"]> {
    return this.#ask("tombstones", undefined);
  }

  dropRows(rows: readonly DroppedRow[]): Promise<Stored> {
    return this.#settled({
      kind: "drop",
      rows: rows.map(({ isUnread = false, ...row }) => ({ ...row, isUnread })),
    });
  }

  read(query: ReplicaQuery): Promise<ReplicaRead> {
    return new Promise((answer) => this.#reads.submit(query, answer));
  }

  hintOwners(): readonly NodeId[] {
    return [...this.#rows.hintsByOwner.keys()] as NodeId[];
  }

  hintsFor(query: HintQuery): Promise<HintBatch> {
    return this.#ask("hints", query);
  }

  hintsCounted(owner: NodeId): number {
    return this.#rows.hintsByOwner.get(owner) ?? 0;
  }

  partitionRoots(partitions: number): Promise<RootsRead> {
    return this.#ask("roots", partitions);
  }

  leafHashes(range: LeafRange): Promise<LeavesRead> {
    return this.#ask("leaves", range);
  }

  rowsOfLeaves(query: LeafRowsQuery): Promise<LeafRowsRead> {
    return this.#ask("rows", query);
  }

  recordsAt(query: RecordsQuery): Promise<RecordsRead> {
    return this.#ask("records", query);
  }

  verifyRows(query: VerifyQuery): Promise<VerifyRead> {
    return this.#ask("verify", query);
  }

  /** Sends a series of small commands, so that puts can run in between. */
  async rebuildLeaves(leaves: readonly number[]): Promise<Stored> {
    let last: Stored = { ok: true };
    for (let i = 0; i < leaves.length && last.ok; i += LEAVES_PER_REBUILD) {
      last = await this.#settledInTime({ kind: "rebuild", leaves: leaves.slice(i, i + LEAVES_PER_REBUILD) });
    }
    return last;
  }

  rereadRows(leaf: number): Promise<Stored> {
    return this.#settledInTime({ kind: "reread", leaf });
  }

  relistRows(positions: readonly Uint8Array[]): Promise<Stored> {
    return this.#settledInTime({ kind: "relist", positions });
  }

  sealableRows(query: SealableQuery): Promise<SealableRead> {
    return this.#ask("sealable", query);
  }

  readPage(query: PageQuery): Promise<PageRead> {
    return this.#ask("page", query);
  }

  /** Sends a series of small commands, like `rebuildLeaves`. */
  async askSealed({ rows, since }: SealedQuestion): Promise<SealedAnswer> {
    const covered: boolean[] = [];
    let mark: WatchMark = { life: "", at: 0 };
    for (let i = 0; i < rows.length; i += MAX_SEALED_ROWS) {
      const question = { rows: rows.slice(i, i + MAX_SEALED_ROWS), since };
      const answered = await this.#answered({ kind: "ask_sealed", question }, sealedAnswerShape);
      if (answered.status === "failed") return answered;
      covered.push(...answered.answer.covered);
      ({ mark } = answered.answer);
    }
    return { status: "answered", covered, mark };
  }

  async seal(rows: readonly SealedRow[]): Promise<Sealing> {
    const sum = { dropped: 0, pruned: 0 };
    for (let i = 0; i < rows.length; i += MAX_SEALED_ROWS) {
      const command = { kind: "seal", rows: rows.slice(i, i + MAX_SEALED_ROWS) } as const;
      const answered = await this.#answered(command, sealingShape);
      if (answered.status === "failed") return answered;
      sum.dropped += answered.answer.dropped;
      sum.pruned += answered.answer.pruned;
    }
    return { status: "sealed", ...sum };
  }

  async sweep(sweep: Sweep): Promise<Swept> {
    const answered = await this.#answered({ kind: "sweep", sweep }, sweptShape);
    return answered.status === "failed" ? answered : { status: "swept", ...answered.answer };
  }

  onRowsRestored(listener: () => void): void {
    this.#onRowsRestored = listener;
  }

  oldestWriteAgeMs(): number {
    return this.#writes.oldestAgeMs();
  }

  /** The number of pending writes and reads. */
  get pending(): number {
    return this.#writes.pending + this.#reads.pending;
  }

  /** The row counts that the writer last reported. */
  rows(): RowCounts {
    return this.#rows;
  }

  opened(): OpenedStore {
    return this.#opened;
  }

  point(): StorePoint {
    return this.#point;
  }

  keepIdentity(identity: KeptIdentity): Promise<Stored> {
    return this.#settledInTime({ kind: "identity", identity });
  }

  reachSeals(clock: SealClock): Promise<Stored> {
    return this.#settledInTime({ kind: "reach_seals", clock });
  }

  /** The bytes in use in hints.db, as last reported by the writer. */
  hintBytes(): number {
    return this.#hintBytes;
  }

  /**
   * Rejects all further writes with `error`, or accepts them again if it is undefined. If the disk is merely
   * full (`read_only`), commands that free space are still accepted, since hints may be what filled it.
   */
  refuseWrites(refusal: StoreError | undefined): void {
    this.#refusal = refusal;
  }

  /** Call this when the storage threads are gone. Fails all pending operations and all future writes. */
  fail(message: string): void {
    this.#refusal = { ok: false, code: "storage_failed", message };
    this.#writes.fail(message);
    this.#reads.fail(message);
  }

  #ask<K extends BulkKind>(kind: K, query: BulkQuery<K>): Promise<BulkAnswers[K]> {
    return new Promise((answer) => this.#reads.submitBulk(bulkQuestion(kind, query, answer)));
  }

  #settled(command: WriteCommand, answered?: (answer: Uint8Array) => void): Promise<Stored> {
    return new Promise((settled) => {
      const refusal = this.#refusalOf({ command, merged: undefined, answered, settled });
      if (refusal !== undefined) settled(refusal);
    });
  }

  async #answered<T>(
    command: WriteCommand,
    shape: Shape<T>,
  ): Promise<{ status: "answered"; answer: T } | ReadError> {
    let answer: T | undefined;
    const stored = await this.#settled(command, (bytes) => (answer = decode(shape, bytes)));
    if (!stored.ok) return { status: "failed", message: stored.message };
    invariant(answer !== undefined, "the writer settled a question without an answer to it");
    return { status: "answered", answer };
  }

  #settledInTime(command: WriteCommand): Promise<Stored> {
    return storedWithin(this.#settled(command), this.#timers);
  }

  #refusalOf(write: Parameters<WriteLane["submit"]>[0]): StoreError | undefined {
    const refusal = this.#refusal;
    if (refusal !== undefined && !(refusal.code === "read_only" && TAKEN_READ_ONLY.has(write.command.kind)))
      return refusal;
    return this.#writes.submit(write) ? undefined : overloaded;
  }

  #observeBatch(batch: BatchFacts): void {
    this.#point = batch.at;
    // This applies even to a failed batch, because data.db may have been committed before hints.db failed.
    if (batch.areRowsRestored) this.#onRowsRestored();
    this.#rows = recounted(addCounts(this.#rows, batch.rowsAdded), batch.rowsCounted);
    if (batch.failure === undefined) this.#hintBytes = batch.hintBytes ?? this.#hintBytes;
    for (const event of batchEvents(batch, this.#hintBytes)) this.#observer.event(event);
  }
}

/** Converts a batch's stats to events. `hintBytes` is the size of hints.db after the batch. */
function batchEvents(batch: BatchFacts, hintBytes: number): CoreEvent[] {
  const events: CoreEvent[] = [];
  if (batch.hintsRefused > 0) events.push({ kind: "hints_rejected", count: batch.hintsRefused, hintBytes });
  events.push(...corruptRows(batch));
  for (const database of ["data", "hints"] as const) {
    const rowsDisplaced = batch.rowsDisplaced[database];
    if (rowsDisplaced !== undefined) events.push({ kind: "indexes_rebuilt", database, rowsDisplaced });
  }
  const { writes, bytes, durationMs, failure } = batch;
  if (failure !== undefined) events.push({ kind: "commit_failed", ...failure });
  else events.push({ kind: "batch_committed", writes, bytes, durationMs });
  if (failure === undefined && batch.retriesDropped > 0)
    events.push({ kind: "retries_dropped", count: batch.retriesDropped });
  return events;
}

export function corruptRows({ dataRowsCorrupt, hintRowsCorrupt }: CorruptRows): CoreEvent[] {
  return [
    ...Array.from({ length: dataRowsCorrupt }, () => ({ kind: "row_corrupt", database: "data" }) as const),
    ...Array.from({ length: hintRowsCorrupt }, () => ({ kind: "row_corrupt", database: "hints" }) as const),
  ];
}

/**
 * Reads the pages of all scans one at a time, throttled. However many clients scan, they occupy at most one
 * reader, and only half of its time while the node has other clients.
 */
export class PacedPages implements PageStore {
  readonly #parts: PacedPagesDeps;
  /** Resolves when the next page may be read. */
  #turn: Promise<void> = Promise.resolve();
  #waiting = 0;

  constructor(parts: PacedPagesDeps) {
    this.#parts = parts;
  }

  async readPage(query: PageQuery): Promise<PageRead> {
    if (this.#waiting >= MAX_WAITING) return crowded;
    const { store, clock, throttle } = this.#parts;
    this.#waiting += 1;
    const step = this.#turn.then(async () => ({
      startedMs: clock.monotonicMs(),
      page: await store.readPage(query),
    }));
    this.#turn = step.then(({ startedMs }) => throttle.afterStep(startedMs));
    const { page } = await step;
    this.#waiting -= 1;
    return page;
  }
}

interface PacedPagesDeps extends Pick<Runtime, "clock"> {
  readonly store: PageStore;
  readonly throttle: Throttle;
}

/**
 * Each page takes up to 50 ms plus the throttle's pause. Beyond this limit, the coordinator tries another
 * owner.
 */
const MAX_WAITING = 16;
const crowded: PageRead = { status: "failed", message: "too many scans wait for this node's disk: retry" };
