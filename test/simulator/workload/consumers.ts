import { encodeUtf8 } from "../../../node/core/codec/bytes.ts";
import { decodeCursor } from "../../../node/core/coordinator/changes/cursor.ts";
import type { ChangesResult, ScannedRecord } from "../../../node/core/coordinator/types.ts";
import type { DynamoNode } from "../../../node/core/node.ts";
import type { VisibleSibling } from "../../../node/core/version/kind.ts";
import { includes, isEmptyVectorClock, join } from "../../../node/core/version/vector-clock.ts";
import { decodeContextClock } from "../checkers/contexts.ts";
import type { Allows } from "../checkers/excuses.ts";
import type { Finding } from "../checkers/key-history.ts";
import type { Cluster } from "../cluster.ts";
import { execute } from "../../support/virtual/world/execute.ts";
import type { SeededRandom } from "../../support/seeded-random.ts";
import { simulatedHash } from "../../support/virtual/world/simulated-hash.ts";
import { bucketOf, keyText } from "./bucket.ts";
import { callNode } from "./client-link.ts";
import { readFromAllOwners, spanOnAll } from "./observed-key.ts";
import { inBursts, type Workload } from "./workload.ts";
import { decodeValue } from "./written-value.ts";

type Page = Extract<ChangesResult, { kind: "changes" }>;

const RETENTION_SECONDS = 86_400;
const [CONFIGURE_MS, CONFIGURE_PAUSE_MS] = [3_000, 500];
const WAIT_MS = 20_000;
const FINAL_TIMEOUT_MS = 8_000;
/** How long a consumer may take to catch up with a converged cluster. */
const CATCH_UP_MS = 120_000;
/** Judging a history takes time, so only this many of the times at which a consumer caught up are judged. */
const JUDGED_COPIES = 6;

/**
 * Follows the change feeds of the buckets that the other workloads write. Consumers start at random times, pause, and
 * lose responses. They are judged by the feed's guarantee (docs/watches-and-feeds.md#what-a-feed-guarantees), and a cursor may expire only
 * for a cause that is listed there.
 */
export class FeedConsumers implements Workload {
  readonly #cluster: Cluster;
  readonly #random: SeededRandom;
  readonly #consumers: Consumer[] = [];

  constructor(cluster: Cluster) {
    this.#cluster = cluster;
    this.#random = cluster.random.fork("change feed");
  }

