import { decode, encode } from "../codec/codec.ts";
import { invariant } from "../errors.ts";
import type { Merged, ReplicaQuery, ReplicaRead, Stored } from "../ports/replica-store.ts";
import type { MessagePipe, Runtime } from "../ports/runtime.ts";
import {
  type BatchFacts,
  type BulkAnswers,
  bulkAnswerShapes,
  type BulkKind,
  type BulkQuery,
  commandShape,
  decodeAnswers,
  questionShape,
  type ReaderQuestion,
  type WriteCommand,
  writerReplyShape,
  writesShape,
} from "./messages.ts";

/**
 * The network thread's end of the pipes to the reader threads. The queries of a tick leave in one message,
 * to the reader with the least to do. While that one has as many messages as it may have, the next message
 * gathers queries.
 *
 * A bulk question (hints, the Merkle tree) is a message of its own. It leaves after the queries, because no
 * client waits for it. Questions about the tree and parts of scans take longest. Only one of them is under
 * way at a time, so that another reader is free for gets. All questions together are bounded.
 *
 * Queries that keep all readers busy go first only `MAX_PASSED_OVER` times. Otherwise no repair would run
 * under such a load.
 *
 * A bulk question fails after `maxBulkWaitMs`. Its caller works in turns, and a disk that does not answer
 * must not hold a turn for ever. The reader still owes its answer. Until that comes, gets go to another
 * reader if there is one.
 */
interface ReadLaneDeps extends Pick<Runtime, "timers"> {
  readonly pipes: readonly MessagePipe[];
  readonly limits: ReadLaneLimits;
  /** Called with each answer: the number of rows that failed their check. */
  onCorrupt(rows: CorruptRows): void;
}

export interface ReadLaneLimits {
  /** Most unanswered queries and bulk questions; more fail as overloaded. */
  readonly maxQueries: number;
  /** Most messages on their way to or in one reader at once. */
  readonly maxMessagesPerReader: number;
  /** Time until a bulk question fails, from the moment it is submitted. */
  readonly maxBulkWaitMs: number;
}

type Answer = (read: ReplicaRead) => void;

interface AskedRead {
  readonly query: ReplicaQuery;
  readonly answer: Answer;
}

/** The calls that wait for the answer to one message. */
type Waiting = readonly AskedRead[] | AskedBulk;

interface AskedBulk {
  readonly question: BulkQuestion;
  readonly cancel: () => void;
  /** The question has failed. Its answer is dropped if it still comes. */
  isOverdue: boolean;
}

interface ReaderEnd {
  readonly pipe: MessagePipe;
  /** Message by message, oldest first. */
  readonly unanswered: Waiting[];
}

const overloaded = { status: "failed", message: "too many reads wait for this node's disk: retry" } as const;

const MAX_PASSED_OVER = 16;

