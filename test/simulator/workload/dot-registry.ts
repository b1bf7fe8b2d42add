import { FORWARD, type ForwardedRequest } from "../../../node/core/coordinator/forward.ts";
import { decodeEnvelope, decodeRequest, KIND } from "../../../node/core/rpc/messages.ts";
import { REPLICATE } from "../../../node/core/rpc/replica-endpoints.ts";
import { decodeRecord } from "../../../node/core/version/codec.ts";
import { dotOfRetry, isOfRetry, type KeyRecord, type Sibling } from "../../../node/core/version/record.ts";
import { type ActorId, type VectorClock, covers, type Dot } from "../../../node/core/version/vector-clock.ts";
import type { Violation } from "../violation.ts";

/** A dot that some node stored or sent. */
export interface KnownDot {
  readonly dot: Dot;
  /** The request ID of the write. */
  readonly writeId: string;
  readonly tombstone: boolean;
  readonly fingerprint: string;
  readonly firstSeenMs: number;
}

/**
 * A global registry, which no real node could have, of every dot that any node has written in a transaction
 * (committed or not) or sent to a peer. It checks that no dot identifies two values (I11), which would lose a
 * write.
 */
export class DotRegistry {
  readonly #dots = new Map<string, Map<string, KnownDot>>();
  readonly #ofWrite = new Map<string, KnownDot[]>();
  readonly #named = new Set<string>();
  /** The dot that a retry of each known first attempt would get, by its actor. */
  readonly #retries = new Map<ActorId, { readonly key: string; readonly retry: NamedValue }>();
  /** The IDs of the writes that clients have retried. */
  readonly #retried = new Set<string>();
  readonly #report: (violation: Omit<Violation, "atMs">) => void;
  readonly #nowMs: () => number;

  constructor(nowMs: () => number, report: (violation: Omit<Violation, "atMs">) => void) {
    this.#nowMs = nowMs;
    this.#report = report;
  }

  /**
   * Registers the dots of a stored record. `localActor` is the actor with which the node last coordinated the
   * row, or empty. Its latest dot may have no sibling, because a first attempt that arrives after its retry
   * was superseded is itself superseded immediately.
   */
  stored(record: KeyRecord, mine = ""): void {
    this.#learn(record);
    const n = record.coverage.vector.get(mine as ActorId);
    if (n !== undefined) this.#named.add(`${keyText(record.key)} ${mine}:${n}`);
  }

  sent(message: Uint8Array): void {
    if (message[0] === KIND.replicate)
      this.#learn(decodeRecord(decodeRequest(REPLICATE, decodeEnvelope(message)).request.body.record));
    if (message[0] === KIND.forward)
      this.#handed(decodeRequest(FORWARD, decodeEnvelope(message)).request.body);
  }

  /** A forwarded write has its dot before any node applies it. */
  #handed(asked: ForwardedRequest): void {
    if (asked.operation === "write")
      this.#learnDot(keyText(asked.request.key), { ...asked.request, ...asked.request.handed });
  }

  /** Must be called before a client retries a write. Until then, no node may know the dot of its retry. */
  retried(writeId: string): void {
    this.#retried.add(writeId);
  }

  wasRetried(writeId: string): boolean {
    return this.#retried.has(writeId);
  }

  /** Returns the dots that were allocated for a write. A retry may have allocated a second one. */
  dotsOf(writeId: string): readonly KnownDot[] {
    return this.#ofWrite.get(writeId) ?? [];
  }

  all(key: string): KnownDot[] {
    return [...(this.#dots.get(key)?.values() ?? [])];
  }

  covered(key: string, coverage: VectorClock): KnownDot[] {
    return this.all(key).filter(({ dot }) => covers(coverage, dot));
  }

  /**
   * Registers the one dot that the error response of a write reports, even though no node may have applied
   * the write.
   */
  named(key: string, answered: VectorClock): void {
    const [name, ...others] = this.inventedBy(key, answered);
    if (name !== undefined && others.length === 0) this.#named.add(`${key} ${name}`);
  }

  /** Returns the dots in a vector clock that no node ever allocated for this key. */
  inventedBy(key: string, coverage: VectorClock): string[] {
    const known = this.#dots.get(key);
    const invented: string[] = [];
    const check = (actor: ActorId, n: number): void => {
      const name = nameOf({ actor, n });
      if (known?.has(name) !== true && !this.#named.has(`${key} ${name}`)) invented.push(name);
    };
    for (const [actor, top] of coverage.vector) for (let n = 1; n <= top; n++) check(actor, n);
    for (const [actor, counters] of coverage.loose) for (const n of counters) check(actor, n);
    return invented;
  }

  #learn(record: KeyRecord): void {
    const key = keyText(record.key);
    for (const sibling of record.siblings) this.#learnDot(key, sibling);
    // A retry never becomes a sibling if its coordinator knows that the first attempt was superseded.
    for (const actor of record.coverage.vector.keys()) {
      const known = this.#retries.get(actor);
      if (known?.key === key && this.#retried.has(known.retry.requestId)) this.#learnDot(key, known.retry);
    }
  }

  #learnDot(key: string, sibling: NamedValue): void {
    let dots = this.#dots.get(key);
    if (dots === undefined) this.#dots.set(key, (dots = new Map()));
    const name = nameOf(sibling.dot);
    const fingerprint = fingerprintOf(sibling);
    const known = dots.get(name);
    if (known === undefined) {
      const { dot, tombstone, requestId: writeId } = sibling;
      const learnt = { dot, writeId, tombstone, fingerprint, firstSeenMs: this.#nowMs() };
      dots.set(name, learnt);
      const ofWrite = this.#ofWrite.get(writeId);
      if (ofWrite === undefined) this.#ofWrite.set(writeId, [learnt]);
      else ofWrite.push(learnt);
      if (isOfRetry(dot)) return;
      const retry = { ...sibling, dot: dotOfRetry(sibling) };
      this.#retries.set(retry.dot.actor, { key, retry });
    } else if (known.fingerprint !== fingerprint) {
      const detail = `${key}: dot ${name} names ${known.fingerprint} and ${fingerprint}`;
      this.#report({ kind: "dot_reused", detail });
    }
  }
}

type NamedValue = Pick<Sibling, "dot" | "tombstone" | "value" | "contentType" | "requestId">;

export function nameOf(dot: Dot): string {
  return `${dot.actor}:${dot.n}`;
}

const utf8 = new TextDecoder();

export function keyText(key: Uint8Array): string {
  return utf8.decode(key);
}

/**
 * Identifies a dot's value identically on every node that applies the write. The timestamp is excluded
 * because each retry has its own.
 */
function fingerprintOf({ requestId, tombstone, value }: NamedValue): string {
  return `${requestId}${tombstone ? " (deleted)" : ""} ${value.length} bytes`;
}
