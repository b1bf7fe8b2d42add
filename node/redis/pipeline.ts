import pLimit from "p-limit";
import type { Command } from "./commands/command.ts";
import { addAll, setMany, type Sums } from "./commands/strings.ts";
import { busy, type Keys, type LongAnswer, valueBytesOf } from "./keyspace.ts";
import { BUFFER_BYTES, CLIENT_LIMITS, RedisError, type Reply } from "./resp.ts";

/** An EXEC can bring thousands of commands. Each has its whole time from the moment when it begins. */
const OF_TRANSACTIONS_AT_ONCE = 64;
/** Some clients send their commands and leave without the answers. */
const AFTER_CLOSE_MS = 1_000;

/** Runs the commands about keys that one connection has brought. */
export class KeyCommands {
  readonly #order = new KeyOrder();
  readonly #joined = new JoinedWrites();
  readonly #ofTransactions = pLimit(OF_TRANSACTIONS_AT_ONCE);
  #beginBeforeMs = Infinity;

  /** Whether the last command was a write that an EXPIRE can join. */
  get awaitsExpire(): boolean {
    return this.#joined.endsWithWrite;
  }

  /**
   * The connection is closed. Its client may send the same commands over a new one, and then go on. So what
   * still waits here must not begin much later: it would bring old values back.
   */
  abandon(): void {
    this.#beginBeforeMs = performance.now() + AFTER_CLOSE_MS;
  }

  /** Call this for all commands, in their order. `whole`: the answer of the EXEC that runs it. */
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
        // The answer may wait long for its turn.
        if (!isInAnswer) asked.keys.release();
      }
    };
    return this.#order.run(asked.places, whole === undefined ? run : () => this.#ofTransactions(run));
  }
}

/**
 * The commands of one connection. Those on a common key run one after the other, as they came. All others run
 * side by side, so one slow key does not hold up an application that has a single connection.
 */
export class KeyOrder {
  /** The last command on each key. It never rejects. */
  readonly #last = new Map<string, Promise<unknown>>();
  /** The last command on all keys. */
  #lastOnAll: Promise<unknown> | undefined;

  /** `keys`: "all" for a command about the whole database. Databases need different names. */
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
      // It stands for them now. Otherwise each further one would wait for all keys again.
      this.#last.clear();
    } else {
      for (const key of keys) this.#last.set(key, over);
    }
    return result;
  }
}

/** A write that has not begun. The next command on one of its keys may still become a part of it. */
interface OpenWrite {
  /** Of INCR and its like, in their order. Empty for SET and MSET. */
  readonly amounts: bigint[];
  /** What the EXPIREs behind it ask for, by key. */
  readonly ttlsMs: Map<string, number>;
  sums?: Promise<Sums>;
  /** It is written with those lives. So the EXPIREs have nothing left to do. */
  gaveLife: boolean;
}

interface KeyCommand {
  readonly command: Command;
  readonly args: readonly Buffer[];
  readonly keys: Keys;
  /** Its keys, as KeyOrder names them. */
  readonly places: readonly string[] | "all";
}

type Work = () => Promise<Reply>;

/**
 * Makes one write of commands of one connection that wait for the same key.
 *
 * - A write takes the life that the EXPIRE behind it asks for. Otherwise a value that ends would replace one
 *   that never ends, and only a seal round removes that.
 * - INCRs are added at once. Each gets its own number.
 *
 * Each command keeps its place in the KeyOrder. The first one does the work, and the others find it done.
 */
class JoinedWrites {
  readonly #open = new Map<string, OpenWrite>();
  /** Whether the last command was a write that an EXPIRE can join. */
  endsWithWrite = false;

  /** What the command has to do when its turn comes. Call this for all commands, in their order. */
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
    // After a SET, NX depends on the default of the database. A new counter takes no default.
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
    // With one sign, no step overflows unless the sum does.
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

  /** First the connection takes the commands that came in the same piece. */
  async #close(write: OpenWrite, places: readonly string[]): Promise<void> {
    await Promise.resolve();
    for (const place of places) if (this.#open.get(place) === write) this.#open.delete(place);
  }
}

function newWrite(): OpenWrite {
  return { amounts: [], ttlsMs: new Map(), gaveLife: false };
}

/** A command as it came. */
export interface Asked {
  /** In capital letters. */
  readonly name: string;
  /** Without the name. */
  readonly args: readonly Buffer[];
}

/** The commands between MULTI and EXEC. Together they are as long as one command may be. */
export class Transaction {
  readonly #commands: Asked[] = [];
  #arguments = 0;
  #bytes = 0;
  #isBroken = false;

  /** The memory of its commands. */
  get heldBytes(): number {
    return this.#isBroken ? 0 : this.#bytes + this.#arguments * BUFFER_BYTES;
  }

  /** Throws if there are too many. */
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

  /** One of its commands was refused, so EXEC runs none. */
  break(): void {
    this.#isBroken = true;
    this.#commands.length = 0;
  }

  /** For EXEC. */
  commands(): readonly Asked[] {
    if (this.#isBroken)
      throw new RedisError("EXECABORT", "Transaction discarded because of previous errors.");
    return this.#commands;
  }
}
