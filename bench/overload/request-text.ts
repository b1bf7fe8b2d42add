/**
 * The requests of the load. Puts always write new keys, so that no run makes siblings. Gets read keys that
 * were put before the measurement. Every request tells the node its deadline.
 */
export type Workload = "put" | "get" | "mixed";

export const WORKLOADS: readonly Workload[] = ["put", "get", "mixed"];

export interface RequestTextOptions {
  readonly workload: Workload;
  readonly valueBytes: number;
  readonly deadlineMs: number;
  /** Number of keys that `preload` makes for gets. */
  readonly keys: number;
  /** Uniform in [0, 1). */
  readonly random: () => number;
}

/** By all loads of this process, because one round after another uses the same cluster. */
let keysWritten = 0;

export class RequestText {
  readonly #options: RequestTextOptions;
  readonly #putTail: string;
  readonly #getTail: string;

  constructor(options: RequestTextOptions) {
    this.#options = options;
    const { deadlineMs, valueBytes } = options;
    this.#getTail = `?timeout_ms=${deadlineMs} HTTP/1.1\r\nHost: localhost\r\n`;
    this.#putTail = `${this.#getTail}Content-Length: ${valueBytes}\r\n\r\n${"x".repeat(valueBytes)}`;
    this.#getTail += "\r\n";
  }

  /** The put of key number `index`, for later gets. */
  preload(index: number): string {
    return `PUT /v1/kv/overload/read-${index}${this.#putTail}`;
  }

  next(): string {
    const { workload, random, keys } = this.#options;
    const puts = workload === "put" || (workload === "mixed" && random() < 0.5);
    if (puts) return `PUT /v1/kv/overload/put-${keysWritten++}${this.#putTail}`;
    return `GET /v1/kv/overload/read-${Math.floor(random() * keys)}${this.#getTail}`;
  }
}