  run(): Promise<void> {
    const cluster = this.#cluster;
    const buckets = [...new Set([...cluster.keys].map(bucketOf))];
    // Proposals from all consumers at once would keep the ring from deciding anything.
    let notBeforeMs = 0;
    const enable = async (node: DynamoNode): Promise<void> => {
      if (cluster.loop.nowMs < notBeforeMs) return;
      notBeforeMs = cluster.loop.nowMs + CONFIGURE_MS;
      await setFeeds(node, buckets, RETENTION_SECONDS);
      notBeforeMs = cluster.loop.nowMs + CONFIGURE_PAUSE_MS;
    };
    return inBursts(cluster, async (burstMs) => {
      const random = this.#random.fork(this.#consumers.length);
      for (const bucket of [...buckets, random.pick(buckets)]) {
        const consumer = new Consumer(cluster, bucket, random.fork(this.#consumers.length), enable);
        this.#consumers.push(consumer);
        void consumer.follow(random.pick([0, random.between(0, burstMs)]));
      }
      await cluster.sleep(random.between(0, burstMs));
      this.#disturb(random.fork("disturbance"), buckets);
      await cluster.sleep(burstMs / 2);
    });
  }

  async check(): Promise<void> {
    await Promise.all(this.#consumers.map((each) => each.check()));
  }

  /** The faults that concern only a feed. The next consumer that is refused turns it on again. */
  #disturb(random: SeededRandom, buckets: readonly string[]): void {
    const cluster = this.#cluster;
    const { node, disk } = random.pick(cluster.hosts);
    if (random.chance(0.05) && node !== undefined) void setFeeds(node, buckets, undefined);
    else if (random.chance(0.1) && disk.data.loseChangeLogRow(random)) cluster.feedCauses.record("corrupt");
  }
}

async function setFeeds(
  { ring, ringChanges }: DynamoNode,
  names: readonly string[],
  changesSeconds: number | undefined,
): Promise<void> {
  const { buckets: before = [], epoch } = ring.current() ?? {};
  if (epoch === undefined) return;
  const buckets = [...new Set([...before.map(({ name }) => name), ...names])].map((name) => {
    const { changesSeconds: _, ...others } = before.find((each) => each.name === name) ?? { name };
    return names.includes(name) && changesSeconds !== undefined ? { ...others, changesSeconds } : others;
  });
  await ringChanges.configure({ epoch, buckets });
}

/** A cursor, and the copy that its pages have built. */
interface Session {
  readonly startsNow: boolean;
  /** When its first page was requested and received. */
  readonly start: { readonly startMs: number; readonly endMs: number };
  readonly records: Map<string, ScannedRecord>;
  cursor: Uint8Array;
  /** When it began or last asked for a page that had `caughtUp`. */
  settledMs: number;
  /** The members that it has not heard from since it began, as long as it has not caught up. */
  downAtStart: number;
}

class Consumer {
  readonly #cluster: Cluster;
  readonly #bucket: string;
  readonly #random: SeededRandom;
  readonly #enable: (node: DynamoNode) => Promise<unknown>;
  /** For each page with `caughtUp`, the checks of what it had then. */
  readonly #copies: (() => void)[][] = [];
  #session: Session | undefined;
  #requests = 0;
  #isStopped = false;
  #following: Promise<void> = Promise.resolve();
  #interrupt: () => void = () => undefined;

  constructor(
    cluster: Cluster,
    bucket: string,
    random: SeededRandom,
    enable: (node: DynamoNode) => Promise<unknown>,
  ) {
    this.#cluster = cluster;
    this.#bucket = bucket;
    this.#random = random;
    this.#enable = enable;
  }

  follow(delayMs: number): Promise<void> {
    const cluster = this.#cluster;
    const maxPauseMs = this.#random.pick([20, 300, 3_000]);
    const run = async (): Promise<void> => {
      await cluster.sleep(delayMs);
      while (!this.#isStopped) {
        const random = this.#random.fork("pause", this.#requests);
        const page = await this.#readPage({ isFinal: false });
        // Some pauses outlast a round of tombstone GC, so that the consumer never sees a tombstone.
        const isLong = page !== undefined && random.chance(0.03);
        const untilMs =
          cluster.loop.nowMs +
          (isLong ? 200_000 : random.skewed(page === undefined ? 50 : 1, 50 + maxPauseMs));
        while (!this.#isStopped && cluster.loop.nowMs < untilMs)
          await cluster.sleep(Math.min(1_000, untilMs - cluster.loop.nowMs + 0.01));
      }
    };
    return (this.#following = run());
  }

  /** Catches up with the converged cluster. It compares repeatedly, because values can expire in the meantime. */
  async check(): Promise<void> {
    const cluster = this.#cluster;
    this.#isStopped = true;
    this.#interrupt();
    await this.#following;
    const untilMs = cluster.loop.nowMs + CATCH_UP_MS;
    let differences: Map<string, (allows: Allows) => Finding | undefined> | undefined;
    for (let comparisons = 0; cluster.loop.nowMs < untilMs && comparisons < 3 && differences?.size !== 0;) {
      const page = await this.#readPage({ isFinal: true });
      if (page?.caughtUp === true) differences = await this.#compare(this.#session!);
      comparisons += Number(page?.caughtUp === true);
      if (page?.more !== true && differences?.size !== 0) await cluster.sleep(500);
    }
    if (differences === undefined)
      return cluster.reportViolation("feed_stalled", `a consumer of ${this.#bucket} does not catch up`);
    for (const [key, check] of differences) cluster.verdicts.judge(key, check);
    for (const check of this.#random.shuffled(this.#copies).slice(0, JUDGED_COPIES).flat()) check();
    cluster.marks.hit("feed consumer caught up after faults");
  }

  /** Resolves to undefined after an error or a lost response. */
  async #readPage({ isFinal }: { isFinal: boolean }): Promise<Page | undefined> {
    const cluster = this.#cluster;
    const random = this.#random.fork(this.#requests++);
    const session = this.#session;
    const timeoutMs = isFinal ? FINAL_TIMEOUT_MS : cluster.scenario.requestTimeoutMs;
    const request = {
      op: "changes",
      bucket: encodeUtf8(this.#bucket),
      startsNow: session === undefined && random.chance(0.25),
      limit: isFinal ? 1_000 : random.pick([1, 2, 5, 1_000, 1_000]),
      projection: "records",
      options: { r: undefined, w: undefined, pr: undefined, pw: undefined, timeoutMs },
    } as const;
    const waits = !isFinal && random.chance(0.7);
    const startMs = cluster.loop.nowMs;
    const invoke = async (node: DynamoNode): Promise<ChangesResult> => {
      const read = (after: Uint8Array | undefined) => execute(node, { ...request, after });
      const wait = waits
        ? node.changes.wait({ ...request, after: session?.cursor, waitMs: WAIT_MS, read })
        : undefined;
      this.#interrupt = wait?.interrupt ?? this.#interrupt;
      const result = await (wait?.result ?? read(session?.cursor));
      if (result.kind === "failed" && result.code === "changes_not_enabled") void this.#enable(node);
      return result;
    };
    const label = `changes of ${this.#bucket}`;
    const call = {
      label,
      timeoutMs: waits ? undefined : timeoutMs,
      clientTimeoutMs: WAIT_MS + 2 * timeoutMs,
      invoke,
    };
    const response = await callNode(
      cluster,
      random.pick(isFinal ? cluster.members : cluster.hosts),
      call,
      random,
    );
    const result = response.kind === "response" ? response.result : undefined;
    cluster.trace.line(
      cluster.loop.nowMs,
      `${label} for ${this.#random.fork("name").below(1_000)}: ${describe(result)}`,
    );
    if (result?.kind === "failed" && result.code === "invalid_query")
      cluster.reportViolation("wrongly_rejected", `${label}: ${result.message}`);
    if (result?.kind === "failed" && result.code === "cursor_expired")
      this.#onExpired(session!, result.message);
    if (result?.kind !== "changes") return undefined;

    const current = session ?? this.#beginSession(result, { ...request, startMs });
    for (const record of result.records) this.#apply(current, record);
    // It crashes between applying a page and saving its cursor. It keeps its copy, which may be a search index.
    if (!isFinal && session !== undefined && random.chance(0.05)) return undefined;
    this.#session = current;
    current.cursor = result.next;
    if (result.caughtUp) this.#onCaughtUp(current, startMs);
    return result;
  }

  #beginSession(
    { next, records }: Page,
    request: { startsNow: boolean; bucket: Uint8Array; startMs: number },
  ): Session {
    const { startsNow, startMs } = request;
    const cluster = this.#cluster;
    if (records.length > 0)
      cluster.reportViolation("feed_missed_write", "the first page of a cursor has records");
    const { logs } = decodeCursor(next, request.bucket, simulatedHash)!;
    const downAtStart = logs.filter(({ from }) => from === "end").length;
    if (downAtStart > 0) cluster.marks.hit("cursor started while a member was down");
    const start = { startMs, endMs: cluster.loop.nowMs };
    return { startsNow, start, records: new Map(), cursor: next, settledMs: startMs, downAtStart };
  }

  /** No key goes backwards. A context says which writes a record reflects. A document has only its latest time. */
  #apply(session: Session, record: ScannedRecord): void {
    const cluster = this.#cluster;
    const key = keyText(record);
    if (bucketOf(key) !== this.#bucket || !cluster.keys.has(key))
      return cluster.reportViolation(
        "corrupt_value_served",
        `the feed of ${this.#bucket} has reported ${key}`,
      );
    const before = session.records.get(key);
    session.records.set(key, record);
    if (before === undefined || cluster.registry.mayShortenContexts(key)) return;
    const purged = cluster.purgedWrites(key).vectorClock;
    const [was, is] = [before, record].map(({ siblings }) => siblings[0]?.modifiedMs);
    const isBackwards = this.#bucket.endsWith(".doc")
      ? isEmptyVectorClock(purged) && (is ?? Infinity) < (was ?? 0)
      : !includes(join(decodeContextClock(record.context), purged), decodeContextClock(before.context));
    if (!isBackwards) return;
    const detail = `the feed has reported ${idsOf(record.siblings)} after the later ${idsOf(before.siblings)}`;
    cluster.verdicts.judge(key, (allows) =>
      this.#isDamaged(key, session, allows) ? undefined : { kind: "feed_went_back", detail },
    );
  }

  /** The copy reflects every write that a majority had acknowledged: it must pass as the response to a read. */
  #onCaughtUp(session: Session, askedMs: number): void {
    const cluster = this.#cluster;
    if (cluster.feedCauses.countLostLogs(session.settledMs) > 0)
      cluster.marks.hit("cursor survived a lost log");
    session.settledMs = askedMs;
    session.downAtStart = 0;
    const span = spanOnAll(cluster, askedMs);
    const checks = [...cluster.observedKeys].flatMap(([key, observed]) => {
      const record = session.records.get(key);
      if (bucketOf(key) !== this.#bucket || (session.startsNow && record === undefined)) return [];
      const copy = unexpired(record?.siblings ?? [], span.endMs + span.maxOffsetMs);
      return observed.observeCopy(copy, span, session.start.startMs);
    });
    this.#copies.push(checks);
  }

  /** Returns a check for each key whose copy differs from what its owners have. */
  async #compare(session: Session): Promise<Map<string, (allows: Allows) => Finding | undefined>> {
    const cluster = this.#cluster;
    const differences = new Map<string, (allows: Allows) => Finding | undefined>();
    for (const key of [...cluster.keys].filter((each) => bucketOf(each) === this.#bucket)) {
      const { siblings = [], span } = (await readFromAllOwners(cluster, key)) ?? {};
      if (span === undefined) continue;
      const record = session.records.get(key);
      const nowMs = span.endMs + span.maxOffsetMs;
      const [actual, copy] = [unexpired(siblings, nowMs), unexpired(record?.siblings ?? [], nowMs)];
      if (versionsOf(actual) === versionsOf(copy)) continue;
      if (session.startsNow && record === undefined && !this.#hasNewValue(key, actual, session)) continue;
      // A node whose clock was ahead has taken a value for expired.
      const peakMs = cluster.clocks.peaks().find(({ atMs }) => atMs >= session.start.startMs)?.readingMs ?? 0;
      const wasHidden = actual.some(({ lifetime }) => lifetime.expiresAtMs <= peakMs);
      const detail = `the consumer has ${versionsOf(copy)}, but the owners have ${versionsOf(actual)}`;
      differences.set(key, (allows) =>
        (wasHidden && allows("clock skew")) || this.#isDamaged(key, session, allows)
          ? undefined
          : { kind: "feed_missed_write", detail },
      );
    }
    return differences;
  }

  #hasNewValue(key: string, siblings: readonly VisibleSibling[], { start }: Session): boolean {
    const ids = siblings.map(({ value }) => decodeValue(value)?.id);
    const writes = this.#cluster.histories.get(key)?.writes ?? [];
    return writes.some(({ id, startMs }) => startMs > start.endMs && ids.includes(id));
  }

  /** Whether the cluster can have lost acknowledged writes of the key, after which a consumer must start again. */
  #isDamaged(key: string, { start }: Session, allows: Allows): boolean {
    const { exemptions, loop, lostNodes } = this.#cluster;
    if (lostNodes.lossesOf(key).some(({ fencedMs }) => fencedMs >= start.startMs) && allows("lost nodes"))
      return true;
    const damage = exemptions.find(key, [{ startMs: start.startMs, endMs: loop.nowMs }]);
    return damage !== undefined && allows(damage.reason);
  }

  #onExpired(session: Session, message: string): void {
    const cluster = this.#cluster;
    this.#session = undefined;
    cluster.marks.hit("cursor expired");
    if (!cluster.feedCauses.mayExpire(session.settledMs, session.downAtStart))
      cluster.reportViolation("cursor_expired_needlessly", `${this.#bucket}: ${message}`);
  }
}

/** A consumer applies expiry times itself. */
function unexpired(siblings: readonly VisibleSibling[], nowMs: number): readonly VisibleSibling[] {
  return siblings.filter(({ lifetime }) => lifetime.expiresAtMs > nowMs);
}

function versionsOf(siblings: readonly VisibleSibling[]): string {
  const versions = siblings.map(({ dot, lifetime }) => `${dot.actor}:${dot.n} until ${lifetime.expiresAtMs}`);
  return `${idsOf(siblings)} (${versions.join(", ")})`;
}

function idsOf(siblings: readonly VisibleSibling[]): string {
  return (
    siblings.map(({ value }) => decodeValue(value)?.id ?? `${value.length} bytes`).join(" ") || "nothing"
  );
}

function describe(result: ChangesResult | undefined): string {
  if (result?.kind !== "changes") return result?.message ?? "no response";
  const records = result.records.map((each) => `${keyText(each)}=${idsOf(each.siblings)}`);
  return `${records.join(", ")}${result.more ? " more" : ""}${result.caughtUp ? " caught up" : ""}`;
}