export class ReadLane {
  readonly #parts: ReadLaneDeps;
  readonly #readers: readonly ReaderEnd[];
  #asked: AskedRead[] = [];
  readonly #bulk: AskedBulk[] = [];
  #pending = 0;
  #turn = 0;
  /** Messages of queries that left while a bulk question could have. */
  #passedOver = 0;
  #flushScheduled = false;
  readonly #flushNow = (): void => {
    this.#flushScheduled = false;
    this.#flush();
  };

  constructor(parts: ReadLaneDeps) {
    invariant(parts.pipes.length > 0, "a store needs at least one reader");
    this.#parts = parts;
    this.#readers = parts.pipes.map((pipe) => ({ pipe, unanswered: [] }));
    for (const reader of this.#readers) reader.pipe.onMessage((message) => this.#receive(reader, message));
  }

  get pending(): number {
    return this.#pending;
  }

  submit(query: ReplicaQuery, answer: Answer): void {
    if (this.#pending >= this.#parts.limits.maxQueries) {
      answer(overloaded);
      return;
    }
    this.#pending += 1;
    this.#asked.push({ query, answer });
    this.#scheduleFlush();
  }

  submitBulk(question: BulkQuestion): void {
    if (this.#pending >= this.#parts.limits.maxQueries) {
      question.failed(overloaded.message);
      return;
    }
    this.#pending += 1;
    const { timers, limits } = this.#parts;
    const cancel = timers.after(limits.maxBulkWaitMs, () => this.#overdue(asked));
    const asked: AskedBulk = { question, cancel, isOverdue: false };
    this.#bulk.push(asked);
    this.#scheduleFlush();
  }

  /** The reader threads are gone: answers all unanswered questions. */
  fail(message: string): void {
    const waiting = [
      ...this.#readers.flatMap(({ unanswered }) => unanswered),
      this.#asked,
      ...this.#bulk.splice(0),
    ];
    for (const reader of this.#readers) reader.unanswered.length = 0;
    this.#asked = [];
    this.#pending = 0;
    for (const each of waiting) {
      if ("question" in each) {
        each.cancel();
        if (!each.isOverdue) each.question.failed(message);
      } else for (const { answer } of each) answer({ status: "failed", message });
    }
  }

  #overdue(asked: AskedBulk): void {
    asked.isOverdue = true;
    this.#pending -= 1;
    const waitsAt = this.#bulk.indexOf(asked);
    if (waitsAt >= 0) this.#bulk.splice(waitsAt, 1);
    asked.question.failed(
      `this node's disk did not answer in ${this.#parts.limits.maxBulkWaitMs / 1_000} s: check whether it hangs`,
    );
  }

  #scheduleFlush(): void {
    if (this.#flushScheduled) return;
    this.#flushScheduled = true;
    this.#parts.timers.soon(this.#flushNow);
  }

  #flush(): void {
    if (this.#passedOver >= MAX_PASSED_OVER) this.#sendBulk();
    if (this.#asked.length > 0) {
      const reader = this.#idlest();
      if (reader === undefined) return;
      const message = encode(questionShape, { kind: "gets", queries: this.#asked.map(({ query }) => query) });
      reader.unanswered.push(this.#asked);
      this.#asked = [];
      reader.pipe.post(message);
      this.#passedOver = this.#nextBulk() < 0 ? 0 : this.#passedOver + 1;
    }
    this.#sendBulk();
  }

  #sendBulk(): void {
    for (let next = this.#nextBulk(); next >= 0; next = this.#nextBulk()) {
      const reader = this.#idlest();
      if (reader === undefined) return;
      const [asked] = this.#bulk.splice(next, 1);
      this.#passedOver = 0;
      reader.unanswered.push(asked!);
      reader.pipe.post(asked!.question.encode());
    }
  }

  /** Index of the bulk question that may leave next; -1 if there is none. */
  #nextBulk(): number {
    if (this.#bulk.length === 0) return -1;
    const isLong = (each: Waiting): boolean => "question" in each && each.question.kind !== "hints";
    const mayAskLong = !this.#readers.some(({ unanswered }) => unanswered.some(isLong));
    return this.#bulk.findIndex((asked) => mayAskLong || !isLong(asked));
  }

  /**
   * Equally idle readers take turns. A reader with an overdue question comes after all others. Undefined if
   * the idlest has as many messages as it may have: it will still be free before the others.
   */
  #idlest(): ReaderEnd | undefined {
    let idlest: ReaderEnd | undefined;
    const count = this.#readers.length;
    for (let i = 0; i < count; i++) {
      const reader = this.#readers[(this.#turn + i) % count]!;
      if (idlest === undefined || loadOf(reader) < loadOf(idlest)) idlest = reader;
    }
    this.#turn = (this.#turn + 1) % count;
    return idlest!.unanswered.length < this.#parts.limits.maxMessagesPerReader ? idlest : undefined;
  }

  #receive(reader: ReaderEnd, message: Uint8Array): void {
    const waiting = reader.unanswered.shift();
    if (waiting === undefined) return; // failed in the meantime
    if ("question" in waiting) this.#receiveBulk(waiting, message);
    else this.#receiveReads(waiting, message);
    if (this.#asked.length > 0 || this.#bulk.length > 0) this.#scheduleFlush();
  }

  #receiveReads(waiting: readonly AskedRead[], message: Uint8Array): void {
    const answered = decodeAnswers(message);
    const { length } = answered.reads;
    invariant(length > 0 && length <= waiting.length, "a reader answered nothing, or more than it was asked");
    this.#pending -= length;
    if (length < waiting.length) this.#asked = [...waiting.slice(length), ...this.#asked];
    for (let i = 0; i < length; i++) waiting[i]!.answer(answered.reads[i]!);
    this.#parts.onCorrupt(answered);
  }

  #receiveBulk({ question, cancel, isOverdue }: AskedBulk, message: Uint8Array): void {
    if (isOverdue) return;
    cancel();
    this.#pending -= 1;
    this.#parts.onCorrupt(question.answered(message));
  }
}

