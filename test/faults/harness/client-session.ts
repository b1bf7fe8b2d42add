import { randomInt } from "node:crypto";
import type { DynamoClient } from "../../../client/client.ts";
import type { Entry } from "../../../client/entry.ts";
import { DynamoError } from "../../../client/errors.ts";
import { decodeFaultValue, encodeFaultValue, type FaultValue } from "./fault-value.ts";
import type { History, Write } from "./history.ts";
import type { Operation, OperationLog } from "./operation-log.ts";

/**
 * One client of a workload, on one side of the fault. It makes one call at a time and records every result.
 * Retries are disabled because they would mask the fault and obscure which dot belongs to which attempt. For
 * each key, the session caches the latest context and the writes that it covers.
 */
export interface SessionOptions {
  /** Unique within the run, and the prefix of this client's write IDs. */
  readonly name: string;
  readonly side: string;
  readonly workload: string;
  readonly bucket: string;
  readonly client: DynamoClient;
  readonly quorums: Quorums;
  /**
   * Whether the client may reach nodes that are not ring members. Their rejections do not count against
   * availability.
   */
  readonly mayBeOutside: boolean;
  readonly history: History;
  readonly log: OperationLog;
}

/** The number of replicas that a call waits for, and how many of them must be owners. */
export interface Quorums {
  readonly r: number;
  readonly w: number;
  readonly pr?: number;
  readonly pw?: number;
}

/** A client's causal context for one key, which it sends with its next write. */
export interface Known {
  readonly context: string;
  /** The IDs of the writes that were visible when the context was issued. */
  readonly saw: readonly string[];
}

export interface Shown extends Known {
  readonly key: string;
  readonly values: readonly FaultValue[];
  /** The number of values with a checksum mismatch. */
  readonly corrupt: number;
}

export const NOTHING_KNOWN: Known = { context: "", saw: [] };
const MAX_PADDING = 1_000;
/** The size of a client's context cache. The least recently updated key is evicted first. */
const MAX_KNOWN_KEYS = 1_000;

const FATES = { ok: "ok", refused: "fail", outside: "fail", unknown: "info" } as const;

export class ClientSession {
  readonly name: string;
  readonly history: History;
  readonly #options: SessionOptions;
  readonly #known = new Map<string, Known>();
  #writes = 0;

  constructor(options: SessionOptions) {
    this.#options = options;
    this.name = options.name;
    this.history = options.history;
  }

  /** Returns the latest context that this client received for the key. */
  known(key: string): Known {
    return this.#known.get(key) ?? NOTHING_KNOWN;
  }

  /** Returns undefined if the read failed. */
  async read(key: string): Promise<Shown | undefined> {
    const { client, bucket } = this.#options;
    const { result } = await this.#timed("read", () => client.get(bucket, key, this.#reading));
    if (result === undefined) return undefined;
    const shown = shownBy(key, result);
    this.#remember(key, shown);
    return shown;
  }

  /** Returns the write with its final status. */
  async put(
    key: string,
    known: Known,
    content: Pick<FaultValue, "elements" | "counts"> = {},
  ): Promise<Write> {
    const { client, bucket } = this.#options;
    const write = this.#begin("put", key, known);
    const value = encodeFaultValue({ id: write.id, key, saw: known.saw, ...content }, randomInt(MAX_PADDING));
    return this.#settle(write, () =>
      client.put({ bucket, key, context: known.context }, value, { requestId: write.id, ...this.#writing }),
    );
  }

  /**
   * Always sends the context, because otherwise the cluster would also delete values that this client never
   * saw.
   */
  async delete(key: string, known: Known): Promise<Write> {
    const { client, bucket } = this.#options;
    const write = this.#begin("delete", key, known);
    return this.#settle(write, () =>
      client.delete({ bucket, key, context: known.context }, { requestId: write.id, ...this.#writing }),
    );
  }

  get #reading(): { r: number; pr?: number } {
    const { r, pr } = this.#options.quorums;
    return pr === undefined ? { r } : { r, pr };
  }

  get #writing(): { w: number; pw?: number } {
    const { w, pw } = this.#options.quorums;
    return pw === undefined ? { w } : { w, pw };
  }

  #begin(kind: "put" | "delete", key: string, { saw }: Known): Write {
    this.#writes += 1;
    return this.history.begin({ kind, id: `${this.name}.${this.#writes}`, key, saw });
  }

  async #settle(write: Write, call: () => Promise<Entry>): Promise<Write> {
    write.attempts = 1;
    const { result, outcome } = await this.#timed("write", call);
    this.history.end(write, FATES[outcome]);
    if (result !== undefined) {
      this.#remember(write.key, { context: result.context, saw: [...write.saw, write.id] });
    }
    return write;
  }

  #remember(key: string, { context, saw }: Known): void {
    this.#known.delete(key);
    this.#known.set(key, { context, saw });
    if (this.#known.size > MAX_KNOWN_KEYS) this.#known.delete(this.#known.keys().next().value!);
  }

  async #timed<T>(
    kind: "read" | "write",
    call: () => Promise<T>,
  ): Promise<{ result: T | undefined; outcome: Operation["outcome"] }> {
    const { side, workload, log, mayBeOutside } = this.#options;
    const startedMs = performance.now();
    const end = (outcome: Operation["outcome"]): void =>
      log.add({ side, workload, kind, startedMs, endedMs: performance.now(), outcome });
    try {
      const result = await call();
      end("ok");
      return { result, outcome: "ok" };
    } catch (error) {
      if (!(error instanceof DynamoError)) throw error;
      const isOutside = mayBeOutside && error.code === "no_ring";
      const outcome = error.maybeApplied ? "unknown" : isOutside ? "outside" : "refused";
      end(outcome);
      this.history.errors.push(`${kind} by ${this.name}: ${error.code} ${error.message}`);
      return { result: undefined, outcome };
    }
  }
}

export function shownBy(key: string, entry: Entry): Shown {
  const decoded = entry.siblings.map(({ bytes }) => decodeFaultValue(bytes));
  const values = decoded.filter((value) => value !== undefined);
  // A value that was written under another key is treated as one that no client wrote.
  const saw = values.map((value) => (value.key === key ? value.id : `${value.id} of ${value.key}`));
  return { key, values, saw, corrupt: decoded.length - values.length, context: entry.context };
}
