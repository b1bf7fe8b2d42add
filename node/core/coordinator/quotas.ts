import type { NodeId } from "../node-id.ts";
import type { Runtime } from "../ports/runtime.ts";
import {
  type Usage,
  type UsageCount,
  type UsageQuery,
  usageQueryCodec,
  type UsageReport,
  usageReportCodec,
  type UsageStore,
} from "../ports/usage.ts";
import type { RingView } from "../ring/preference-list.ts";
import { type BucketSettings, BucketTable } from "../ring/ring.ts";
import { endpoint } from "../rpc/endpoint.ts";
import type { Rpc } from "../rpc/rpc.ts";
import { sleep, type Throttle, withTimeout } from "../scheduling.ts";
import { requestError } from "./quorum/plan.ts";
import type { BucketKey, RequestError } from "./types.ts";

interface QuotasDeps extends Pick<Runtime, "self" | "clock" | "timers" | "timeoutScale"> {
  readonly rpc: Rpc;
  readonly ring: RingView;
  readonly store: UsageStore;
  readonly throttle: Throttle;
  readonly isHealthy: (node: NodeId) => boolean;
  /** False if this node's data is incomplete or stale, so that other owners should report instead. */
  readonly hasCurrentData: () => boolean;
  readonly clusterTimeMs: () => number;
}

/** A bucket's usage in the whole cluster, counting one replica of each key. */
export interface QuotaStatus extends Usage, Pick<BucketSettings, "name" | "quotaBytes" | "quotaKeys"> {
  /** False if some partitions have no report. The usage is then a lower bound. */
  readonly complete: boolean;
  /** The larger of the used fractions of the two quotas. Writes are rejected at 1. */
  readonly usedRatio: number;
}

const USAGE = endpoint("quota.usage", usageQueryCodec, usageReportCodec, "control");

const REFRESH_INTERVAL_MS = 2_000;
const REPORT_TIMEOUT_MS = 3_000;
/** Counts are repeated after this interval, or after so many times their duration if that is longer. */
const MIN_RECOUNT_INTERVAL_MS = 60_000;
const RECOUNT_PAUSE_FACTOR = 50;

/**
 * Enforces the quotas of buckets, approximately. Each node measures its own rows
 * (storage/writer/usage-meter.ts), and periodically adds up the reports of one owner per partition. The node
 * that receives a client's write compares that sum with the quota, so nothing that nodes send to each other is
 * ever rejected. A partition without a report counts as empty.
 *
 * While no bucket has a quota, this sets no timers and sends no messages.
 */
export class Quotas {
  readonly #deps: QuotasDeps;
  readonly #buckets = new BucketTable();
  /** By bucket name, as of the last refresh. */
  #usage: ReadonlyMap<string, Usage & { readonly complete: boolean }> = new Map();
  readonly #rejected = new Map<string, number>();
  #isCounting = false;
  #isRefreshing = false;