/** How long a new message would wait at this reader, in messages of gets. */
function loadOf({ unanswered }: ReaderEnd): number {
  return unanswered.reduce((load, each) => load + ("question" in each ? loadOfBulk(each) : 1), 0);
}

function loadOfBulk({ question, isOverdue }: AskedBulk): number {
  if (isOverdue) return HANGING_LOAD;
  return question.kind === "page" || question.kind === "tombstones" ? PAGE_LOAD : 1;
}

const PAGE_LOAD = 100;
const HANGING_LOAD = 1_000;

/** Rows that failed their check while something was read. */
export interface CorruptRows {
  readonly dataRowsCorrupt: number;
  readonly hintRowsCorrupt: number;
}

/**
 * A question that is a message of its own to a reader: its answer is large, and no client waits for it.
 * Either `answered` or `failed` is called, once.
 */
interface BulkQuestion {
  readonly kind: BulkKind;
  encode(): Uint8Array;
  answered(message: Uint8Array): CorruptRows;
  failed(message: string): void;
}

export function bulkQuestion<K extends BulkKind>(
  kind: K,
  query: BulkQuery<K>,
  answer: (read: BulkAnswers[K]) => void,
): BulkQuestion {
  return {
    kind,
    encode: () => encode(questionShape, { kind, query } as ReaderQuestion),
    answered: (message) => {
      const answered = decode(bulkAnswerShapes[kind], message);
      answer(answered);
      return corruptRowsOf(answered);
    },
    failed: (message) => answer({ status: "failed", message }),
  };
}

function corruptRowsOf(answer: BulkAnswers[BulkKind]): CorruptRows {
  if ("corrupt" in answer) return { dataRowsCorrupt: answer.corrupt.length, hintRowsCorrupt: 0 };
  const rotten = "rotten" in answer ? answer.rotten : [];
  const dataRowsCorrupt = rotten.filter(({ database }) => database === "data").length;
  return { dataRowsCorrupt, hintRowsCorrupt: rotten.length - dataRowsCorrupt };
}

/**
 * The network thread's end of the pipe to the writer thread. The writes of a tick leave in one message. While
 * `maxMessages` messages are unanswered, the next one gathers writes. So messages grow under load, as batches
 * do. Writes and bytes are bounded, and so is the writer's queue at the other end.
 */
interface WriteLaneDeps extends Pick<Runtime, "clock" | "timers"> {
  readonly pipe: MessagePipe;
  readonly limits: WriteLaneLimits;
  onBatch(batch: BatchFacts): void;
}

export interface WriteLaneLimits {
  /** Most unanswered writes; more are refused as overloaded. */
  readonly maxWrites: number;
  /** Most bytes of unanswered writes; more are refused as overloaded. */
  readonly maxBytes: number;
  /** Most messages on their way or in the writer at once. */
  readonly maxMessages: number;
}

interface PendingWrite {
  readonly command: WriteCommand;
  /** Undefined if the caller does not need the merged record. */
  readonly merged: ((result: Merged) => void) | undefined;
  /** Called before `settled` if the command has a result of its own. The bytes are a view. */
  readonly answered?: ((answer: Uint8Array) => void) | undefined;
  readonly settled: (result: Stored) => void;
}

interface SentMessage {
  /** Writes of the message that have not been settled. */
  left: number;
}

interface Entry extends PendingWrite {
  readonly bytes: number;
  readonly sinceMs: number;
  message: SentMessage | undefined;
}

/**
 * Commands that are accepted although the disk is nearly full:
 *
 * - those that free space, and the steps of a seal round before that;
 * - `mend`: without it, readers report the same damaged hint again and again;
 * - `identity`: what this node knows of its own losses.
 *
 * They need some space for the database log. The removed ballast file (node/adapters/sqlite/disk-space.ts) has left it.
 */
