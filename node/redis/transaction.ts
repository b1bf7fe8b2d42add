import { BUFFER_BYTES, CLIENT_LIMITS } from "./command-reader.ts";
import { RedisError } from "./reply.ts";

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
    const { argumentsMax, bytesMax } = CLIENT_LIMITS;
    if (this.#arguments > argumentsMax || this.#bytes > bytesMax) {
      this.break();
      throw new RedisError("TOOLARGE", `a MULTI has at most ${argumentsMax} arguments and ${bytesMax} bytes`);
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
