import { decode, encode } from "../../codec/codec.ts";
import { invariant } from "../../errors.ts";
import { type Database, DatabaseFailure, type OpenedStore, type StoredRow } from "../../ports/database.ts";
import type { DroppedRow } from "../../ports/node-store.ts";
import type { CoordinatedWrite, Merged, Stored, StoreError } from "../../ports/replica-store.ts";
import { type Clock, type Digester, drawId, type MessagePipe, type Random } from "../../ports/runtime.ts";
import { compareBytes } from "../../version/record.ts";
import { ActorMint } from "../../version/vector-clock.ts";
import { TreeWriter } from "../merkle/tree.ts";
import {
  type BatchFacts,
  commandShape,
  type WriteCommand,
  type WriterReply,
  writerReplyShape,
  writesShape,
} from "../messages.ts";
import { type CheckedRow, checkRow, isMarker } from "../rows.ts";
import {
  applyCoordinated,
  applyIncoming,
  type Coordinated,
  type CoordinationTools,
  isCollision,
  type MergedRow,
  type StorageLimits,
  tooLate,
} from "./apply.ts";
import {
  type Batch,
  BatchTable,
  type QueuedWrite,
  rowsAdded,
  rowsCounted,
  rowsDisplaced,
  runsOf,
  stored,
} from "./batch.ts";
import { answerSealed, DueRows, sealRows, type SealTables } from "./gc.ts";
import { HintBudget, HintChanges } from "./hints.ts";
import { StoreLife } from "./identity.ts";
import { RowWatch } from "./row-watch.ts";

/**
 * The engine of the writer thread, which uses group commit to share one fsync among many writes. All queued
 * writes form one transaction, without a timer. The next batch accumulates while a commit waits for the disk,
 * so batches grow exactly when the disk is the bottleneck.
 *
 * `apply` reads, merges and writes the rows, and returns the merged records early so that peers can fsync in
 * parallel. `commit` makes the batch durable and only then acknowledges it. After any failure, no write in
 * the batch is acknowledged, and the actor is rotated because peers may already have seen its dots.
 *
 * The caller drives the thread: it delivers all waiting messages and then calls `apply` and `commit`, until
 * `apply` finds nothing to do. The sender bounds the queue (storage/queues.ts).
 */
interface GroupCommitDeps {
  /** The node's own replicas. */
  readonly data: Database;
  /** The hints for other owners. Every incoming record goes to exactly one of the two databases. */
  readonly hints: Database;
  readonly pipe: MessagePipe;
  readonly hash: Digester;
  readonly random: Random;
  readonly clock: Clock;
  readonly limits: StorageLimits;
  /** Overrides the default in storage/merkle/tree.ts. */
  readonly changesPerFold?: number;
}

/**
 * A batch ends once its commands, or the rows that they produce, reach this size. Both limits are needed
 * because a small write to a key with many siblings produces a large row, and the rows stay in memory until
 * the merged records are sent.
 */
const MAX_BATCH_BYTES = 4 * 1024 * 1024;

export class GroupCommit {
  readonly #parts: GroupCommitDeps;
  readonly #mint: ActorMint;
  readonly #tools: CoordinationTools;
  readonly #tree: TreeWriter;
  readonly #hintBudget: HintBudget;
  readonly #life: StoreLife;
  readonly #watch: RowWatch;
  readonly #due = new DueRows();
  readonly #commandParts: CommandDeps;
  /** The limit on the size of the next batch. It is Infinity unless a batch has encountered corruption. */
  #maxWrites = Infinity;
  /** The write that encountered corruption while alone in its batch. */
  #triedAlone: QueuedWrite | undefined;
  #queue: QueuedWrite[] = [];
  #next = 0;
  #open: Batch | undefined;

