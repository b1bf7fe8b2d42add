import type { Command } from "./command.ts";
import { addAll, type Sums } from "./conditional-commands.ts";
import type { Keys } from "./keys.ts";
import type { Reply } from "./reply.ts";
import { setMany } from "./string-commands.ts";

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

export interface KeyCommand {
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
export class JoinedWrites {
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
