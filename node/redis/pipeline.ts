import pLimit from "p-limit";
import type { Command } from "./commands/command.ts";
import { applyIncrements, setMany, type IncrementResult } from "./commands/strings.ts";
import { retryableError, type Keyspace, type ReplySizeLimit, countValueBytes } from "./keyspace.ts";
import { BUFFER_OVERHEAD_BYTES, CLIENT_LIMITS, RedisError, type Reply } from "./resp.ts";

/** Execution of a connection's pipelined commands: per-key ordering, write coalescing and MULTI. */

/**
 * An EXEC can contain thousands of commands. Limiting their concurrency gives each its full timeout once it
 * starts.
 */
const MAX_CONCURRENT_EXEC_COMMANDS = 64;
/**
 * Commands may still start for this long after a close, because some clients disconnect without awaiting
 * replies.
 */
const CLOSE_GRACE_MS = 1_000;

/** Runs the key commands of one connection. */
export class KeyCommands {
  readonly #order = new KeyOrder();
  readonly #coalescer = new WriteCoalescer();
  readonly #limitExec = pLimit(MAX_CONCURRENT_EXEC_COMMANDS);
  #startDeadlineMs = Infinity;

  /** Whether the last command was a write that a following EXPIRE can be coalesced with. */
  get awaitsExpire(): boolean {
    return this.#coalescer.endsWithWrite;
  }

  /**
   * Called when the connection closes. The client may resend its commands on a new connection and then
   * continue, so queued commands must not start much later, or they would restore old values.
   */
  abandon(): void {
    this.#startDeadlineMs = performance.now() + CLOSE_GRACE_MS;
  }

  /** Call this for every command, in order. `execReplySize` is set for a command that is run by EXEC. */
  run(request: KeyCommand, execReplySize: ReplySizeLimit | undefined): Promise<Reply> {
    const task = this.#coalescer.createTask(request);
    const run = async (): Promise<Reply> => {
      if (performance.now() > this.#startDeadlineMs) throw retryableError("the connection is closed");
      let isInReply = false;
      try {
        const reply = await task();
        execReplySize?.addReply(reply, request.keyspace);
        isInReply = countValueBytes(reply) > 0;
        return reply;
      } finally {
        // Release the memory early, because the reply may wait a long time behind earlier ones.
        if (!isInReply) request.keyspace.release();
      }
    };
    return this.#order.run(request.orderKeys, execReplySize === undefined ? run : () => this.#limitExec(run));
  }
}

/**
 * Orders the commands of one connection. Commands that share a key run sequentially in arrival order. All
 * others run concurrently, so that one slow key does not block an application that uses a single connection.
 */
export class KeyOrder {
  /** The most recent command on each key. These promises never reject. */
  readonly #last = new Map<string, Promise<unknown>>();
  /** The most recent database-wide command. */
  #lastOnAll: Promise<unknown> | undefined;