  constructor(parts: GroupCommitDeps) {
    this.#parts = parts;
    this.#mint = new ActorMint(drawId(parts.random));
    this.#tree = new TreeWriter(parts.data, parts.changesPerFold);
    const wasReplaced: CoordinationTools["wasReplaced"] = (at, retry, coverage) =>
      this.#open!.data.wasReplaced(at, retry, coverage);
    this.#tools = { ...parts, mint: this.#mint, due: this.#due, wasReplaced };
    this.#life = new StoreLife(parts.data, parts.random, parts.hints);
    this.#watch = new RowWatch(() => drawId(parts.random));
    this.#hintBudget = new HintBudget(parts.hints, parts.limits.maxHintBytes);
    this.#commandParts = {
      life: this.#life,
      hintChanges: new HintChanges(parts, this.#hintBudget),
      check: (table, row) => this.#check(table, row),
      watch: this.#watch,
      due: this.#due,
      hash: parts.hash,
      clock: parts.clock,
    };
    parts.pipe.onMessage((message) => this.#receive(message));
  }

  /** The identity of data.db when this engine was created. */
  get opened(): OpenedStore {
    return this.#life.opened;
  }

  /** The number of queued writes. */
  get waiting(): number {
    return this.#queue.length - this.#next;
  }

  /** Applies the next batch and sends its merged records. Returns false if the queue is empty. */
  apply(): boolean {
    invariant(this.#open === undefined, "a batch was begun before the last one was committed");
    if (this.waiting === 0) return false;
    const batch = this.#cut();
    this.#open = batch;
    try {
      const merged = this.#applyAll(batch);
      if (merged.length > 0) this.#post({ kind: "merged", merged });
      batch.data.flush(this.#parts.hash);
      batch.hints.flush(this.#parts.hash);
      if (batch.data.changed) this.#life.advance();
      if (batch.hints.changed) this.#life.hints.advance();
    } catch (error) {
      this.#open = undefined;
      if (this.#isWorthAgain(batch, error)) this.#halve(batch);
      else this.#fail(batch, error);
    }
    return true;
  }

  /** Commits the open batch, if there is one, and only then acknowledges its writes. */
  commit(): void {
    const batch = this.#open;
    if (batch === undefined) return;
    this.#open = undefined;
    try {
      if (batch.hints.touched) batch.hintBytes = batch.hints.database.usedBytes();
      batch.data.commit();
      this.#life.committed();
      batch.isDataKept = true;
      batch.hints.commit();
      this.#life.hints.committed();
    } catch (error) {
      this.#fail(batch, error);
      return;
    }
    this.#maxWrites *= 2;
    this.#release(batch, undefined);
  }

  #receive(message: Uint8Array): void {
    const { firstCall, commands } = decode(writesShape, message);
    for (let i = 0; i < commands.length; i++)
      this.#queue.push({ call: firstCall + i, command: commands[i]! });
  }

  #cut(): Batch {
    let bytes = 0;
    let end = this.#next;
    const last = Math.min(this.#queue.length, this.#next + this.#maxWrites);
    while (end < last && bytes < MAX_BATCH_BYTES) bytes += commandShape.maxBytes(this.#queue[end++]!.command);
    const writes = this.#queue.slice(this.#next, end);
    this.#next = end;
    if (end === this.#queue.length) {
      this.#queue = [];
      this.#next = 0;
    }
    const { data, hints, clock } = this.#parts;
    const startMs = clock.monotonicMs();
    const followers = { due: this.#due, watch: this.#watch };
    const tables = {
      data: new BatchTable(data, { ...followers, tree: this.#tree }),
      hints: new BatchTable(hints, followers),
    };
    this.#hintBudget.startBatch();
    const facts = { hintsRefused: 0, hintBytes: undefined, isDataKept: false };
    return { startMs, writes, bytes, ...tables, results: [], answers: [], ...facts };
  }

  #applyAll(batch: Batch): { call: number; result: Merged }[] {
    const merged: { call: number; result: Merged }[] = [];
    let rowBytes = 0;
    for (const { call, command } of batch.writes) {
      if (rowBytes >= MAX_BATCH_BYTES) {
        const left = batch.writes.splice(batch.results.length);
        for (const { command: later } of left) batch.bytes -= commandShape.maxBytes(later);
        this.#putBack(left);
        break;
      }
      if (command.kind !== "coordinate" && command.kind !== "store") {
        batch.results.push(applyCommand({ call, command }, batch, this.#commandParts));
        continue;
      }
      const { hintFor, position } = command.kind === "coordinate" ? command.write : command.incoming;
      const table = hintFor.length > 0 ? batch.hints : batch.data;
      let { row, checked } = this.#before(table, position);
      if (command.kind === "store") {
        let arrived = applyIncoming(checked, command.incoming, this.#tools);
        if (isCollision(arrived)) {
          ({ row, checked } = this.#ownBefore(table, position));
          arrived = applyIncoming(checked, command.incoming, this.#tools);
        }
        const applied = this.#withinBudget(batch, { table, row, applied: arrived });
        batch.results.push(keep(table, { position, row, checked }, applied, command.incoming.rewrite));
        rowBytes += bytesOf(applied);
        continue;
      }
      let coordinated = this.#coordinate(checked, command.write);
      if (isCollision(coordinated)) {
        ({ row, checked } = this.#ownBefore(table, position));
        coordinated = this.#coordinate(checked, command.write);
      }
      const applied = this.#withinBudget(batch, { table, row, applied: coordinated });
      batch.results.push(keep(table, { position, row, checked }, applied));
      rowBytes += bytesOf(applied);
      merged.push({ call, result: handedOut(applied) });
    }
    return merged;
  }

  /**
   * Reads the row that a write modifies. A corrupt row is not attributed to this key if both its record and
   * its position column indicate another position.
   */
  #before(table: BatchTable, position: Uint8Array): RowBefore {
    const row = table.read(position);
    const checked = checkRow(row, this.#parts.hash);
    return checked.state === "corrupt" ? this.#ownBefore(table, position) : { row, checked };
  }

  #ownBefore(table: BatchTable, position: Uint8Array): RowBefore {
    const row = table.readOwn(position, this.#parts.hash);
    return { row, checked: this.#check(table, row) };
  }

  #coordinate(before: CheckedRow, write: CoordinatedWrite): Coordinated {
    // Checked only after reading the row, because beginning the transaction may be what took so long.
    const isLate = this.#parts.clock.monotonicMs() > (write.mintBeforeMs ?? Infinity);
    return isLate ? tooLate : applyCoordinated(before, write, this.#tools);
  }

  #withinBudget<T extends Coordinated | MergedRow>(
    batch: Batch,
    { table, row, applied }: { table: BatchTable; row: StoredRow | undefined; applied: T },
  ): T | StoreError {
    if (table !== batch.hints || !applied.ok || applied.row === undefined) return applied;
    const refusal = this.#hintBudget.refusalOf(row, applied.row, "copy");
    if (refusal === undefined) return applied;
    batch.hintsRefused += 1;
    return refusal;
  }

  #check(table: BatchTable, row: StoredRow | undefined): CheckedRow {
    const checked = checkRow(row, this.#parts.hash);
    if (checked.state === "corrupt") table.foundCorrupt(row!);
    return checked;
  }

  #release(batch: Batch, failed: BatchFacts["failure"]): void {
    const { data, hints, answers } = batch;
    if (failed === undefined && answers.length > 0) this.#post({ kind: "answered", answers });
    const facts: BatchFacts = {
      writes: batch.writes.length,
      bytes: batch.bytes,
      durationMs: Math.max(0, this.#parts.clock.monotonicMs() - batch.startMs),
      rowsAdded: rowsAdded(batch, failed === undefined),
      rowsCounted: rowsCounted(batch, failed === undefined),
      rowsDisplaced: rowsDisplaced(batch, failed === undefined),
      dataRowsCorrupt: data.rowsCorrupt,
      hintRowsCorrupt: hints.rowsCorrupt,
      areRowsRestored: data.areRowsRestored || hints.areRowsRestored,
      retriesDropped: data.retriesDropped + hints.retriesDropped,
      hintsRefused: batch.hintsRefused,
      hintBytes: batch.hintBytes,
      failure: failed,
      at: this.#life.point,
    };
    this.#post({ kind: "settled", batch: facts, runs: runsOf(batch) });
  }

  #post(reply: WriterReply): void {
    this.#parts.pipe.post(encode(writerReplyShape, reply));
  }

  /**
   * A write that hits a corrupt page must not fail the rest of its batch. That write is retried too, because
   * the database rebuilds its indexes in the next transaction. A retry is no longer possible once merged
   * records have been sent.
   */
  #isWorthAgain({ writes, results }: Batch, error: unknown): boolean {
    const isDamage = error instanceof DatabaseFailure && error.code === "damaged";
    return (
      isDamage && results.length < writes.length && (writes.length > 1 || writes[0] !== this.#triedAlone)
    );
  }

  /**
   * Bisects the batch until the failing write is alone, which takes only a few extra commits for any batch
   * size.
   */
  #halve(batch: Batch): void {
    this.#rollback(batch);
    if (batch.writes.length === 1) this.#triedAlone = batch.writes[0];
    this.#putBack(batch.writes);
    this.#maxWrites = Math.ceil(batch.writes.length / 2);
  }

  #putBack(writes: readonly QueuedWrite[]): void {
    this.#queue = [...writes, ...this.#queue.slice(this.#next)];
    this.#next = 0;
  }

  #rollback({ data, hints }: Batch): void {
    for (const table of [data, hints]) table.rollback();
    this.#mint.renew(drawId(this.#parts.random));
    this.#life.failed();
    this.#life.hints.failed();
  }

  /**
   * Fails every write in the batch, although some may have reached the disk. Any error other than a database
   * error is a bug, and is rethrown.
   */
  #fail(batch: Batch, error: unknown): void {
    this.#rollback(batch);
    if (!(error instanceof DatabaseFailure)) throw error;
    const code = error.code === "disk_full" ? "read_only" : "storage_failed";
    const result: StoreError = { ok: false, code, message: error.message };
    batch.results.length = 0;
    for (const _ of batch.writes) batch.results.push(result);
    this.#release(batch, { code: error.code, message: error.message });
  }
}

interface RowBefore {
  readonly row: StoredRow | undefined;
  readonly checked: CheckedRow;
}

/** Writes the new row, if the command produced one. */
function keep(
  table: BatchTable,
  { position, row, checked }: RowBefore & Pick<StoredRow, "position">,
  applied: Coordinated | MergedRow,
  rewrite = false,
): Stored {
  if (!applied.ok) return applied;
  if (applied.row !== undefined) {
    table.replace(row, applied.row, rewrite);
    const before = checked.state === "sound" ? checked.record : undefined;
    table.recordChanged(position, before, applied.after);
  }
  for (const attempt of applied.retries?.toLog ?? []) table.logReplaced(position, attempt);
  table.retriesDropped += applied.retries?.dropped ?? 0;
  return stored;
}

function bytesOf(applied: Coordinated | MergedRow): number {
  return applied.ok ? (applied.row?.record.length ?? 0) : 0;
}

function handedOut(applied: Coordinated): Merged {
  if (!applied.ok) return applied;
  return { ok: true, record: applied.record, dot: applied.dot };
}

/** What commands need in addition to the tables of their batch. */
interface CommandDeps extends Omit<SealTables, "data" | "hints"> {
  readonly life: StoreLife;
  readonly hintChanges: HintChanges;
}

/** A command that does not carry a client's write or a replica's record. */
interface QueuedCommand {
  readonly call: number;
  readonly command: Exclude<WriteCommand, { kind: "coordinate" | "store" }>;
}

function applyCommand({ call, command }: QueuedCommand, batch: Batch, parts: CommandDeps): Stored {
  const { data, hints, answers } = batch;
  const { life, hintChanges, hash } = parts;
  switch (command.kind) {
    case "rebuild":
      data.rebuildLeaves(command.leaves, hash);
      return stored;
    case "reread":
      data.reread(command.leaf);
      return stored;
    case "identity":
      life.change(command.identity);
      data.change();
      return stored;
    case "reach_seals":
      life.reach(command.clock);
      data.change();
      hints.change();
      return stored;
    case "accept_hints":
      life.hints.accept();
      data.change();
      return stored;
    case "drop":
      dropRows(batch, command.rows, hash);
      return stored;
    case "mend":
      return hintChanges.mend(batch, command.place);
    case "forget":
    case "mark":
      return hintChanges.changeOwners(batch, command);
    case "ask_sealed":
      answers.push({ call, answer: answerSealed(command.question, { ...parts, data, hints }) });
      return stored;
    case "seal":
      answers.push({ call, answer: sealRows(command.rows, { ...parts, data, hints }) });
      return stored;
    case "relist":
      parts.due.relist(command.positions, { ...parts, data, hints });
      return stored;
    case "sweep":
      answers.push({ call, answer: parts.due.sweep(command.sweep, { ...parts, data, hints }) });
      return stored;
  }
}

/**
 * Deletes rows of data.db that all their owners have (ports/node-store.ts). The digest identifies the version
 * that the owners confirmed, so a row whose digest has changed since is kept.
 */
function dropRows(
  { data, hints }: { readonly data: BatchTable; readonly hints: BatchTable },
  rows: readonly DroppedRow[],
  hash: Digester,
): void {
  for (const { position, digest, isUnread = false } of rows) {
    const row = data.read(position);
    if (row === undefined || compareBytes(row.digest, digest) !== 0) continue;
    const checked = checkRow(row, hash);
    if (checked.state === "corrupt") data.foundCorrupt(row);
    else if (isUnread) {
      data.replace(row, row, true);
      continue;
    }
    data.replace(row, undefined);
    if (checked.state === "sound") data.recordChanged(position, checked.record, undefined);
    // A hint marker refers to this row, which every owner now has, so it is deleted too.
    const marker = hints.read(position);
    if (marker !== undefined && isMarker(marker)) hints.replace(marker, undefined);
  }
}
