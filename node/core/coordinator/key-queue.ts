import type { BucketKey } from "./types.ts";

/** Requests for one key that are executed together. It accepts more requests until it starts. */
interface Batch<Request, Result> {
  readonly requests: Request[];
  hasStarted: boolean;
  /** One for each request. */
  readonly results: Promise<readonly Result[]>;
}

/**
 * Serializes the read-modify-writes of each key. The requests that arrive while one batch runs form the next,
 * so that a hot key costs one read and one write for many of them.
 */
export class KeyQueue<Request extends BucketKey, Result> {
  readonly #execute: (requests: readonly Request[]) => Promise<readonly Result[]>;
  readonly #canJoin: (batch: readonly Request[], request: Request) => boolean;
  /** The latest batch of each key that has requests in flight. */
  readonly #batches = new Map<string, Batch<Request, Result>>();

  /** `execute` returns one result for each request. */
  constructor(
    execute: (requests: readonly Request[]) => Promise<readonly Result[]>,
    canJoin: (batch: readonly Request[], request: Request) => boolean = () => true,
  ) {
    this.#execute = execute;
    this.#canJoin = canJoin;
  }

  async enqueue(request: Request): Promise<Result> {
    const name = `${request.bucket.join()} ${request.key.join()}`;
    const latest = this.#batches.get(name);
    const isOpen = latest?.hasStarted === false && this.#canJoin(latest.requests, request);
    const batch = isOpen ? latest : this.#createBatch(latest);
    this.#batches.set(name, batch);
    const index = batch.requests.push(request) - 1;
    try {
      return (await batch.results)[index]!;
    } finally {
      if (this.#batches.get(name) === batch) this.#batches.delete(name);
    }
  }

  #createBatch(previous: Batch<Request, Result> | undefined): Batch<Request, Result> {
    const start = (): Promise<readonly Result[]> => {
      batch.hasStarted = true;
      return this.#execute(batch.requests);
    };
    const results = Promise.resolve(previous?.results).then(start, start);
    const batch: Batch<Request, Result> = { requests: [], hasStarted: false, results };
    return batch;
  }
}
