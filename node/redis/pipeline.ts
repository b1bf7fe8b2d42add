import pLimit from "p-limit";
import type { Command } from "./commands/command.ts";
import { addAll, setMany, type Sums } from "./commands/strings.ts";
import { busy, type Keys, type LongAnswer, valueBytesOf } from "./keyspace.ts";
import { BUFFER_BYTES, CLIENT_LIMITS, RedisError, type Reply } from "./resp.ts";

/** Execution of a connection's pipelined commands: per-key ordering, write coalescing and MULTI. */


/**
 * An EXEC can contain thousands of commands. Limiting their concurrency gives each its full timeout once it
 * starts.
 */
const OF_TRANSACTIONS_AT_ONCE = 64;
/**
 * Commands may still start for this long after a close, because some clients disconnect without awaiting
 * replies.
 */
const AFTER_CLOSE_MS = 1_000;

/** Runs the key commands of one connection. */
export class KeyCommands {
  readonly #order = new KeyOrder();
  readonly #joined = new JoinedWrites();
  readonly #ofTransactions = pLimit(OF_TRANSACTIONS_AT_ONCE);
  #beginBeforeMs = Infinity;

  /** Whether the last command was a write that a following EXPIRE can be coalesced with. */
  get awaitsExpire(): boolean {
    return this.#joined.endsWithWrite;
  }

  /**
   * Called when the connection closes. The client may resend its commands on a new connection and then
   * continue, so queued commands must not start much later, or they would restore old values.
   */
  abandon(): void {
    this.#beginBeforeMs = performance.now() + AFTER_CLOSE_MS;
  }

