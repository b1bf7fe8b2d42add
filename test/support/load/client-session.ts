import { randomInt } from "node:crypto";
import type { DynamoClient } from "../../../client/client.ts";
import type { Entry } from "../../../client/entry.ts";
import { DynamoError } from "../../../client/errors.ts";
import { EMPTY_CONTEXT_TOKEN } from "../../../common/api/http.ts";
import { decodeFaultValue, encodeFaultValue, type WorkloadValue } from "./fault-value.ts";
import type { History, Write } from "./history.ts";
import type { Operation, OperationLog } from "./operation-log.ts";

/**
 * One client of a workload, on one side of the fault. It makes one call at a time and records every result.
 * For each key, it caches the latest context and the writes that it covers.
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
  readonly mayBeNonMember: boolean;
  /** The most filler bytes in a value. */
  readonly maxPadding?: number | undefined;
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
export interface KeyContext {
  readonly context: string;
  /** The IDs of the writes that were visible when the context was issued. */
  readonly seenIds: readonly string[];
}

export interface SessionRead extends KeyContext {
  readonly key: string;
  readonly values: readonly WorkloadValue[];
  /** The number of values with a checksum mismatch. */
  readonly corrupt: number;
}

/** A write with it replaces nothing. One without a context would replace values that the history cannot name. */
export const EMPTY_CONTEXT: KeyContext = { context: EMPTY_CONTEXT_TOKEN, seenIds: [] };
const MAX_PADDING = 1_000;
/** The size of a client's context cache. The least recently updated key is evicted first. */
const MAX_CACHED_CONTEXTS = 1_000;

export const HISTORY_STATUS = { ok: "ok", rejected: "fail", non_member: "fail", unknown: "info" } as const;

/** The status of a call that has failed. No error of a Redis client proves that its command had no effect. */
export function statusAfter(error: unknown, mayBeNonMember: boolean): Operation["status"] {
  if (!(error instanceof DynamoError) || error.maybeApplied) return "unknown";
  return mayBeNonMember && error.code === "no_ring" ? "non_member" : "rejected";
}

export class ClientSession {
  readonly name: string;
  readonly history: History;
  readonly #options: SessionOptions;
  readonly #contexts = new Map<string, KeyContext>();
  #writes = 0;

  constructor(options: SessionOptions) {
    this.#options = options;
    this.name = options.name;
    this.history = options.history;
  }

  /** Returns the latest context that this client received for the key. */
  cachedContext(key: string): KeyContext {
    return this.#contexts.get(key) ?? EMPTY_CONTEXT;
  }

  /** Returns undefined if the read failed. */
  async read(key: string): Promise<SessionRead | undefined> {
    const { client, bucket } = this.#options;
    const { result } = await this.#timed("read", () => client.get(bucket, key, this.#readOptions));
    if (result === undefined) return undefined;
    const sessionRead = toSessionRead(key, result);
    this.#cacheContext(key, sessionRead);
    return sessionRead;
  }

  /** Returns the write with its final status. */
  async put(
    key: string,
    keyContext: KeyContext,
    content: Pick<WorkloadValue, "elements" | "counts"> = {},
  ): Promise<Write> {
    const { client, bucket } = this.#options;
    const write = this.#begin("put", key, keyContext);
    const value = encodeFaultValue(
      { id: write.id, key, seenIds: keyContext.seenIds, ...content },
      randomInt(this.#options.maxPadding ?? MAX_PADDING),
    );
    return this.#executeWrite(write, () =>
      client.put({ bucket, key, context: keyContext.context }, value, {
        requestId: write.id,
        ...this.#writeOptions,
      }),
    );
  }

  /**
   * Always sends the context, because otherwise the cluster would also delete values that this client never
   * saw.
   */
  async delete(key: string, keyContext: KeyContext): Promise<Write> {
    const { client, bucket } = this.#options;
    const write = this.#begin("delete", key, keyContext);
    return this.#executeWrite(write, () =>
      client.delete(
        { bucket, key, context: keyContext.context },
        { requestId: write.id, ...this.#writeOptions },
      ),
    );
  }

  get #readOptions(): { r: number; pr?: number } {
    const { r, pr } = this.#options.quorums;
    return pr === undefined ? { r } : { r, pr };
  }

  get #writeOptions(): { w: number; pw?: number } {
    const { w, pw } = this.#options.quorums;
    return pw === undefined ? { w } : { w, pw };
  }

  #begin(kind: "put" | "delete", key: string, { seenIds }: KeyContext): Write {
    this.#writes += 1;
    return this.history.begin({ kind, id: `${this.name}.${this.#writes}`, key, seenIds });
  }

  async #executeWrite(write: Write, call: () => Promise<Entry>): Promise<Write> {
    const { result, status } = await this.#timed("write", call);
    this.history.end(write, HISTORY_STATUS[status]);
    if (result !== undefined) {
      this.#cacheContext(write.key, { context: result.context, seenIds: [...write.seenIds, write.id] });
    }
    return write;
  }

  #cacheContext(key: string, { context, seenIds }: KeyContext): void {
    this.#contexts.delete(key);
    this.#contexts.set(key, { context, seenIds });
    if (this.#contexts.size > MAX_CACHED_CONTEXTS) this.#contexts.delete(this.#contexts.keys().next().value!);
  }

  async #timed<T>(
    kind: "read" | "write",
    call: () => Promise<T>,
  ): Promise<{ result: T | undefined; status: Operation["status"] }> {
    const { side, workload, log, mayBeNonMember } = this.#options;
    const startedMs = performance.now();
    const end = (status: Operation["status"]): void =>
      log.add({ side, workload, kind, startedMs, endedMs: performance.now(), status });
    try {
      const result = await call();
      end("ok");
      return { result, status: "ok" };
    } catch (error) {
      if (!(error instanceof DynamoError)) throw error;
      const status = statusAfter(error, mayBeNonMember);
      end(status);
      this.history.errors.push(`${kind} by ${this.name}: ${error.code} ${error.message}`);
      return { result: undefined, status };
    }
  }
}

export function toSessionRead(key: string, entry: Entry): SessionRead {
  const decoded = entry.siblings.map(({ bytes }) => decodeFaultValue(bytes));
  const values = decoded.filter((value) => value !== undefined);
  // A value that was written under another key is treated as one that no client wrote.
  const seenIds = values.map((value) => (value.key === key ? value.id : `${value.id} of ${value.key}`));
  return { key, values, seenIds, corrupt: decoded.length - values.length, context: entry.context };
}
