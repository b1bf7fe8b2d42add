import { randomInt } from "node:crypto";
import { subscribe, unsubscribe } from "node:diagnostics_channel";
import { DynamoClient, type Target } from "../../../client/client.ts";
import type { Entry } from "../../../client/entry.ts";
import { DynamoError } from "../../../client/errors.ts";
import { REQUEST_ID_HEADER } from "../../../common/api/http.ts";
import { decodeValue, encodeValue } from "../../simulator/workload/written-value.ts";
import { acknowledged, checkShown, type Shown, type Violation } from "./checker.ts";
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
  readonly loaded?: number;
  /** The maximum number of filler bytes in a value. */
  readonly maxPadding?: number;
}

interface Known extends Target {
  readonly key: string;
  readonly saw: readonly string[];
}

const BUCKET = "faults";
const HOT_KEYS = 8;
/** The percentage of calls to shared keys that go to hot keys, if keys were preloaded. */
const HOT_PERCENT = 10;
const LOAD_PARALLEL = 64;
const MAX_PADDING = 2_000;
const RANDOM_MOMENT_MS = 60;

export class Workload {
  readonly history = new History();
  /** The violations that reads revealed while the load was running. */
  readonly violations: Violation[] = [];
  readonly #options: WorkloadOptions;
  readonly #client: DynamoClient;
  readonly #known = new Map<string, Known>();
  #begun = 0;
  #stopping = false;
  #running: Promise<unknown> = Promise.resolve();
  #stopCounting: () => void = () => undefined;

  constructor(options: WorkloadOptions) {
    this.#options = options;
    this.#client = clientOf(options);
  }

  /** Writes the initial keys. Rejects if any of the puts fails. */
  async load(): Promise<void> {
    let next = 0;
    const work = async (): Promise<void> => {
      while (next < this.#loaded) {
        const key = this.#loadedKey(next);
        next += 1;
        await this.#put({ bucket: BUCKET, key, context: "", saw: [] });
      }
    };
    await Promise.all(Array.from({ length: LOAD_PARALLEL }, work));
    if (this.history.errors.length > 0) throw new Error(`not loaded: ${this.history.errors[0]}`);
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
    await this.history.moreAcknowledged(writes);
    await new Promise((resolve) => setTimeout(resolve, randomInt(RANDOM_MOMENT_MS)));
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
      const luck = randomInt(100);
      if (luck < 40) await this.#put(this.#fresh());
      else await this.#touchShared(luck);
      await new Promise((resolve) => setTimeout(resolve, randomInt(this.#options.maxThinkMs + 1)));
    }
  }

  async #touchShared(luck: number): Promise<void> {
    const key = this.#sharedKey();
    if (luck < 70) return this.#read(key);
    const known = this.#known.get(key) ?? { bucket: BUCKET, key, context: "", saw: [] };
    if (luck < 77) return this.#put({ ...known, context: "", saw: [] });
    if (luck < 82 && known.context !== "") return this.#delete(known);
    return this.#put(known);
  }

  get #loaded(): number {
    return this.#options.loaded ?? 0;
  }