export const TAKEN_READ_ONLY: ReadonlySet<WriteCommand["kind"]> = new Set([
  "forget",
  "mend",
  "drop",
  "identity",
  "reach_seals",
  "ask_sealed",
  "seal",
  "sweep",
  "relist",
]);

export class WriteLane {
  readonly #parts: WriteLaneDeps;
  /** Writes that are not settled, by call number and so by age. */
  readonly #entries = new Map<number, Entry>();
  #gathered: Entry[] = [];
  #nextCall = 0;
  #bytes = 0;
  #messages = 0;
  #flushScheduled = false;
  readonly #flushNow = (): void => {
    this.#flushScheduled = false;
    this.#flush();
  };

  constructor(parts: WriteLaneDeps) {
    this.#parts = parts;
    parts.pipe.onMessage((message) => this.#receive(message));
  }

  /** Writes that have not been answered. */
  get pending(): number {
    return this.#entries.size;
  }

  oldestAgeMs(): number {
    const [oldest] = this.#entries.values();
    return oldest === undefined ? 0 : this.#parts.clock.monotonicMs() - oldest.sinceMs;
  }

  /** False if the lane is full: nothing was sent, and no callback will be called. */
  submit(write: PendingWrite): boolean {
    const { limits, clock } = this.#parts;
    const bytes = commandShape.maxBytes(write.command);
    if (this.#entries.size >= limits.maxWrites) return false;
    // A single write is accepted whatever its size: merged siblings may be larger than any one write.
    if (this.#bytes > 0 && this.#bytes + bytes > limits.maxBytes) return false;
    const entry: Entry = { ...write, bytes, sinceMs: clock.monotonicMs(), message: undefined };
    this.#entries.set(this.#nextCall + this.#gathered.length, entry);
    this.#gathered.push(entry);
    this.#bytes += bytes;
    this.#scheduleFlush();
    return true;
  }

  /** The writer thread is gone: answers all unanswered writes. Writes already sent may be on the disk. */
  fail(message: string): void {
    const entries = [...this.#entries];
    this.#entries.clear();
    this.#gathered = [];
    for (const [, { merged, settled, message: sent }] of entries) {
      const code = sent === undefined ? "storage_failed" : "storage_lost";
      const result = { ok: false, code, message } as const;
      merged?.(result);
      settled(result);
    }
  }

  #scheduleFlush(): void {
    if (this.#flushScheduled || this.#messages >= this.#parts.limits.maxMessages) return;
    this.#flushScheduled = true;
    this.#parts.timers.soon(this.#flushNow);
  }

  #flush(): void {
    if (this.#gathered.length === 0 || this.#messages >= this.#parts.limits.maxMessages) return;
    const message: SentMessage = { left: this.#gathered.length };
    const commands: WriteCommand[] = [];
    for (const entry of this.#gathered) {
      entry.message = message;
      commands.push(entry.command);
    }
    const bytes = encode(writesShape, { firstCall: this.#nextCall, commands });
    this.#nextCall += commands.length;
    this.#gathered = [];
    this.#messages += 1;
    this.#parts.pipe.post(bytes);
  }

  #receive(message: Uint8Array): void {
    const reply = decode(writerReplyShape, message);
    if (reply.kind === "merged") {
      for (const { call, result } of reply.merged) this.#entries.get(call)?.merged?.(result);
      return;
    }
    if (reply.kind === "answered") {
      for (const { call, answer } of reply.answers) this.#entries.get(call)?.answered?.(answer);
      return;
    }
    const stored: Stored = { ok: true, at: reply.batch.at };
    for (const { firstCall, count, result } of reply.runs) {
      for (let call = firstCall; call < firstCall + count; call++)
        this.#settle(call, result.ok ? stored : result);
    }
    this.#parts.onBatch(reply.batch);
    if (this.#gathered.length > 0) this.#scheduleFlush();
  }

  #settle(call: number, result: Stored): void {
    const entry = this.#entries.get(call);
    if (entry === undefined) return;
    invariant(entry.message !== undefined, "a write was answered before it was sent");
    this.#entries.delete(call);
    this.#bytes -= entry.bytes;
    entry.message.left -= 1;
    if (entry.message.left === 0) this.#messages -= 1;
    // If a batch failed before its merged records were sent, this result answers both waves.
    if (!result.ok) entry.merged?.(result);
    entry.settled(result);
  }
}
