import { JoinedWrites, type KeyCommand } from "./joined-writes.ts";
import { KeyOrder } from "./key-order.ts";
import { busy } from "./keys.ts";
import { type LongAnswer, valueBytesOf } from "./long-answer.ts";
import { Places } from "./places.ts";
import type { Reply } from "./reply.ts";

/** An EXEC can bring thousands of commands. Each has its whole time from the moment when it begins. */
const OF_TRANSACTIONS_AT_ONCE = 64;
/** Some clients send their commands and leave without the answers. */
const AFTER_CLOSE_MS = 1_000;

/** Runs the commands about keys that one connection has brought. */
export class KeyCommands {
  readonly #order = new KeyOrder();
  readonly #joined = new JoinedWrites();
  readonly #ofTransactions = new Places(OF_TRANSACTIONS_AT_ONCE);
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
    return this.#order.run(asked.places, whole === undefined ? run : () => this.#ofTransactions.run(run));
  }
}
