import { setTimeout as pause } from "node:timers/promises";
import { Agent } from "undici";

export const BATCH_OPERATIONS = 100;

/** The result of one operation in a batch. */
export interface Result {
  readonly status: number;
  readonly context?: string;
  readonly expires?: string;
  readonly siblings?: readonly unknown[];
}

interface Target {
  readonly client: string;
}

/** A node runs 256 writes at once. On a slow machine, it sheds those that have to queue. */
export const BATCHES_PER_NODE = 2;
const MAX_ATTEMPTS = 20;
const RETRY_MS = 500;

/**
 * A plain HTTP client for millions of operations, which lets the test choose the node and see every status.
 */
export class BulkClient {
  readonly #agent = new Agent({ headersTimeout: 60_000 });
  #batches = 0;

  async request(
    { client }: Target,
    line: `${"GET" | "PUT" | "PATCH" | "DELETE" | "POST"} /${string}`,
    options: { readonly body?: string; readonly headers?: Record<string, string> } = {},
  ): Promise<{ readonly status: number; readonly text: string }> {
    const [method, path] = line.split(" ") as [string, string];
    const { statusCode, body } = await this.#agent.request({
      origin: `http://${client}`,
      method,
      path,
      ...options,
    });
    return { status: statusCode, text: await body.text() };
  }

  /** Retries the batch while any of its operations gets a 503. Throws after `MAX_ATTEMPTS`. */
  async batch(node: Target, operations: readonly object[]): Promise<readonly Result[]> {
    const id = `batch-${this.#batches++}`;
    for (let attempt = 1; ; attempt++) {
      const { status, text } = await this.request(node, "POST /v1/batch?timeout_ms=20000", {
        body: JSON.stringify({ operations }),
        headers: {
          "content-type": "application/json",
          "x-dynamo-request-id": id,
          "x-dynamo-attempt": String(attempt),
        },
      });
      const { results } = JSON.parse(text) as { results?: Result[] };
      const refused = results?.find((result) => result.status === 503);
      if (results !== undefined && refused === undefined) return results;
      if (attempt === MAX_ATTEMPTS)
        throw new Error(
          `${id} on ${node.client}, status ${status}: ${refused ? JSON.stringify(refused) : text}`,
        );
      await pause(RETRY_MS);
    }
  }

  /** Runs the operations 0 to `count` - 1 as fast as the nodes allow. Throws unless every one returns 204. */
  async fill(nodes: readonly Target[], count: number, operation: (index: number) => object): Promise<void> {
    let next = 0;
    // Each worker keeps to one node, because they would otherwise pile up at the slowest.
    const work = async (node: Target): Promise<void> => {
      while (next < count / BATCH_OPERATIONS) {
        const batch = next++;
        const results = await this.batch(node, indexesOf(batch).map(operation));
        const failed = results.find(({ status }) => status !== 204);
        if (failed !== undefined) throw new Error(`batch ${batch}: ${JSON.stringify(failed)}`);
      }
    };
    await Promise.all(nodes.flatMap((node) => Array.from({ length: BATCHES_PER_NODE }, () => work(node))));
  }

  close(): Promise<void> {
    return this.#agent.destroy();
  }
}

/** Returns the indexes of the operations in this batch. */
export function indexesOf(batch: number): number[] {
  return Array.from({ length: BATCH_OPERATIONS }, (_, i) => batch * BATCH_OPERATIONS + i);
}

export async function inParallel(
  { count, concurrency }: { readonly count: number; readonly concurrency: number },
  run: (index: number) => Promise<void>,
): Promise<void> {
  let next = 0;
  const worker = async (): Promise<void> => {
    while (next < count) await run(next++);
  };
  await Promise.all(Array.from({ length: concurrency }, worker));
}