  /** Call this for every command, in order. `execReplySize` is set for a command that is run by EXEC. */
  run(asked: KeyCommand, whole: LongAnswer | undefined): Promise<Reply> {
    const work = this.#joined.workOf(asked);
    const run = async (): Promise<Reply> => {
      if (performance.now() > this.#beginBeforeMs) throw busy("the connection is closed");
      let isInAnswer = false;
      try {
        const reply = await work();
        whole?.growBy(reply, asked.keys);
        isInAnswer = valueBytesOf(reply) > 0;
        return reply;
      } finally {
        // Release the memory early, because the reply may wait a long time behind earlier ones.
        if (!isInAnswer) asked.keys.release();
      }
    };
    return this.#order.run(asked.places, whole === undefined ? run : () => this.#ofTransactions(run));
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
  run<T>(keys: readonly string[] | "all", work: () => Promise<T>): Promise<T> {
    const earlier = this.#lastOnAll === undefined ? [] : [this.#lastOnAll];
    for (const key of keys === "all" ? this.#last.keys() : keys) {
      const last = this.#last.get(key);
      if (last !== undefined) earlier.push(last);
    }
    const result = earlier.length === 0 ? work() : Promise.all(earlier).then(work);
    const forget = (): void => {
      if (this.#lastOnAll === over) this.#lastOnAll = undefined;
      if (keys !== "all") for (const key of keys) if (this.#last.get(key) === over) this.#last.delete(key);
    };
    const over = result.then(forget, forget);
    if (keys === "all") {
      this.#lastOnAll = over;
      // This command now subsumes the per-key entries, so later database-wide commands need not wait for each
      // again.
      this.#last.clear();
    } else {
      for (const key of keys) this.#last.set(key, over);
    }
    return result;
  }
}

/**
 * A write that has not started yet, so the next command on one of its keys can still be coalesced into it.
 */
interface OpenWrite {
  /** The increments of INCR and its variants, in order. Empty for SET and MSET. */
  readonly amounts: bigint[];
  /** The TTLs requested by subsequent EXPIREs, by key. */
  readonly ttlsMs: Map<string, number>;
  sums?: Promise<Sums>;
  /** The write has applied those TTLs, so the EXPIREs have nothing left to do. */
  gaveLife: boolean;
}

interface KeyCommand {
  readonly command: Command;
  readonly args: readonly Buffer[];
  readonly keys: Keys;
  /** The command's keys, as named in KeyOrder. */
  readonly places: readonly string[] | "all";
}

type Work = () => Promise<Reply>;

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
class JoinedWrites {
  readonly #open = new Map<string, OpenWrite>();
  /** Whether the last command was a write that a following EXPIRE can be coalesced with. */
  endsWithWrite = false;

  /** Returns the task to run once the command is unblocked. Call this for every command, in order. */
  workOf(asked: KeyCommand): Work {
    const { command, args, keys, places } = asked;
    const alone: Work = () => command.run(keys, args);
    const part = command.asPart?.(args);
    this.endsWithWrite = part !== undefined && part.kind !== "expire";
    if (places === "all") {
      this.#open.clear();
      return alone;
    }
    if (part === undefined && this.#open.size === 0) return alone;
    const before = this.#open.get(places[0]!);
    for (const place of places) this.#open.delete(place);
    if (part === undefined) return alone;
    if (part.kind === "set") return this.#set(asked, places);
    if (part.kind === "add") return this.#add(asked, places, part.amount, before);
    // After a SET, the effect of NX depends on the database's default TTL. A new counter never gets that
    // default.
    if (before === undefined || (part.isForEternal && before.amounts.length === 0)) return alone;
    before.ttlsMs.set(args[0]!.toString("latin1"), part.ttlMs);
    return async () => (before.gaveLife ? 1 : alone());
  }

  #set({ keys, args }: KeyCommand, places: readonly string[]): Work {
    const write = newWrite();
    for (const place of places) this.#open.set(place, write);
    return async () => {
      await this.#close(write, places);
      const reply = await setMany(keys, args, write.ttlsMs);
      write.gaveLife = true;
      return reply;
    };
  }

  #add(asked: KeyCommand, places: readonly string[], amount: bigint, before: OpenWrite | undefined): Work {
    const { command, keys, args } = asked;
    // If all increments have the same sign, no intermediate total overflows unless the final one does.
    const write = (before?.amounts[0] ?? 0n) * amount > 0n ? before! : newWrite();
    const index = write.amounts.push(amount) - 1;
    this.#open.set(places[0]!, write);
    return async () => {
      write.sums ??= this.#close(write, places).then(() =>
        addAll(keys, args[0]!, write.amounts, write.ttlsMs.values().next().value),
      );
      const { numbers, isNew } = await write.sums;
      write.gaveLife = isNew;
      return numbers[index] ?? command.run(keys, args);
    };
  }

  /** Yields first, so that the connection can enqueue the other commands from the same chunk. */
  async #close(write: OpenWrite, places: readonly string[]): Promise<void> {
    await Promise.resolve();
    for (const place of places) if (this.#open.get(place) === write) this.#open.delete(place);
  }
}

function newWrite(): OpenWrite {
  return { amounts: [], ttlsMs: new Map(), gaveLife: false };
}

/** A command as received. */
export interface Asked {
  /** In uppercase. */
  readonly name: string;
  /** Excludes the command name. */
  readonly args: readonly Buffer[];
}

/** The commands between MULTI and EXEC. Together they are subject to the size limits of a single command. */
export class Transaction {
  readonly #commands: Asked[] = [];
  #arguments = 0;
  #bytes = 0;
  #isBroken = false;

  /** The memory used by the queued commands. */
  get heldBytes(): number {
    return this.#isBroken ? 0 : this.#bytes + this.#arguments * BUFFER_BYTES;
  }

  /** Throws if the transaction exceeds the limits. */
  add(asked: Asked): void {
    if (this.#isBroken) return;
    this.#arguments += 1 + asked.args.length;
    this.#bytes += asked.args.reduce((sum, { length }) => sum + length, asked.name.length);
    const { maxArguments, maxBytes } = CLIENT_LIMITS;
    if (this.#arguments > maxArguments || this.#bytes > maxBytes) {
      this.break();
      throw new RedisError("TOOLARGE", `a MULTI has at most ${maxArguments} arguments and ${maxBytes} bytes`);
    }
    this.#commands.push(asked);
  }

  /** Called when one of the commands is rejected, so that EXEC runs none of them. */
  break(): void {
    this.#isBroken = true;
    this.#commands.length = 0;
  }

  /** Returns the commands for EXEC. Throws if the transaction was aborted. */
  commands(): readonly Asked[] {
    if (this.#isBroken)
      throw new RedisError("EXECABORT", "Transaction discarded because of previous errors.");
    return this.#commands;
  }
}
