import { setTimeout as sleep } from "node:timers/promises";
import type { AdminRing } from "../../../common/api/admin.ts";
import type { CliIo } from "../../io.ts";
import { type ArchiveOptions, BucketArchiver, type BucketStatus } from "./bucket-archiver.ts";

/** Decides which buckets are archived, and when each has its turn. */

export interface ArchiverOptions extends ArchiveOptions {
  /** Undefined for all that have a change feed. */
  readonly buckets: readonly string[] | undefined;
}

/** Each bucket that has its turn holds a segment in memory. */
const MAX_PARALLEL_BUCKETS = 4;
/** Maintenance lists every segment, so it runs only once in this many intervals. */
const INTERVALS_PER_MAINTENANCE = 60;
/** How soon an idle worker notices a new bucket, or that the run is over. */
const IDLE_MS = 250;

export class Archiver {
  readonly #options: ArchiverOptions;
  readonly #io: CliIo;
  #clusterId: string | undefined;
  #buckets = new Map<string, BucketArchiver>();

  constructor(ring: AdminRing, options: ArchiverOptions, io: CliIo) {
    this.#options = options;
    this.#io = io;
    this.#follow(ring);
  }

  /**
   * Reads each feed to its end, or until it keeps failing. A bucket that is done early gets further points meanwhile.
   * `isComplete` says whether each has got a point that lacks nothing.
   *
   * @param maxMs after this time, only a bucket that has had no turn yet gets one
   */
  async runOnce(maxMs: number): Promise<{ buckets: BucketStatus[]; isComplete: boolean; isPruned: boolean }> {
    const buckets = [...this.#buckets.values()];
    const deadlineMs = performance.now() + maxMs;
    await this.#takeTurns(() =>
      buckets.every((each) => each.hasFinished || (each.hasStarted && performance.now() >= deadlineMs)),
    );
    const isComplete = buckets.every(({ hasNewPoint, status }) => hasNewPoint && status.unreadable === 0);
    let isPruned = true;
    for (const bucket of buckets)
      if (bucket.hasExpiredSeries && !(await bucket.maintain(0))) isPruned = false;
    return { buckets: buckets.map(({ status }) => status), isComplete, isPruned };
  }

  /** Runs until the process ends. Every error is reported, and the work is tried again. */
  async run(fetchRing: () => Promise<AdminRing>): Promise<void> {
    const intervalMs = 1_000 * this.#options.intervalSeconds;
    const watchRing = async (): Promise<never> => {
      for (;;) {
        await sleep(intervalMs);
        await fetchRing().then(
          (ring) => this.#follow(ring),
          ({ message }: Error) => this.#io.err(`Cannot look for new buckets: ${message}\n`),
        );
      }
    };
    const maintain = async (): Promise<never> => {
      // It begins early, so that an archiver that is often restarted still deletes old series.
      await sleep(intervalMs);
      for (;;) {
        for (const bucket of this.#buckets.values()) await bucket.maintain(INTERVALS_PER_MAINTENANCE);
        await sleep(INTERVALS_PER_MAINTENANCE * intervalMs);
      }
    };
    await Promise.all([this.#takeTurns(() => false), watchRing(), maintain()]);
  }

  #follow(ring: AdminRing): void {
    const { clusterId } = ring;
    const known = clusterId === this.#clusterId ? this.#buckets : undefined;
    const buckets = this.#options.buckets ?? bucketsWithFeed(ring);
    const open = (bucket: string): BucketArchiver =>
      known?.get(bucket) ?? new BucketArchiver({ clusterId, bucket }, this.#options, this.#io);
    this.#buckets = new Map(buckets.map((bucket) => [bucket, open(bucket)]));
    this.#clusterId = clusterId;
  }

  /** The bucket that has been due for longest goes first, so the first pass of a large one delays no other. */
  async #takeTurns(isOver: () => boolean): Promise<void> {
    const busy = new Set<BucketArchiver>();
    const work = async (): Promise<void> => {
      while (!isOver()) {
        const due = [...this.#buckets.values()].filter(
          (each) => !busy.has(each) && each.dueMs <= performance.now(),
        );
        const [bucket] = due.sort((a, b) => a.dueMs - b.dueMs);
        if (bucket === undefined) await sleep(IDLE_MS);
        else {
          busy.add(bucket);
          await bucket.step();
          busy.delete(bucket);
        }
      }
    };
    await Promise.all(Array.from({ length: MAX_PARALLEL_BUCKETS }, work));
  }
}

export function bucketsWithFeed({ buckets }: AdminRing): string[] {
  return buckets.filter(({ changesSeconds }) => changesSeconds !== undefined).map(({ name }) => name);
}
