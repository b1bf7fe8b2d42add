import { toLatin1 } from "../../codec/bytes.ts";
import type { BucketKey } from "../types.ts";
import { beforeDeadline, type CoordinatorDeps, type RequestPlan } from "./plan.ts";

export interface QueuedRequest extends BucketKey {
  readonly plan: RequestPlan;
}

/**
 * Returns one result for each request. The batch runs under the plan of `latest`, which has the latest deadline, so
 * that a request that has timed out does not fail the others. Such a request must not be applied, because it could
 * overwrite what its client has written since the timeout.
 */
type ExecuteBatch<Request, Result> = (
  batch: readonly Request[],
  latest: Request,
) => Promise<readonly Result[]>;

/** Requests for one key that are executed together. It accepts more requests until it starts. */
interface Batch<Request, Result> {
  readonly requests: Request[];
  hasStarted: boolean;
  /** The batch that it waits for, if any. */
  previous: Batch<Request, Result> | undefined;
  /** One for each request. */
  readonly results: Promise<readonly Result[]>;
}

/** Bounds the latency, because no request gets its result before the whole batch has been computed. */
const MAX_BATCH_REQUESTS = 64;

/**
 * Serializes the read-modify-writes of each key. The requests that arrive while one batch runs form the next,
 * so that a hot key costs one read and one write for many of them.
 *
 * Updates and conditional requests have a queue each, because an update must not wait for a majority.
 */
export class KeyQueue<Request extends QueuedRequest, Result> {
  readonly #execute: ExecuteBatch<Request, Result>;
  readonly #deps: CoordinatorDeps;
  /** The latest batch of each key that has requests in flight. */
  readonly #batches = new Map<string, Batch<Request, Result>>();

  constructor(execute: ExecuteBatch<Request, Result>, deps: CoordinatorDeps) {
    this.#execute = execute;
    this.#deps = deps;
  }

  /** Resolves to undefined if the request's deadline passes first. */
  enqueue(request: Request): Promise<Result | undefined> {
    // Wait 1 ms longer, so that a batch with the same deadline can return its own, more precise error.
    return beforeDeadline(this.#run(request), { deadlineMs: request.plan.deadlineMs + 1 }, this.#deps);
  }

  /** Whether a request for the same key that is running or waiting `matches`. */
  some(request: Request, matches: (other: Request) => boolean): boolean {
    for (let batch = this.#batches.get(nameOf(request)); batch !== undefined; batch = batch.previous)
      if (batch.requests.some(matches)) return true;
    return false;
  }

  async #run(request: Request): Promise<Result> {
    const name = nameOf(request);
    const latest = this.#batches.get(name);
    const isOpen = latest?.hasStarted === false && canJoin(latest.requests, request);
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
      batch.previous = undefined;
      const latest = batch.requests.reduce((a, b) => (b.plan.deadlineMs > a.plan.deadlineMs ? b : a));
      return this.#execute(batch.requests, latest);
    };
    const results = Promise.resolve(previous?.results).then(start, start);
    const batch: Batch<Request, Result> = { requests: [], hasStarted: false, previous, results };
    return batch;
  }
}

function nameOf({ plan, key }: QueuedRequest): string {
  return toLatin1(plan.position) + toLatin1(key);
}

function canJoin(batch: readonly QueuedRequest[], { plan }: QueuedRequest): boolean {
  const first = batch[0]!;
  const hasSameQuorum = (["r", "w", "pr", "pw"] as const).every(
    (name) => plan.quorum[name] === first.plan.quorum[name],
  );
  return batch.length < MAX_BATCH_REQUESTS && hasSameQuorum && plan.ring === first.plan.ring;
}
