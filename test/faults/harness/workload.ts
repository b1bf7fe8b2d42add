import { randomInt } from "node:crypto";
import { subscribe, unsubscribe } from "node:diagnostics_channel";
import { DynamoClient, type Target } from "../../../client/client.ts";
import type { Entry } from "../../../client/entry.ts";
import { DynamoError } from "../../../client/errors.ts";
import { REQUEST_ID_HEADER } from "../../../common/api/http.ts";
import { decodeValue, encodeValue } from "../../simulator/workload/written-value.ts";
import { acknowledged, checkObservation, type Observation, type Violation } from "./checker.ts";
import { EMPTY_CONTEXT } from "./client-session.ts";
import { History, type Write } from "./history.ts";

/**
 * Clients that read and write through the client library until stopped and record every result. More than
 * half of the writes go to unique keys that are never overwritten. The rest are puts with a context, blind
 * puts and deletes on a few hot keys.
 *
 * A three-node cluster has no fallback nodes, so with R + W > N every read must reflect all writes
 * acknowledged before it started.
 */
export interface WorkloadOptions {
  /** The prefix of every key and write ID, which separates workloads on the same cluster. */
  readonly name: string;
  readonly endpoints: readonly string[];
  readonly clients: number;
  /** The number of retries after the first attempt. Defaults to the client library's default. */
  readonly retries?: number;
  readonly timeoutMs?: number;
  /** The maximum think time between two calls of a client. */
  readonly maxThinkMs: number;
  /**
   * The number of keys that `preload` writes before the start. Most calls to shared keys then go to these.
   */
  readonly preloadedKeys?: number;
  /** The maximum number of filler bytes in a value. */
  readonly maxPadding?: number;
}

interface WriteTarget extends Target {
  readonly key: string;
  readonly seenIds: readonly string[];
}

const BUCKET = "faults";
const HOT_KEYS = 8;
/** The percentage of calls to shared keys that go to hot keys, if keys were preloaded. */
const HOT_PERCENT = 10;
const PRELOAD_CONCURRENCY = 64;
const MAX_PADDING = 2_000;
const MAX_JITTER_MS = 60;

export class Workload {
  readonly history = new History();
  /** The violations that reads revealed while the load was running. */
  readonly violations: Violation[] = [];
  readonly #options: WorkloadOptions;
  readonly #client: DynamoClient;
  readonly #targets = new Map<string, WriteTarget>();
  #writeCount = 0;
  #stopping = false;
  #running: Promise<unknown> = Promise.resolve();
  #stopCounting: () => void = () => undefined;

  constructor(options: WorkloadOptions) {
    this.#options = options;
    this.#client = createClient(options);
  }

  /**
   * Writes the initial keys, and rejects if any of the puts fails. It retries even if the workload does not,
   * because nodes that have just started may shed part of such a burst.
   */
  async preload(): Promise<void> {
    const client = createClient({ endpoints: this.#options.endpoints, timeoutMs: 60_000 });
    let next = 0;
    const work = async (): Promise<void> => {
      while (next < this.#preloadedKeys) {
        const key = this.#preloadedKey(next);
        next += 1;
        await this.#put({ bucket: BUCKET, key, ...EMPTY_CONTEXT }, client);
      }
    };
    await Promise.all(Array.from({ length: PRELOAD_CONCURRENCY }, work));
    client.close();
    if (this.history.errors.length > 0) throw new Error(`preload failed: ${this.history.errors[0]}`);
  }

  start(): void {
    this.#stopCounting = countAttempts((id) => {
      const write = this.history.write(id);
      if (write !== undefined) write.attempts += 1;
    });
    this.#running = Promise.all(Array.from({ length: this.#options.clients }, () => this.#work()));
  }

  /**
   * Resolves at a random moment after this many more writes are acknowledged. Acks arrive in bursts, one per
   * commit, and no write may be in flight right after a burst, hence the additional random delay.
   */
  async runFor(writes: number): Promise<void> {
    await this.history.waitForAcks(writes);
    await new Promise((resolve) => setTimeout(resolve, randomInt(MAX_JITTER_MS)));
  }

  /** Stops the load and resolves when all calls in flight have finished. */
  async stop(): Promise<void> {
    this.#stopping = true;
    await this.#running;
    this.#stopCounting();
    this.#client.close();
  }

  async #work(): Promise<void> {
    while (!this.#stopping) {
      const roll = randomInt(100);
      if (roll < 40) await this.#put(this.#uniqueTarget());
      else await this.#accessSharedKey(roll);
      await new Promise((resolve) => setTimeout(resolve, randomInt(this.#options.maxThinkMs + 1)));
    }
  }

  async #accessSharedKey(roll: number): Promise<void> {
    const key = this.#sharedKey();
    if (roll < 70) return this.#read(key);
    const target = this.#targets.get(key) ?? { bucket: BUCKET, key, ...EMPTY_CONTEXT };
    if (roll < 77) return this.#put({ ...target, ...EMPTY_CONTEXT });
    if (roll < 82 && target.context !== EMPTY_CONTEXT.context) return this.#delete(target);
    return this.#put(target);
  }

  get #preloadedKeys(): number {
    return this.#options.preloadedKeys ?? 0;
  }

