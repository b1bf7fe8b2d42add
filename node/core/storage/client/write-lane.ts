import { decode, encode } from "../../bytes/message-shape.ts";
import type { World } from "../../ports/world.ts";
import type { Merged, Stored } from "../../ports/replica-store.ts";
import type { MessagePipe } from "../../ports/message-pipe.ts";
import { type BatchFacts, writerReplyShape } from "../messages/write-replies.ts";
import { commandShape, type WriteCommand, writesShape } from "../messages/writes.ts";
import { invariant } from "../../invariant.ts";
import { PendingMap } from "../../pending-map.ts";

/**
 * The network thread's end of the pipe to the writer thread. The writes of a tick leave in one message. While
 * `messagesMax` messages are unanswered, the next one gathers writes. So messages grow under load, as batches
 * do. Writes and bytes are bounded, and so is the writer's queue at the other end.
 */
export interface WriteLaneParts extends Pick<World, "clock" | "timers"> {
  readonly pipe: MessagePipe;
  readonly limits: WriteLaneLimits;
  onBatch(batch: BatchFacts): void;
}

export interface WriteLaneLimits {
  /** Most unanswered writes; more are refused as overloaded. */
  readonly writesMax: number;
  /** Most bytes of unanswered writes; more are refused as overloaded. */
  readonly bytesMax: number;
  /** Most messages on their way or in the writer at once. */
  readonly messagesMax: number;
}

export interface PendingWrite {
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
 * They need some space for the database log. The removed ballast file (disk-ballast.ts) has left it.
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
  readonly #parts: WriteLaneParts;
  /** Writes that are not settled, by call number and so by age. */
  readonly #entries = new PendingMap<number, Entry>();
  #gathered: Entry[] = [];
  #nextCall = 0;
  #bytes = 0;
  #messages = 0;
  #flushScheduled = false;
  readonly #flushNow = (): void => {
    this.#flushScheduled = false;
    this.#flush();
  };

  constructor(parts: WriteLaneParts) {
    this.#parts = parts;
    parts.pipe.onMessage((message) => this.#receive(message));
  }

  /** Writes that have not been answered. */
  get pending(): number {
    return this.#entries.size;
  }

  oldestAgeMs(): number {
    const oldest = this.#entries.oldest();
    return oldest === undefined ? 0 : this.#parts.clock.monotonicMs() - oldest.sinceMs;
  }

  /** False if the lane is full: nothing was sent, and no callback will be called. */
  submit(write: PendingWrite): boolean {
    const { limits, clock } = this.#parts;
    const bytes = commandShape.bytesMax(write.command);
    if (this.#entries.size >= limits.writesMax) return false;
    // A single write is accepted whatever its size: merged siblings may be larger than any one write.
    if (this.#bytes > 0 && this.#bytes + bytes > limits.bytesMax) return false;
    const { command, merged, answered, settled } = write;
    const entry: Entry = {
      command,
      merged,
      answered,
      settled,
      bytes,
      sinceMs: clock.monotonicMs(),
      message: undefined,
    };
    this.#entries.set(this.#nextCall + this.#gathered.length, entry);
    this.#gathered.push(entry);
    this.#bytes += bytes;
    this.#scheduleFlush();
    return true;
  }

  /** The writer thread is gone: answers all unanswered writes. Writes already sent may be on the disk. */
  fail(message: string): void {
    const entries = this.#entries.entries();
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
    if (this.#flushScheduled || this.#messages >= this.#parts.limits.messagesMax) return;
    this.#flushScheduled = true;
    this.#parts.timers.soon(this.#flushNow);
  }

  #flush(): void {
    if (this.#gathered.length === 0 || this.#messages >= this.#parts.limits.messagesMax) return;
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
