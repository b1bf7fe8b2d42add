import { acknowledged, checkShown, type Violation } from "../checker.ts";
import type { ClientSession, Quorums, Shown } from "../client-session.ts";
import type { History } from "../history.ts";

/**
 * What clients do during a fault, and what must be true of their keys at the end. One workload has one
 * history. Its clients may be on different sides of the fault, and share the workload's keys.
 */
export interface Workload {
  readonly name: string;
  readonly history: History;
  readonly watch: ReadWatch;
  /** The quorums, if the workload needs others than the cell has. */
  quorums?(ofCell: Quorums): Quorums;
  /** One small task of one client. */
  step(session: ClientSession): Promise<void>;
  /**
   * Checks all keys, read after the cluster has converged. These checks come on top of `watch.checkFinal`.
   */
  checkFinal(finals: ReadonlyMap<string, Shown>): Violation[];
}

/**
 * Judges what reads show. Corrupt, unknown, duplicate and refused values are never allowed.
 *
 * During a fault, W acknowledgements may come from stand-ins. So a read may miss acknowledged writes, or show
 * what they replaced. Such a stale read is counted. If all quorums consist of owners, missed writes are not
 * allowed. At the end, nothing may be missing.
 */
export class ReadWatch {
  readonly #history: History;
  readonly #mayBeStale: boolean;
  readonly violations: Violation[] = [];
  reads = 0;
  staleReads = 0;
  maxSiblings = 0;

  constructor(history: History, { mayBeStale = true } = {}) {
    this.#history = history;
    this.#mayBeStale = mayBeStale;
  }

  async read(session: Pick<ClientSession, "read">, key: string): Promise<Shown | undefined> {
    const promised = acknowledged(this.#history.writesOf(key));
    const shown = await session.read(key);
    if (shown === undefined) return undefined;
    const found = this.#check(shown, promised);
    const stale = found.filter(({ kind }) => kind === "lost" || kind === "resurrected");
    this.reads += 1;
    if (stale.length > 0) this.staleReads += 1;
    this.violations.push(...found.filter((violation) => !stale.includes(violation)));
    // A value that came back may be the second dot of its write. No promise covers that dot.
    const missed = this.#mayBeStale ? [] : stale.filter(({ kind }) => kind === "lost");
    this.violations.push(...missed.map(({ detail }) => ({ kind: "stale" as const, key, detail })));
    return shown;
  }

  checkFinal(finals: ReadonlyMap<string, Shown>): Violation[] {
    return this.#history.keys().flatMap((key) => {
      const shown = finals.get(key);
      return shown === undefined
        ? [{ kind: "lost" as const, key, detail: "it could not be read" }]
        : this.#check(shown, undefined);
    });
  }

  #check(shown: Shown, promised: ReturnType<typeof acknowledged> | undefined): Violation[] {
    const { key, saw, corrupt } = shown;
    this.maxSiblings = Math.max(this.maxSiblings, saw.length);
    return checkShown({ key, ids: saw, corrupt }, this.#history.writesOf(key), promised);
  }
}

/** A few shared keys. New keys replace them before their histories grow long. */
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

  /** @param luck 0 to 1 */
  pick(luck: number): string {
    const slot = Math.floor(luck * this.#generations.length);
    const key = (): string => `${this.#prefix}-${slot}-${this.#generations[slot]}`;
    if (this.#history.writesOf(key()).length >= this.#maxWrites) this.#generations[slot]! += 1;
    return key();
  }
}