  constructor(deps: QuotasDeps) {
    this.#deps = deps;
    deps.rpc.handle(USAGE, (query) => this.#report(query));
  }

  /** Call this at startup and after each new ring. */
  ringChanged(): void {
    if (this.#limited().length === 0) return;
    if (!this.#isCounting) void this.#keepCounting();
    if (!this.#isRefreshing) void this.#keepRefreshing();
  }

  /** Returns the error for a write that adds data under this stored name, if its bucket is full. */
  check(name: BucketKey): RequestError | undefined {
    if (this.#usage.size === 0) return undefined;
    const settings = this.#buckets.find(name, this.#deps.ring.current()?.buckets);
    const usage = settings && this.#usage.get(settings.name);
    if (settings === undefined || usage === undefined || usedRatio(usage, settings) < 1) return undefined;
    this.#rejected.set(settings.name, (this.#rejected.get(settings.name) ?? 0) + 1);
    const reached =
      usage.keys >= (settings.quotaKeys ?? Infinity)
        ? `${settings.quotaKeys} keys (${usage.keys} in use)`
        : `${settings.quotaBytes} bytes (${usage.bytes} in use)`;
    return requestError(
      "quota_exceeded",
      `bucket ${JSON.stringify(settings.name)} has reached its quota of ${reached}: delete data, or ask an ` +
        "administrator to raise the quota",
    );
  }

  /** One entry for each bucket that has a quota. */
  status(): QuotaStatus[] {
    return this.#limited().map((settings) => {
      const { name, quotaBytes, quotaKeys } = settings;
      const usage = this.#usage.get(name) ?? { keys: 0, bytes: 0, complete: false };
      return {
        name,
        ...(quotaBytes !== undefined && { quotaBytes }),
        ...(quotaKeys !== undefined && { quotaKeys }),
        ...usage,
        usedRatio: usedRatio(usage, settings),
      };
    });
  }

  /** How many writes this process has rejected, for each bucket that has a quota. */
  rejectedWrites(): (readonly [bucket: string, count: number])[] {
    return this.#limited().map(({ name }) => [name, this.#rejected.get(name) ?? 0]);
  }

  #limited(): BucketSettings[] {
    const buckets = this.#deps.ring.current()?.buckets ?? [];
    return buckets.filter(({ quotaBytes, quotaKeys }) => (quotaBytes ?? quotaKeys) !== undefined);
  }

  /** Counts when a bucket gets a quota, and from time to time. Ends with the last quota. */
  async #keepCounting(): Promise<void> {
    const { clock, timers } = this.#deps;
    this.#isCounting = true;
    let counted: UsageCount["buckets"] = [];
    let recountAtMs = 0;
    do {
      const buckets = this.#limited().map(({ name }) => name);
      const isCounted = buckets.every((name) => counted.includes(name));
      const startMs = clock.monotonicMs();
      if (buckets.length === 0 || startMs >= recountAtMs || !isCounted) {
        await this.#count(buckets);
        const endMs = clock.monotonicMs();
        counted = buckets;
        recountAtMs = endMs + Math.max(MIN_RECOUNT_INTERVAL_MS, RECOUNT_PAUSE_FACTOR * (endMs - startMs));
      }
      await sleep(REFRESH_INTERVAL_MS, timers);
    } while (counted.length > 0 || this.#limited().length > 0);
    this.#isCounting = false;
  }

  /** Retries failed steps until the count is done. The store reports their errors. */
  async #count(buckets: UsageCount["buckets"]): Promise<void> {
    const { ring, store, clock, timers, throttle, clusterTimeMs } = this.#deps;
    const partitions = ring.current()?.parameters.partitions ?? 0;
    for (let isStarted = false; ;) {
      const startMs = clock.monotonicMs();
      const step = await store.countUsage(
        isStarted ? undefined : { buckets, partitions, nowMs: Math.floor(clusterTimeMs()) },
      );
      if (step.kind === "failed") {
        await sleep(REFRESH_INTERVAL_MS, timers);
        continue;
      }
      if (step.isDone) return;
      isStarted = true;
      await throttle.afterStep(startMs);
    }
  }

  async #keepRefreshing(): Promise<void> {
    this.#isRefreshing = true;
    while (this.#limited().length > 0) {
      await this.#refresh(this.#limited().map(({ name }) => name));
      await sleep(REFRESH_INTERVAL_MS, this.#deps.timers);
    }
    this.#usage = new Map();
    this.#rejected.clear();
    this.#isRefreshing = false;
  }

  /** Asks the first owner of each partition, and the next owner if that one has nothing to report. */
  async #refresh(buckets: readonly string[]): Promise<void> {
    const { ring, isHealthy, clusterTimeMs } = this.#deps;
    const { partitions: total = 0, replicas = 0 } = ring.current()?.parameters ?? {};
    const sums = buckets.map(() => ({ keys: 0, bytes: 0, partitions: 0 }));
    // A snapshot, because the ring can change while reports are awaited.
    const unreported = new Set(Array.from({ length: total }, (_, each) => ring.preferenceList(each)));
    for (let rank = 0; rank < replicas; rank++) {
      const remaining = [...unreported];
      const owners = new Set(remaining.map((list) => list.owners[rank]));
      await Promise.all(
        [...owners].map(async (owner) => {
          if (owner === undefined || !isHealthy(owner)) return;
          const lists = remaining.filter((list) => list.owners[rank] === owner);
          const partitions = lists.map(({ partition }) => partition);
          const report = await this.#ask(owner, { buckets, partitions, nowMs: Math.floor(clusterTimeMs()) });
          if (report.every((usage) => usage === undefined)) return;
          for (const list of lists) unreported.delete(list);
          for (const [i, sum] of sums.entries()) {
            const usage = report[i];
            if (usage === undefined) continue;
            sum.keys += usage.keys;
            sum.bytes += usage.bytes;
            sum.partitions += partitions.length;
          }
        }),
      );
    }
    this.#usage = new Map(
      sums.map(({ partitions, ...usage }, i) => [buckets[i]!, { ...usage, complete: partitions === total }]),
    );
  }

  async #ask(owner: NodeId, query: UsageQuery): Promise<UsageReport> {
    const { self, rpc } = this.#deps;
    if (owner === self) return this.#report(query);
    return (
      (await rpc.call(owner, USAGE, query, { timeoutMs: REPORT_TIMEOUT_MS * this.#deps.timeoutScale }))
        .response ?? []
    );
  }

  async #report(query: UsageQuery): Promise<UsageReport> {
    const { self, ring, store, timers, hasCurrentData } = this.#deps;
    const total = ring.current()?.parameters.partitions ?? 0;
    const isOwner = query.partitions.every(
      (partition) => partition < total && ring.preferenceList(partition).owners.includes(self),
    );
    if (!isOwner || !hasCurrentData()) return [];
    return withTimeout(store.readUsage(query), REPORT_TIMEOUT_MS * this.#deps.timeoutScale, timers, []);
  }
}

function usedRatio({ keys, bytes }: Usage, settings: BucketSettings): number {
  return Math.max(keys / (settings.quotaKeys ?? Infinity), bytes / (settings.quotaBytes ?? Infinity));
}