  #loadedKey(index: number): string {
    return `${this.#options.name}-old-${index}`;
  }

  #sharedKey(): string {
    if (this.#loaded > 0 && randomInt(100) >= HOT_PERCENT) return this.#loadedKey(randomInt(this.#loaded));
    return `${this.#options.name}-hot-${randomInt(HOT_KEYS)}`;
  }

  #fresh(): Known {
    return { bucket: BUCKET, key: `${this.#options.name}-own-${this.#begun}`, context: "", saw: [] };
  }

  async #put(target: Known): Promise<void> {
    const { key, saw } = target;
    const write = this.#begin("put", target);
    const value = encodeValue({ id: write.id, key, saw }, randomInt(this.#options.maxPadding ?? MAX_PADDING));
    await this.#settle(write, () => this.#client.put(target, value, { requestId: write.id }));
  }

  async #delete(target: Known): Promise<void> {
    const write = this.#begin("delete", target);
    await this.#settle(write, () => this.#client.delete(target, { requestId: write.id }));
  }

  #begin(kind: "put" | "delete", { key, saw }: Known): Write {
    this.#begun += 1;
    return this.history.begin({ kind, id: `${this.#options.name}.${this.#begun}`, key, saw });
  }

  async #settle(write: Write, call: () => Promise<Entry>): Promise<void> {
    const { kind, id, key, saw } = write;
    try {
      const { context } = await call();
      this.history.end(write, "ok");
      this.#known.set(key, { bucket: BUCKET, key, context, saw: [...saw, id] });
    } catch (error) {
      if (!(error instanceof DynamoError)) throw error;
      this.history.end(write, error.maybeApplied ? "info" : "fail");
      this.history.errors.push(`${kind} ${id}: ${error.code} ${error.message}`);
    }
  }

  async #read(key: string): Promise<void> {
    const startedMs = performance.now();
    const promised = acknowledged(this.history.writesOf(key));
    try {
      const entry = await this.#client.get(BUCKET, key);
      this.history.reads.push({ key, startedMs, endedMs: performance.now() });
      const shown = shownBy(key, entry);
      this.violations.push(...checkShown(shown, this.history.writesOf(key), promised));
      this.#known.set(key, { bucket: BUCKET, key, context: entry.context, saw: shown.ids });
    } catch (error) {
      if (!(error instanceof DynamoError)) throw error;
      this.history.errors.push(`get ${key}: ${error.code} ${error.message}`);
    }
  }
}

/** Reads every key in the history and returns the violations. The load must have stopped. */
export async function readBack(history: History, endpoints: readonly string[]): Promise<Violation[]> {
  const client = clientOf({ endpoints });
  const open = [...history.keys()];
  const violations: Violation[] = [];
  const work = async (): Promise<void> => {
    for (let key = open.pop(); key !== undefined; key = open.pop()) {
      const shown = shownBy(key, await client.get(BUCKET, key, { timeoutMs: MAX_READ_BACK_MS }));
      violations.push(...checkShown(shown, history.writesOf(key)));
    }
  };
  try {
    await Promise.all(Array.from({ length: READ_BACK_PARALLEL }, work));
  } finally {
    client.close();
  }
  return violations;
}

const READ_BACK_PARALLEL = 24;
const MAX_READ_BACK_MS = 20_000;

function clientOf(options: Pick<WorkloadOptions, "endpoints" | "retries" | "timeoutMs">): DynamoClient {
  const { endpoints, retries, timeoutMs } = options;
  return new DynamoClient({
    endpoints,
    ...(retries === undefined ? {} : { retries }),
    ...(timeoutMs === undefined ? {} : { timeoutMs }),
  });
}

export function shownBy(key: string, entry: Entry): Shown {
  const values = entry.siblings.map(({ bytes }) => decodeValue(bytes));
  const whole = values.filter((value) => value !== undefined);
  // A value that was written under another key is treated as one that no client wrote.
  const ids = whole.map((value) => (value.key === key ? value.id : `${value.id} of ${value.key}`));
  return { key, ids, corrupt: values.length - whole.length };
}

/**
 * The diagnostics channel on which HTTP requests are counted by request ID. The client library does not
 * report its retries, but a test that retries mask a fault must confirm that there were some.
 */
const CHANNEL = "undici:request:create";

/** The message that undici publishes on the channel. `headers` alternates names and values. */
interface Created {
  readonly request: { readonly headers: readonly string[] };
}

/** Calls `onAttempt` for every HTTP request that has a request ID. Returns a function that unsubscribes. */
function countAttempts(onAttempt: (requestId: string) => void): () => void {
  const listener = (message: unknown): void => {
    const { headers } = (message as Created).request;
    const id = headers[headers.indexOf(REQUEST_ID_HEADER) + 1];
    if (headers.includes(REQUEST_ID_HEADER) && id !== undefined) onAttempt(id);
  };
  subscribe(CHANNEL, listener);
  return () => void unsubscribe(CHANNEL, listener);
}
