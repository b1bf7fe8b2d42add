import { ByteWriter } from "../core/codec/bytes.ts";
import type { Priority } from "../core/ports/transport.ts";

/**
 * Tells apart the peers that announce protocol 3. The last of them, commit 2d22a09a, has today's records and messages. The
 * earlier ones have early records (early-codec.ts), and destroy a record that they cannot decode. Their handshakes are the
 * same, so the peer gets a request that only the last one can decode.
 *
 * Invariant: until the peer has answered it, only control messages pass, in both directions, and those carry no record.
 * The others wait, so that a rolling upgrade fails no call.
 */

export interface Protocol3Link {
  send(message: Uint8Array): void;
  /** Called at most once, when the peer turns out to have early records. */
  refuse(): void;
}

export const EARLY_PEER_REASON =
  "the older node stores records in an early format, and would destroy those of the newer one; stop all nodes, " +
  "and start them with the newer version";

const [RESPONSE, FORWARD, ERROR] = [0, 3, 255];
const PROBE_CALL = [0, 0, 0, 0];
const PROBE_TIMEOUT_MS = 1_000;

/** A forwarded write with a quorum of 0, which no node executes. */
const PROBE = new ByteWriter()
  .u8(FORWARD)
  .raw(Uint8Array.from(PROBE_CALL))
  .u32(PROBE_TIMEOUT_MS)
  .raw(
    Uint8Array.from(
      [
        [0, 0], // The ring's version.
        [2, 0, 0], // A write, and its timing.
        [0, 0], // The bucket and the key.
        [1, 0, 1, 0, 0, 0, 0], // R and W are 0, and the other options are absent.
        [0, 0, 0, 0, 0, 0, 0, 0, 0, 1], // The dot.
        [0, 0, 0, 0], // No tombstone, request hash, stamp or timestamp.
        [1, 2], // The origin is 2. An early peer reads `replacedMs` here, and then an invalid boolean.
        [0, 0, 0, 0, 0, 0, 0, 0, 0, 0], // All other fields are absent or empty.
      ].flat(),
    ),
  )
  .finish()
  .slice();

/** A message waits no longer than this, because protocols such as tombstone GC bound how late one can arrive. */
const MAX_WAIT_MS = 1_000;
const [MAX_WAITING_BYTES, BYTES_PER_MESSAGE] = [16 * 1024 * 1024, 256];

/** Stands between the node and one connected peer that announces protocol 3. */
export class Protocol3Gate {
  readonly #link: Protocol3Link;
  #state: "unknown" | "compatible" | "refused" = "unknown";
  #waiting: { readonly untilMs: number; readonly bytes: number; readonly pass: () => void }[] = [];
  #waitingBytes = 0;

  constructor(link: Protocol3Link) {
    this.#link = link;
  }

  get isRefused(): boolean {
    return this.#state === "refused";
  }

  /** Calls `send` now or later, or never if the peer is refused or too slow. Returns false if it is certain not to. */
  outgoing(message: Uint8Array, priority: Priority, send: () => boolean): boolean {
    if (this.#state !== "unknown") return this.#state === "compatible" && send();
    const isAccepted = priority === "control" ? send() : this.#hold(message, send);
    // A peer ignores the probe until gossip has opened its stale-data gate, so one follows every message.
    this.#link.send(PROBE);
    return isAccepted;
  }

  /** Calls `deliver` in the same way. */
  incoming(message: Uint8Array, priority: Priority, deliver: () => void): void {
    if (this.#state === "compatible") return deliver();
    if (this.#state === "refused") return;
    const isAnswer =
      (message[0] === RESPONSE || message[0] === ERROR) &&
      PROBE_CALL.every((byte, i) => message[1 + i] === byte);
    if (isAnswer) return this.#decide(message[0] === RESPONSE);
    if (priority === "control") deliver();
    else this.#hold(message, deliver);
    this.#link.send(PROBE);
  }

  #hold(message: Uint8Array, pass: () => void): boolean {
    this.#dropOverdue();
    if (this.#waitingBytes >= MAX_WAITING_BYTES) return false;
    const bytes = BYTES_PER_MESSAGE + message.length;
    this.#waiting.push({ untilMs: performance.now() + MAX_WAIT_MS, bytes, pass });
    this.#waitingBytes += bytes;
    return true;
  }

  #dropOverdue(): void {
    const monotonicMs = performance.now();
    while ((this.#waiting[0]?.untilMs ?? Infinity) < monotonicMs)
      this.#waitingBytes -= this.#waiting.shift()!.bytes;
  }

  #decide(isCompatible: boolean): void {
    this.#dropOverdue();
    const waiting = this.#waiting.splice(0);
    this.#state = isCompatible ? "compatible" : "refused";
    if (!isCompatible) return this.#link.refuse();
    for (const { pass } of waiting) pass();
  }
}
