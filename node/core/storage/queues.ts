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
 * The network thread's queues for the storage threads, which batch operations into messages and apply
 * backpressure.
 */


/**
 * Queues reads for the reader threads. The gets of one event loop iteration are sent as one message to the
 * least loaded reader. While that reader is at its message limit, gets accumulate for the next message.
 *
 * A bulk request (hints, the Merkle tree) is a message of its own, and is sent after the gets because no
 * client is waiting for it. Tree queries and scan pages take longest, so only one of them is in flight at a
 * time, which leaves another reader free for gets. The total number of pending reads is bounded.
 *
 * Gets can overtake a bulk request only `MAX_OVERTAKES` times, so that they cannot starve repair under load.
 *
 * A bulk request times out after `maxBulkWaitMs`, so that a hung disk does not block its caller forever.
 * Until the reader's late response arrives, gets go to another reader if there is one.
 */
interface ReadLaneDeps extends Pick<Runtime, "timers"> {
  readonly pipes: readonly MessagePipe[];
  readonly limits: ReadLaneLimits;
  /** Called after each response with the number of corrupt rows found. */
  onCorrupt(rows: CorruptRows): void;
}

export interface ReadLaneLimits {
  /** The limit on pending gets and bulk requests. Further ones fail as overloaded. */
  readonly maxQueries: number;
  /** The limit on in-flight messages per reader. */
  readonly maxMessagesPerReader: number;
  /** The timeout of a bulk request, measured from its submission. */
  readonly maxBulkWaitMs: number;
}

type Answer = (read: ReplicaRead) => void;

interface AskedRead {
  readonly query: ReplicaQuery;
  readonly answer: Answer;
}

/** The callers that are waiting for the response to one message. */
type Waiting = readonly AskedRead[] | AskedBulk;

interface AskedBulk {
  readonly question: BulkQuestion;
  readonly cancel: () => void;
  /** The request has timed out, so a late response is discarded. */
  isOverdue: boolean;
}

interface ReaderEnd {
  readonly pipe: MessagePipe;
  /** One entry per message, oldest first. */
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
  /** The number of consecutive get messages that were sent ahead of an eligible bulk request. */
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

  /** Call this when the reader threads are gone. Fails all pending reads. */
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

  /** The index of the next bulk request that may be sent, or -1 if there is none. */
  #nextBulk(): number {
    if (this.#bulk.length === 0) return -1;
    const isLong = (each: Waiting): boolean => "question" in each && each.question.kind !== "hints";
    const mayAskLong = !this.#readers.some(({ unanswered }) => unanswered.some(isLong));
    return this.#bulk.findIndex((asked) => mayAskLong || !isLong(asked));
  }

  /**
   * Returns the least loaded reader, breaking ties round-robin and ranking a reader with an overdue request
   * last. Returns undefined if that reader is at its message limit, since it will still be free before the
   * others.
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
    if (waiting === undefined) return; // already failed by `fail`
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

/** Estimates how long a new message would wait at this reader, in units of one get message. */
function loadOf({ unanswered }: ReaderEnd): number {
  return unanswered.reduce((load, each) => load + ("question" in each ? loadOfBulk(each) : 1), 0);
}

function loadOfBulk({ question, isOverdue }: AskedBulk): number {
  if (isOverdue) return HANGING_LOAD;
  return question.kind === "page" || question.kind === "tombstones" ? PAGE_LOAD : 1;
}

const PAGE_LOAD = 100;
const HANGING_LOAD = 1_000;

/** The number of corrupt rows that a read found. */
export interface CorruptRows {
  readonly dataRowsCorrupt: number;
  readonly hintRowsCorrupt: number;
}

/**
 * A request that is sent to a reader as its own message, because its response is large and no client is
 * waiting for it. Exactly one of `onResponse` and `onError` is called, once.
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
 * Queues writes for the writer thread. The writes of one event loop iteration are sent as one message. While
 * `maxMessages` messages are in flight, writes accumulate for the next one, so messages grow under load just
 * as batches do. The limits on writes and bytes also bound the queue in the writer thread.
 */
interface WriteLaneDeps extends Pick<Runtime, "clock" | "timers"> {
  readonly pipe: MessagePipe;
  readonly limits: WriteLaneLimits;
  onBatch(batch: BatchFacts): void;
}

export interface WriteLaneLimits {
  /** The limit on pending writes. Further ones are rejected as overloaded. */
  readonly maxWrites: number;
  /** The limit on the total size of pending writes. */
  readonly maxBytes: number;
  /** The limit on in-flight messages. */
  readonly maxMessages: number;
}

interface PendingWrite {
  readonly command: WriteCommand;
  /** Undefined if the caller does not need the merged record. */
  readonly merged: ((result: Merged) => void) | undefined;
  /** Called before `settled` with a view of the command's return value, if it has one. */
  readonly answered?: ((answer: Uint8Array) => void) | undefined;
  readonly settled: (result: Stored) => void;
}

interface SentMessage {
  /** The number of writes in the message that have not been settled. */
  left: number;
}

interface Entry extends PendingWrite {
  readonly bytes: number;
  readonly sinceMs: number;
  message: SentMessage | undefined;
}

/**
 * The commands that are accepted even when the disk is nearly full:
 *
 * - those that free space, and the steps of a GC round that lead up to that;
 * - `repair_hint`, without which readers would keep reporting the same corrupt hint;
 * - `identity`, which records this node's data losses.
 *
 * They need some space for the WAL, which deleting the ballast file has freed
 * (node/adapters/sqlite/disk-space.ts).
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
  /** The unsettled writes by call number, and therefore oldest first. */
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

  /** The number of unsettled writes. */
  get pending(): number {
    return this.#entries.size;
  }

  oldestAgeMs(): number {
    const [oldest] = this.#entries.values();
    return oldest === undefined ? 0 : this.#parts.clock.monotonicMs() - oldest.sinceMs;
  }

  /** Returns false if the queue is full, in which case nothing is sent and no callback is called. */
  submit(write: PendingWrite): boolean {
    const { limits, clock } = this.#parts;
    const bytes = commandShape.maxBytes(write.command);
    if (this.#entries.size >= limits.maxWrites) return false;
    // An empty queue accepts a write of any size, because a merged record can be larger than any single put.
    if (this.#bytes > 0 && this.#bytes + bytes > limits.maxBytes) return false;
    const entry: Entry = { ...write, bytes, sinceMs: clock.monotonicMs(), message: undefined };
    this.#entries.set(this.#nextCall + this.#gathered.length, entry);
    this.#gathered.push(entry);
    this.#bytes += bytes;
    this.#scheduleFlush();
    return true;
  }

  /**
   * Call this when the writer thread is gone. Fails all pending writes, though those already sent may be on
   * disk.
   */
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
    // If the batch failed before sending its merged records, this result completes both phases.
    if (!result.ok) entry.merged?.(result);
    entry.settled(result);
  }
}