  /** `keys` is "all" for a database-wide command. The names must distinguish keys of different databases. */
  run<T>(keys: readonly string[] | "all", task: () => Promise<T>): Promise<T> {
    const earlier = this.#lastOnAll === undefined ? [] : [this.#lastOnAll];
    for (const key of keys === "all" ? this.#last.keys() : keys) {
      const last = this.#last.get(key);
      if (last !== undefined) earlier.push(last);
    }
    const result = earlier.length === 0 ? task() : Promise.all(earlier).then(task);
    const cleanUp = (): void => {
      if (this.#lastOnAll === settled) this.#lastOnAll = undefined;
      if (keys !== "all") for (const key of keys) if (this.#last.get(key) === settled) this.#last.delete(key);
    };
    const settled = result.then(cleanUp, cleanUp);
    if (keys === "all") {
      this.#lastOnAll = settled;
      // This command now subsumes the per-key entries, so later database-wide commands need not wait for each
      // again.
      this.#last.clear();
    } else {
      for (const key of keys) this.#last.set(key, settled);
    }
    return result;
  }
}

/**
 * A write that has not started yet, so the next command on one of its keys can still be coalesced into it.
 */
interface PendingWrite {
  /** The increments of INCR and its variants, in order. Empty for SET and MSET. */
  readonly amounts: bigint[];
  /** The TTLs requested by subsequent EXPIREs, by key. */
  readonly ttlsMs: Map<string, number>;
  increments?: Promise<IncrementResult>;
  /** The write has applied those TTLs, so the EXPIREs have nothing left to do. */
  ttlApplied: boolean;
}

interface KeyCommand {
  readonly command: Command;
  readonly args: readonly Buffer[];
  readonly keyspace: Keyspace;
  /** The command's keys, as named in KeyOrder. */
  readonly orderKeys: readonly string[] | "all";
}

type Task = () => Promise<Reply>;

/**
 * Coalesces a connection's queued commands on the same key into one write.
 *
 * - A write adopts the TTL of the EXPIRE that follows it. Otherwise an expiring value would replace a
 *   persistent one, and only tombstone GC can remove the result.
 * - Consecutive INCRs are applied together, and each returns its own running total.
 *
 * Every command keeps its position in the KeyOrder. The first performs the write, and the others reuse its
 * result.
 */
class WriteCoalescer {
  readonly #pending = new Map<string, PendingWrite>();
  /** Whether the last command was a write that a following EXPIRE can be coalesced with. */
  endsWithWrite = false;

  /** Returns the task to run once the command is unblocked. Call this for every command, in order. */
  createTask(request: KeyCommand): Task {
    const { command, args, keyspace, orderKeys } = request;
    const standalone: Task = () => command.run(keyspace, args);
    const op = command.toCoalescedOp?.(args);
    this.endsWithWrite = op !== undefined && op.kind !== "expire";
    if (orderKeys === "all") {
      this.#pending.clear();
      return standalone;
    }
    if (op === undefined && this.#pending.size === 0) return standalone;
    const previous = this.#pending.get(orderKeys[0]!);
    for (const orderKey of orderKeys) this.#pending.delete(orderKey);
    if (op === undefined) return standalone;
    if (op.kind === "set") return this.#set(request, orderKeys);
    if (op.kind === "add") return this.#add(request, orderKeys, op.amount, previous);
    // After a SET, the effect of NX depends on the database's default TTL. A new counter never gets that
    // default.
    if (previous === undefined || (op.ifPersistent && previous.amounts.length === 0)) return standalone;
    previous.ttlsMs.set(args[0]!.toString("latin1"), op.ttlMs);
    return async () => (previous.ttlApplied ? 1 : standalone());
  }

  #set({ keyspace, args }: KeyCommand, orderKeys: readonly string[]): Task {
    const write = newWrite();
    for (const orderKey of orderKeys) this.#pending.set(orderKey, write);
    return async () => {
      await this.#close(write, orderKeys);
      const reply = await setMany(keyspace, args, write.ttlsMs);
      write.ttlApplied = true;
      return reply;
    };
  }

  #add(
    request: KeyCommand,
    orderKeys: readonly string[],
    amount: bigint,
    previous: PendingWrite | undefined,
  ): Task {
    const { command, keyspace, args } = request;
    // If all increments have the same sign, no intermediate total overflows unless the final one does.
    const write = (previous?.amounts[0] ?? 0n) * amount > 0n ? previous! : newWrite();
    const index = write.amounts.push(amount) - 1;
    this.#pending.set(orderKeys[0]!, write);
    return async () => {
      write.increments ??= this.#close(write, orderKeys).then(() =>
        applyIncrements(keyspace, args[0]!, write.amounts, write.ttlsMs.values().next().value),
      );
      const { values, wasCreated } = await write.increments;
      write.ttlApplied = wasCreated;
      return values[index] ?? command.run(keyspace, args);
    };
  }

  /** Yields first, so that the connection can enqueue the other commands from the same chunk. */
  async #close(write: PendingWrite, orderKeys: readonly string[]): Promise<void> {
    await Promise.resolve();
    for (const orderKey of orderKeys)
      if (this.#pending.get(orderKey) === write) this.#pending.delete(orderKey);
  }
}

function newWrite(): PendingWrite {
  return { amounts: [], ttlsMs: new Map(), ttlApplied: false };
}

/** A command as received. */
export interface ParsedCommand {
  /** In uppercase. */
  readonly name: string;
  /** Excludes the command name. */
  readonly args: readonly Buffer[];
}

/** The commands between MULTI and EXEC. Together they are subject to the size limits of a single command. */
export class Transaction {
  readonly #commands: ParsedCommand[] = [];
  #arguments = 0;
  #bytes = 0;
  #isAborted = false;

  /** The memory used by the queued commands. */
  get bufferedBytes(): number {
    return this.#isAborted ? 0 : this.#bytes + this.#arguments * BUFFER_OVERHEAD_BYTES;
  }

  /** Throws if the transaction exceeds the limits. */
  add(request: ParsedCommand): void {
    if (this.#isAborted) return;
    this.#arguments += 1 + request.args.length;
    this.#bytes += request.args.reduce((sum, { length }) => sum + length, request.name.length);
    const { maxArguments, maxBytes } = CLIENT_LIMITS;
    if (this.#arguments > maxArguments || this.#bytes > maxBytes) {
      this.abort();
      throw new RedisError(
        "TOOLARGE",
        `MULTI exceeds the limit of ${maxArguments} arguments or ${maxBytes} bytes`,
      );
    }
    this.#commands.push(request);
  }

  /** Called when one of the commands is rejected, so that EXEC runs none of them. */
  abort(): void {
    this.#isAborted = true;
    this.#commands.length = 0;
  }

  /** Returns the commands for EXEC. Throws if the transaction was aborted. */
  commands(): readonly ParsedCommand[] {
    if (this.#isAborted)
      throw new RedisError("EXECABORT", "Transaction discarded because of previous errors.");
    return this.#commands;
  }
}
