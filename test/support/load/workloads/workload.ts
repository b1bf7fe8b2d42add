import { acknowledged, checkObservation, type Violation } from "../checker.ts";
import type { ClientSession, Quorums, SessionRead } from "../client-session.ts";
import type { History } from "../history.ts";

/**
 * A workload defines what clients do during a fault and what must hold for its keys at the end. It has a
 * single history; its clients share its keys and may be on different sides of the fault.
 */
export interface Workload {
  readonly name: string;
  readonly history: History;
  readonly readChecker: ReadChecker;
  /** Overrides the scenario's quorums. */
  quorums?(defaults: Quorums): Quorums;
  /** Performs one operation of one client. */
  step(session: ClientSession): Promise<void>;
  /** Checks the final reads of all keys after convergence, in addition to `readChecker.checkFinal`. */
  checkFinal(finalReads: ReadonlyMap<string, SessionRead>): Violation[];
}

/**
 * Checks the result of every read. Corrupt, unknown, duplicate and rejected values are never allowed.
 *
 * During a fault, fallback nodes may provide the W acks, so a read may miss acknowledged writes or return
 * values that they superseded. Such stale reads are only counted, except that a missed write is a violation
 * if all quorums consist of owners. In the final reads, nothing may be missing.
 */
export class ReadChecker {
  readonly #history: History;
  readonly #mayBeStale: boolean;
  readonly #mayResurrect: boolean;
  readonly violations: Violation[] = [];
  reads = 0;
  staleReads = 0;
  maxSiblings = 0;

  constructor(history: History, { mayBeStale = true, mayResurrect = true } = {}) {
    this.#history = history;
    this.#mayBeStale = mayBeStale;
    this.#mayResurrect = mayResurrect;
  }

  async read(session: Pick<ClientSession, "read">, key: string): Promise<SessionRead | undefined> {
    const required = acknowledged(this.#history.writesOf(key));
    const result = await session.read(key);
    if (result === undefined) return undefined;
    const violations = this.#check(result, required);
    const stale = violations.filter(({ kind }) => kind === "lost" || kind === "resurrected");
    this.reads += 1;
    if (stale.length > 0) this.staleReads += 1;
    this.violations.push(...violations.filter((violation) => !stale.includes(violation)));
    // A resurrected value may be a second dot of the same write, which no guarantee covers.
    const missed = this.#mayBeStale ? [] : stale.filter(({ kind }) => kind === "lost" || !this.#mayResurrect);
    this.violations.push(...missed.map(({ detail }) => ({ kind: "stale" as const, key, detail })));
    return result;
  }

  checkFinal(finalReads: ReadonlyMap<string, SessionRead>): Violation[] {
    return this.#history.keys().flatMap((key) => {
      const result = finalReads.get(key);
      return result === undefined
        ? [{ kind: "lost" as const, key, detail: "the final read failed" }]
        : this.#check(result, undefined);
    });
  }

  #check(result: SessionRead, required: ReturnType<typeof acknowledged> | undefined): Violation[] {
    const { key, seenIds, corrupt } = result;
    this.maxSiblings = Math.max(this.maxSiblings, seenIds.length);
    return checkObservation({ key, ids: seenIds, corrupt }, this.#history.writesOf(key), required);
  }
}

/** A small set of contended keys. Each is replaced by a new key before its history gets long. */
export class HotKeys {
  readonly #prefix: string;
  readonly #history: History;
  readonly #maxWrites: number;
  readonly #generations: number[];

  constructor(
    history: History,
    { prefix, keys, maxWrites }: { prefix: string; keys: number; maxWrites: number },
  ) {
    this.#history = history;
    this.#prefix = prefix;
    this.#maxWrites = maxWrites;
    this.#generations = new Array<number>(keys).fill(0);
  }

  /** @param roll a random number in [0, 1) */
  pick(roll: number): string {
    const slot = Math.floor(roll * this.#generations.length);
    const key = (): string => `${this.#prefix}-${slot}-${this.#generations[slot]}`;
    if (this.#history.writesOf(key()).length >= this.#maxWrites) this.#generations[slot]! += 1;
    return key();
  }
}
