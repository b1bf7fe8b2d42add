import type { Keys } from "./keys.ts";
import { RedisError, type Reply } from "./reply.ts";

const ANSWER_BYTES_MAX = 64 * 1024 * 1024;
/** A longer answer of an EXEC ends before it takes the last room of the node. */
const SHORT_BYTES_MAX = 1024 * 1024;

/** Bounds an answer that grows with each key, or with each command of a transaction. */
export class LongAnswer {
  #bytes = 0;

  /** Throws if the answer is too long. */
  grow(bytes: number): void {
    this.#bytes += bytes;
    if (this.#bytes > ANSWER_BYTES_MAX)
      throw new RedisError("TOOLARGE", `an answer has at most ${ANSWER_BYTES_MAX} bytes: ask for fewer keys`);
  }

  /**
   * For each reply in an EXEC. Nothing of it leaves before its last command has run. If it took all room,
   * those commands would wait for it in vain, and all other clients with them.
   */
  growBy(reply: Reply, { node }: Keys): void {
    const bytes = valueBytesOf(reply);
    if (bytes === 0) return;
    if (this.#bytes > SHORT_BYTES_MAX && node.admission.isTight)
      throw new RedisError("TOOLARGE", "this node has no room for so long an answer: ask for fewer keys");
    this.grow(bytes);
  }
}

/** Of the keys and values in it. */
export function valueBytesOf(reply: Reply): number {
  if (reply instanceof Uint8Array) return reply.length;
  if (!Array.isArray(reply)) return 0;
  return (reply as readonly Reply[]).reduce<number>((sum, each) => sum + valueBytesOf(each), 0);
}