  #preloadedKey(index: number): string {
    return `${this.#options.name}-old-${index}`;
  }

  #sharedKey(): string {
    if (this.#preloadedKeys > 0 && randomInt(100) >= HOT_PERCENT)
      return this.#preloadedKey(randomInt(this.#preloadedKeys));
    return `${this.#options.name}-hot-${randomInt(HOT_KEYS)}`;
  }

  #uniqueTarget(): WriteTarget {
    return { bucket: BUCKET, key: `${this.#options.name}-own-${this.#writeCount}`, ...EMPTY_CONTEXT };
  }

  async #put(target: WriteTarget, client = this.#client): Promise<void> {
    const { key, seenIds } = target;
    const write = this.#begin("put", target);
    const value = encodeValue(
      { id: write.id, key, observedIds: seenIds },
      randomInt(this.#options.maxPadding ?? MAX_PADDING),
    );
    await this.#executeWrite(write, () => client.put(target, value, { requestId: write.id }));
  }

  async #delete(target: WriteTarget): Promise<void> {
    const write = this.#begin("delete", target);
    await this.#executeWrite(write, () => this.#client.delete(target, { requestId: write.id }));
  }

  #begin(kind: "put" | "delete", { key, seenIds }: WriteTarget): Write {
    this.#writeCount += 1;
    return this.history.begin({ kind, id: `${this.#options.name}.${this.#writeCount}`, key, seenIds });
  }

  async #executeWrite(write: Write, call: () => Promise<Entry>): Promise<void> {
    const { kind, id, key, seenIds } = write;
    try {
      const { context } = await call();
      this.history.end(write, "ok");
      this.#targets.set(key, { bucket: BUCKET, key, context, seenIds: [...seenIds, id] });
    } catch (error) {
      if (!(error instanceof DynamoError)) throw error;
      this.history.end(write, error.maybeApplied ? "info" : "fail");
      this.history.errors.push(`${kind} ${id}: ${error.code} ${error.message}`);
    }
  }

  async #read(key: string): Promise<void> {
    const startedMs = performance.now();
    const required = acknowledged(this.history.writesOf(key));
    try {
      const entry = await this.#client.get(BUCKET, key);
      this.history.reads.push({ key, startedMs, endedMs: performance.now() });
      const observation = toObservation(key, entry);
      this.violations.push(...checkObservation(observation, this.history.writesOf(key), required));
      this.#targets.set(key, { bucket: BUCKET, key, context: entry.context, seenIds: observation.ids });
    } catch (error) {
      if (!(error instanceof DynamoError)) throw error;
      this.history.errors.push(`get ${key}: ${error.code} ${error.message}`);
    }
  }
}

/** Reads every key in the history and returns the violations. The load must have stopped. */
export async function readBack(history: History, endpoints: readonly string[]): Promise<Violation[]> {
  const client = createClient({ endpoints });
  const pending = [...history.keys()];
  const violations: Violation[] = [];
  const work = async (): Promise<void> => {
    for (let key = pending.pop(); key !== undefined; key = pending.pop()) {
      const observation = toObservation(key, await client.get(BUCKET, key, { timeoutMs: MAX_READ_BACK_MS }));
      violations.push(...checkObservation(observation, history.writesOf(key)));
    }
  };
  try {
    await Promise.all(Array.from({ length: READ_BACK_CONCURRENCY }, work));
  } finally {
    client.close();
  }
  return violations;
}

const READ_BACK_CONCURRENCY = 24;
const MAX_READ_BACK_MS = 20_000;

function createClient(options: Pick<WorkloadOptions, "endpoints" | "retries" | "timeoutMs">): DynamoClient {
  const { endpoints, retries, timeoutMs } = options;
  return new DynamoClient({
    endpoints,
    ...(retries === undefined ? {} : { retries }),
    ...(timeoutMs === undefined ? {} : { timeoutMs }),
  });
}

export function toObservation(key: string, entry: Entry): Observation {
  const values = entry.siblings.map(({ bytes }) => decodeValue(bytes));
  const valid = values.filter((value) => value !== undefined);
  // A value that was written under another key is treated as one that no client wrote.
  const ids = valid.map((value) => (value.key === key ? value.id : `${value.id} of ${value.key}`));
  return { key, ids, corrupt: values.length - valid.length };
}

/**
 * The diagnostics channel on which HTTP requests are counted by request ID. The client library does not
 * report its retries, but a test that retries mask a fault must confirm that there were some.
 */
const CHANNEL = "undici:request:create";

/** The message that undici publishes on the channel. `headers` alternates names and values. */
interface RequestCreatedMessage {
  readonly request: { readonly headers: readonly string[] };
}

/** Calls `onAttempt` for every HTTP request that has a request ID. Returns a function that unsubscribes. */
function countAttempts(onAttempt: (requestId: string) => void): () => void {
  const listener = (message: unknown): void => {
    const { headers } = (message as RequestCreatedMessage).request;
    const id = headers[headers.indexOf(REQUEST_ID_HEADER) + 1];
    if (headers.includes(REQUEST_ID_HEADER) && id !== undefined) onAttempt(id);
  };
  subscribe(CHANNEL, listener);
  return () => void unsubscribe(CHANNEL, listener);
}
