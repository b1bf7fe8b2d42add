import { encodeUtf8 } from "../bytes/byte-writer.ts";
import { type ActorId, type Coverage, covers, type Dot, sameDot } from "./vector-clock.ts";
import type { NamedValue, Sibling } from "./record.ts";

/**
 * The dot of a write that its client sends again because it got no answer.
 *
 * The first attempt may have stored the value under a dot that no reachable node knows. So the retry gets a
 * dot that is computed from the write itself. Every node that has both attempts then knows that they are one
 * write (docs/explanation/decisions/0002).
 *
 * The actor is a 64-bit hash of request id, kind, content type and value, with epoch 0, which only these
 * actors use. If a client uses a request id again for another value, that is another write.
 */
export function dotOfRetry(write: NamedValue): Dot {
  const hash = new TwoLanes();
  hash.add(encodeUtf8(`${write.requestId}\n${write.tombstone ? "delete" : "put"}\n${write.contentType}\n`));
  hash.add(write.value);
  return { actor: `${hash.hex()}${RETRIED}` as ActorId, n: 1 };
}

/**
 * Renames a write if its client has already seen the retries of it. Such a write is a new one, which replaces
 * them. Under the old name, a merge would take it for one of them and drop it. All retries of the new write
 * get the same name.
 */
export function namedAnew<W extends NamedValue & { readonly seen: Coverage }>(write: W): W {
  if (!hasRetries(write.seen)) return write;
  return covers(write.seen, dotOfRetry(write)) ? namedAfterRetry(write) : write;
}

/** The name of a write whose client has seen an earlier write of the same name, and replaces it. */
export function namedAfterRetry<W extends NamedValue & { readonly seen: Coverage }>(write: W): W {
  return namedAnew({ ...write, requestId: dotOfRetry(write).actor });
}

/**
 * Removes first attempts whose retries were replaced: they were replaced too. A first attempt stays beside
 * its retry. A put that replaces one of them also replaces the other (record.ts `put`).
 *
 * The order of merges does not matter: a dot that is covered and has no sibling never gets one again.
 */
export function withoutReplacedRetries(siblings: Sibling[], coverage: Coverage): Sibling[] {
  if (siblings.length === 0 || !hasRetries(coverage)) return siblings;
  return siblings.filter((sibling) => {
    if (sibling.requestId === "") return true;
    const retry = dotOfRetry(sibling);
    return !covers(coverage, retry) || siblings.some(({ dot }) => sameDot(dot, retry));
  });
}

/** True if this is the dot of a retried write. */
export function isOfRetry({ actor }: Dot): boolean {
  return actor.endsWith(RETRIED);
}

/** Nearly always the answer is no, and no value has to be hashed. */
function hasRetries({ vector }: Coverage): boolean {
  for (const actor of vector.keys()) if (actor.endsWith(RETRIED)) return true;
  return false;
}

/**
 * FNV-1a in two lanes of 32 bits, four bytes at a time. It is against chance only: a client that forges equal
 * writes harms only itself.
 */
class TwoLanes {
  #left = 0x811c9dc5;
  #right = 0xcbf29ce4;

  add(bytes: Uint8Array): void {
    let [left, right] = [this.#left, this.#right];
    const whole = bytes.length & ~3;
    for (let i = 0; i < whole; i += 4) {
      const word = bytes[i]! | (bytes[i + 1]! << 8) | (bytes[i + 2]! << 16) | (bytes[i + 3]! << 24);
      left = mixed(left, word);
      right = mixed(right, word ^ left);
    }
    for (const byte of bytes.subarray(whole)) {
      left = mixed(left, byte);
      right = mixed(right, byte ^ left);
    }
    [this.#left, this.#right] = [left, right];
  }

  hex(): string {
    return hexOf(this.#left) + hexOf(this.#right);
  }
}

/** Each overwrite comes here, and `toString(16)` showed in profiles of the writer. */
function hexOf(lane: number): string {
  return HEX[lane >>> 24]! + HEX[(lane >>> 16) & 0xff]! + HEX[(lane >>> 8) & 0xff]! + HEX[lane & 0xff]!;
}

/** Folds the high bits back, because a product only carries upwards. */
function mixed(lane: number, word: number): number {
  const product = Math.imul(lane ^ word, 0x01000193);
  return product ^ (product >>> 15);
}

const RETRIED = "#0";
const HEX = Array.from({ length: 256 }, (_, byte) => byte.toString(16).padStart(2, "0"));
