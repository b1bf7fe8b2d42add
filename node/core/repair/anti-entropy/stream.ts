import { compareBytes } from "../../codec/bytes.ts";
import type { RecordRow, ReplicaStore, StoreResult } from "../../ports/replica-store.ts";
import type { Runtime } from "../../ports/runtime.ts";
import { sleep, type Throttle } from "../../scheduling.ts";
import type { NodeSettings } from "../../settings.ts";
import { withWriteTimeout } from "../../storage/timeouts.ts";
import { toSendStatus } from "../hinted-handoff.ts";
import { awaitedLater, ExchangeAborted, type ExchangeClient } from "./client.ts";
import { MAX_RESPONSE_BYTES, type ResponseBodies } from "./messages.ts";

/**
 * The prefill (prefill.ts) of a node that lacks most of a peer's rows. Looking up digests would save little, so the
 * peer sends pages of records in file order, and this node fetches the next page while it merges one.
 *
 * The writer thread never reorders its commands, so a client's write waits for all earlier ones. A page is therefore
 * stored in small batches, and only one batch from all streams together is at the writer at a time.
 *
 * Invariant: a record waits here no longer than a client's request can last, which is what the grace period of
 * tombstone GC allows for (gc-protocol.ts). Otherwise, on a slow disk, a key could be deleted and purged between two
 * batches, and a later batch would bring its value back.
 */

export interface StreamDeps extends Pick<Runtime, "clock" | "timers" | "hash"> {
  readonly store: Pick<ReplicaStore, "store" | "oldestWriteAgeMs">;
  readonly throttle: Throttle;
  readonly settings: Pick<NodeSettings, "maxRequestTimeoutMs">;
}

/** The times are on the monotonic clock. */
type Page = ResponseBodies["file_records"] & {
  /** The page's records may be passed to the writer only until this time. */
  readonly expiresMs: number;
  /** The end of the throttle's pause. Fetching no earlier leaves the peer half of its time for clients. */
  readonly nextFetchMs: number;
};

/** A batch ends with the record that reaches one of these limits. */
export const MAX_BATCH_ROWS = { withClients: 64, idle: 256 } as const;
const MAX_BATCH_BYTES = 256 * 1024;
/** How long a batch waits for earlier writes. It is then submitted anyway, so that its timeout reports a hung disk. */
const MAX_YIELD_MS = 1_000;

export class RecordStreams {
  readonly #deps: StreamDeps;
  /** Resolves when the last queued batch has been committed or has failed. Each stream queues at most one. */
  #lastBatch: Promise<unknown> = Promise.resolve();

  constructor(deps: StreamDeps) {
    this.#deps = deps;
  }

  /**
   * Merges the peer's records of these partitions that follow the row ID, and yields each page when it is done.
   * Records that expire, or that the store rejects, are left to the comparison of leaves. Throws ExchangeAborted.
   * @param check called for each page before it is stored, and throws to refuse it
   */
  async *copy(
    { partitions, afterId }: { readonly partitions: readonly number[]; readonly afterId: number },
    client: ExchangeClient,
    check: (rows: readonly RecordRow[]) => void,
  ): AsyncGenerator<ResponseBodies["file_records"]> {
    let nextFetchMs = -Infinity;
    const fetch = () => this.#fetch(partitions, afterId, nextFetchMs, client);
    let prefetched: Promise<Page> | undefined;
    for (let endId = Infinity; afterId < endId;) {
      const page = await client.extendDeadlineBy(() => prefetched ?? fetch());
      // Stop at the row that was last when the pass began. Later rows are replicated to this node anyway, and the pass
      // might never catch up with them.
      endId = Math.min(endId, page.lastId);
      if (page.nextId <= afterId && afterId < endId)
        throw new ExchangeAborted("failed", "the peer's row cursor did not advance");
      check(page.rows);
      ({ nextId: afterId, nextFetchMs } = page);
      // Do not prefetch after an oversized record. It can have many megabytes, so only one should be in memory.
      const isOversized = page.rows.some(({ record }) => record.length > MAX_RESPONSE_BYTES);
      prefetched = afterId < endId && !isOversized ? awaitedLater(fetch()) : undefined;
      for (const batch of splitIntoBatches(page.rows, this.#deps.throttle)) {
        const stored = this.#lastBatch.then(() => this.#store(batch, page.expiresMs, client));
        this.#lastBatch = Promise.allSettled([stored]);
        await client.extendDeadlineBy(() => stored);
      }
      yield page;
    }
  }

  async #fetch(
    partitions: readonly number[],
    afterId: number,
    notBeforeMs: number,
    client: ExchangeClient,
  ): Promise<Page> {
    const { clock, timers, throttle, settings } = this.#deps;
    const pauseMs = notBeforeMs - clock.monotonicMs();
    if (pauseMs > 0) await sleep(pauseMs, timers);
    const startMs = clock.monotonicMs();
    const page = await client.send({ kind: "file_records", partitions, afterId });
    const monotonicMs = clock.monotonicMs();
    return {
      ...page,
      expiresMs: monotonicMs + settings.maxRequestTimeoutMs,
      nextFetchMs: monotonicMs + throttle.pauseMs(startMs),
    };
  }

  /**
   * Waits for the writes that were queued behind the previous batch, so that they are not committed together with the
   * next batch and delayed by it too.
   */
  async #yieldToEarlierWrites(): Promise<void> {
    const { store, clock, timers } = this.#deps;
    const startMs = clock.monotonicMs();
    const waitedMs = (): number => clock.monotonicMs() - startMs;
    while (store.oldestWriteAgeMs() > waitedMs() && waitedMs() < MAX_YIELD_MS) await sleep(1, timers);
  }

  async #store(batch: readonly RecordRow[], expiresMs: number, { counters }: ExchangeClient): Promise<void> {
    const { store, hash, clock, timers } = this.#deps;
    await this.#yieldToEarlierWrites();
    if (clock.monotonicMs() > expiresMs) return;
    if (batch.some(({ digest, record }) => compareBytes(hash.md5(record), digest) !== 0))
      throw new ExchangeAborted("failed", "a record from the peer does not match its digest");
    const writes = batch.map(({ position, record }) => store.store({ position, record, hintFor: [] }));
    const committed = Promise.all(writes).then((results): StoreResult => {
      // A stream compares nothing, so every record counts as differing.
      counters.rowsDiffering += results.length;
      counters.recordsPulled += results.filter(({ kind }) => kind === "ok").length;
      return results.find((result) => toSendStatus(result) === "failed") ?? { kind: "ok" };
    });
    const result = await withWriteTimeout(committed, timers);
    if (result.kind === "failed")
      throw new ExchangeAborted("failed", `failed to store a record locally: ${result.message}`);
  }
}

function* splitIntoBatches(rows: readonly RecordRow[], throttle: Throttle): Generator<readonly RecordRow[]> {
  for (let start = 0, end = 0; start < rows.length; start = end) {
    const last = Math.min(
      rows.length,
      start + MAX_BATCH_ROWS[throttle.hasClients() ? "withClients" : "idle"],
    );
    for (let bytes = 0; end < last && bytes < MAX_BATCH_BYTES; end++) bytes += rows[end]!.record.length;
    yield rows.slice(start, end);
  }
}
