import { FORWARD, type ForwardedRequest } from "../../../node/core/coordinator/forward.ts";
import { decodeEnvelope, decodeRequest, KIND } from "../../../node/core/rpc/messages.ts";
import { REPLICATE } from "../../../node/core/rpc/replica-endpoints.ts";
import { decodeRecord } from "../../../node/core/version/codec.ts";
import { dotOfRetry, isOfRetry, type KeyRecord, type Sibling } from "../../../node/core/version/record.ts";
import { type ActorId, type VectorClock, covers, type Dot } from "../../../node/core/version/vector-clock.ts";
import type { Violation } from "../violation.ts";

/** A dot as a node stored or sent it. */
export interface KnownDot {
  readonly dot: Dot;
  /** The request id of the write. */
  readonly writeId: string;
  readonly tombstone: boolean;
  readonly fingerprint: string;
  readonly firstSeenMs: number;
}

/**
 * Every dot in the cluster that a node ever wrote to a transaction, committed or not, or sent to a peer. No
 * real node could have such a register. If one dot names two values, a write will be lost.
 */
export class DotRegistry {
  readonly #dots = new Map<string, Map<string, KnownDot>>();
  readonly #ofWrite = new Map<string, KnownDot[]>();
  readonly #named = new Set<string>();
  /** What a retry of each known first attempt would be, by its actor. */
  readonly #retries = new Map<ActorId, { readonly key: string; readonly retry: NamedValue }>();
  /** The writes that their clients have sent again. */
  readonly #retried = new Set<string>();
  readonly #report: (violation: Omit<Violation, "atMs">) => void;
  readonly #nowMs: () => number;

  constructor(nowMs: () => number, report: (violation: Omit<Violation, "atMs">) => void) {
    this.#nowMs = nowMs;
    this.#report = report;
  }

  /**
   * `mine`: the actor under which the node coordinated the row last, or empty. Its latest dot may have no
   * sibling: a first attempt that comes after its replaced retry is replaced at once.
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

  /** A write that is handed on has its dot before any node carries it out. */
  #handed(asked: ForwardedRequest): void {
    if (asked.operation === "write")
      this.#learnDot(keyText(asked.request.key), { ...asked.request, ...asked.request.handed });
  }

  /** Call this before a client sends a write again. Until then, no node may know the dot of its retries. */
  retried(writeId: string): void {
    this.#retried.add(writeId);
  }

  wasRetried(writeId: string): boolean {
    return this.#retried.has(writeId);
  }

  /** The dots that were minted for one write. A retry may have minted another one. */
  dotsOf(writeId: string): readonly KnownDot[] {
    return this.#ofWrite.get(writeId) ?? [];
  }

  all(key: string): KnownDot[] {
    return [...(this.#dots.get(key)?.values() ?? [])];
  }

  covered(key: string, coverage: VectorClock): KnownDot[] {
    return this.all(key).filter(({ dot }) => covers(coverage, dot));
  }

  /** A write that perhaps no node has carried out. Its answer names the one dot that it would have. */
  named(key: string, answered: VectorClock): void {
    const [name, ...others] = this.inventedBy(key, answered);
    if (name !== undefined && others.length === 0) this.#named.add(`${key} ${name}`);
  }

  /** Dots of a coverage that no node ever minted for this key. */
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
    // If its coordinator knows that the first attempt was replaced, a retry is never a sibling.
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
 * What a dot names. It is the same for every node that carries the write out. The time is left out, because
 * each retry has its own.
 */
function fingerprintOf({ requestId, tombstone, value }: NamedValue): string {
  return `${requestId}${tombstone ? " (deleted)" : ""} ${value.length} bytes`;
}
