import { randomInt } from "node:crypto";
import type { ChangePage } from "../../../client/changes.ts";
import type { DynamoClient } from "../../../client/client.ts";
import { entryToJson } from "../../../client/entry.ts";
import { DynamoError } from "../../../client/errors.ts";
import { namePath } from "../../../client/http.ts";
import { formatBytes } from "../../../common/format.ts";
import { type CliIo, describeUnreadable } from "../../io.ts";
import { onOneLine } from "../../names.ts";
import { FILE_BYTES } from "../backup.ts";
import { createBackupId, parseBackupTime, type Trust } from "../manifest.ts";
import { CorruptFileError } from "../read.ts";
import type { BackupStorage } from "../storage.ts";
import { type ArchiveName, type Catalog, endOf, isPoint, readCatalog, type SegmentName } from "./catalog.ts";
import { pruneArchive, selectExpiredSeries } from "./retention.ts";
import { type ArchiveKeys, readSegment, type SeriesState, writeSegment } from "./segment.ts";

/** Copies the change feed of one bucket to its archive, a segment at a time. All its state is in the archive. */

export interface ArchiveOptions extends ArchiveKeys {
  readonly client: DynamoClient;
  readonly storage: BackupStorage;
  /** Whose segments may be deleted. */
  readonly signers: Trust["signers"];
  readonly intervalSeconds: number;
  /** How far back restores must reach. Undefined to delete nothing. */
  readonly keepSeconds: number | undefined;
}

export interface BucketStatus {
  readonly bucket: string;
  /** ISO 8601, in cluster time. */
  readonly newestPoint: string | null;
  /** At most this many keys and items are missing from that point, because they had no intact copy. */
  readonly unreadable: number;
  /** Why no new point arrives, or else why old series cannot be deleted. */
  readonly problem: string | null;
}

/** A series that is being written. */
interface OpenSeries {
  /** Undefined until it has a segment. */
  last?: { readonly name: SegmentName; readonly state: SeriesState };
  /** When to write the next segment, by `performance.now()`. */
  dueMs: number;
  /** When the segments since the feed last had nothing more were begun. */
  roundMs?: number;
  /** Whether the feed had nothing more when this process last read it. */
  isAtEnd?: boolean;
}

/** A segment is written after this time even if the feed has more, so that other series get their turn. */
const MAX_READ_MS = 10_000;
const MIN_PAGE_KEYS = 200;
const MAX_PAGE_KEYS = 1_000;
const MAX_RETRY_DELAY_MS = 5_000;
/** How many steps in a row must fail before a single run gives up. */
const MAX_FAILURES = 3;
const PROGRESS_INTERVAL_MS = 5_000;
/** What a segment weighs besides its lines, since a restore needs a request even for an empty one. */
const SEGMENT_WEIGHT = 4 * 1024;
/** A lighter base counts as this much, or a small bucket would begin a new series every few minutes. */
const MIN_BASE_WEIGHT = 8 * 1024 * 1024;
/** How many earlier segments are verified for each interval. They are chosen at random, because a run keeps no state. */
const VERIFIED_PER_INTERVAL = 4;

export class BucketArchiver {
  readonly #name: ArchiveName;
  readonly #options: ArchiveOptions;
  readonly #io: CliIo;
  /**
   * The current series, and possibly its successor. The current one goes on until the successor has a point, so that the
   * change leaves no gap. Empty until the archive has been listed.
   */
  #open: OpenSeries[] = [];
  #limit = MAX_PAGE_KEYS;
  #retryMs = 0;
  #failures = 0;
  #hasStarted = false;
  #hasFinished = false;
  #hasNewPoint = false;
  #hasExpiredSeries = false;
  #progressMs = performance.now() + PROGRESS_INTERVAL_MS;
  #newestPoint: SegmentName | undefined;
  #unreadable = 0;
  #problem: string | undefined;
  #pruneProblem: string | undefined;

  constructor(name: ArchiveName, options: ArchiveOptions, io: CliIo) {
    this.#name = name;
    this.#options = options;
    this.#io = io;
  }

  get status(): BucketStatus {
    return {
      bucket: this.#name.bucket,
      newestPoint: this.#newestPoint === undefined ? null : endOf(this.#newestPoint.id),
      unreadable: this.#unreadable,
      problem: this.#problem ?? this.#pruneProblem ?? null,
    };
  }

  /** When to call `step`, by `performance.now()`. */
  get dueMs(): number {
    return Math.max(this.#retryMs, this.#dueSeries?.dueMs ?? 0);
  }

  get hasStarted(): boolean {
    return this.#hasStarted;
  }

  get hasNewPoint(): boolean {
    return this.#hasNewPoint;
  }

  /** Whether the feed has been read to its end at least once, or keeps failing. */
  get hasFinished(): boolean {
    return this.#hasFinished;
  }

  /** Whether the archive had something for `maintain` to delete when the first step listed it. */
  get hasExpiredSeries(): boolean {
    return this.#hasExpiredSeries;
  }

  get #dueSeries(): OpenSeries | undefined {
    return this.#open.toSorted((a, b) => a.dueMs - b.dueMs)[0];
  }

  /** Writes one segment. Calls must not overlap. Never rejects: an error is logged, and is in the status. */
  async step(): Promise<void> {
    this.#hasStarted = true;
    try {
      if (this.#open.length === 0) this.#open = await this.#resume();
      await this.#extend(this.#dueSeries!);
      this.#failures = 0;
    } catch (error) {
      this.#retryMs = performance.now() + Math.min(MAX_RETRY_DELAY_MS, 1_000 * this.#options.intervalSeconds);
      this.#setProblem((error as Error).message);
      this.#failures += 1;
    }
    const isAtEnd = this.#open.length > 0 && this.#open.every((series) => series.isAtEnd);
    this.#hasFinished ||= isAtEnd || this.#failures >= MAX_FAILURES;
  }

  /**
   * Checks that the segments written so far are still there, and deletes old series. Returns false if that fails.
   * @param intervals the number since segments were last verified
   */
  async maintain(intervals: number): Promise<boolean> {
    const { client, storage, signers, keepSeconds } = this.#options;
    const written = this.#open.flatMap(({ last }) => last?.name ?? []);
    if (written.length === 0) return true;
    try {
      const catalog = await readCatalog(storage, this.#name);
      if (!written.every(({ id }) => catalog.intact.some((each) => each.id === id))) {
        this.#open = [];
        throw new Error("the listing lacks some segments, so the archive continues from before those");
      }
      for (const name of written) await this.#verifyAncestors(catalog, name, intervals);
      if (keepSeconds !== undefined) {
        const cutoffMs = (await client.time()).getTime() - 1_000 * keepSeconds;
        for (const reason of await pruneArchive(storage, catalog, { cutoffMs, signers }))
          this.#log(`keeping an old series, because ${reason}. Delete it if you do not need it`);
      }
      this.#pruneProblem = undefined;
      return true;
    } catch (error) {
      if (error instanceof CorruptFileError) this.#open = [{ dueMs: 0 }];
      this.#pruneProblem = `cannot check the archive or delete old series: ${(error as Error).message}`;
      this.#log(this.#pruneProblem);
      return false;
    }
  }

  /** Continues the series that has the newest point, and a later one whose first pass was interrupted. */
  async #resume(): Promise<OpenSeries[]> {
    const { client, storage, signer, encryptedTo = [], keepSeconds = Infinity } = this.#options;
    const catalog = await readCatalog(storage, this.#name);
    const nowMs = (await client.time()).getTime();
    this.#hasExpiredSeries = selectExpiredSeries(catalog, nowMs - 1_000 * keepSeconds).length > 0;
    // A segment from a clock that was ahead must not stay the newest one.
    const past = catalog.intact.filter(({ id }) => parseBackupTime(id) <= nowMs);
    this.#newestPoint = past.findLast((each) => isPoint(each));
    const latest = past.findLast(({ parent }) => parent === undefined);
    const open: OpenSeries[] = [];
    for (const series of new Set([this.#newestPoint?.series, latest?.series])) {
      const name = past.findLast((each) => each.series === series);
      if (name === undefined) continue;
      try {
        const { header } = await readSegment(storage, name, [signer?.publicKey]);
        await this.#verifyAncestors(catalog, name, 1);
        // One signing key and one private key must be enough to restore any point.
        if ((header.encryptedTo ?? []).toSorted().join() === encryptedTo.toSorted().join())
          open.push({ last: { name, state: header }, dueMs: 0 });
        else this.#log(`not continuing series ${series}, which has other encryption keys`);
      } catch (error) {
        if (!(error instanceof CorruptFileError)) throw error;
        this.#log(`not continuing series ${series}, because ${error.message}`);
      }
    }
    return open.length === 0 ? [{ dueMs: 0 }] : open;
  }

  /** Rejects with CorruptFileError if it meets a damaged segment, which makes every later point of the series useless. */
  async #verifyAncestors(catalog: Catalog, name: SegmentName, intervals: number): Promise<void> {
    const { storage, signer } = this.#options;
    const ancestors = catalog.chainOf(name).slice(1);
    for (let count = VERIFIED_PER_INTERVAL * intervals; count > 0 && ancestors.length > 0; count--) {
      const [ancestor] = ancestors.splice(randomInt(ancestors.length), 1);
      await readSegment(storage, ancestor!, [signer?.publicKey]);
    }
  }

  async #extend(series: OpenSeries): Promise<void> {
    const { client, storage, intervalSeconds } = this.#options;
    const roundMs = series.isAtEnd === false ? series.roundMs! : performance.now();
    const { last } = series;
    const pages = await this.#readPages(last?.state.cursor).catch((error: unknown) => {
      if (last === undefined || !(error instanceof DynamoError) || error.code !== "cursor_expired")
        throw error;
      this.#log(`series ${last.name.series} ends: ${error.message}`);
      return undefined;
    });
    if (pages === undefined) {
      const others = this.#open.filter((each) => each !== series);
      this.#open = this.#open.at(-1) === series ? [...others, { dueMs: 0 }] : others;
      return;
    }
    // Any cluster starts a cursor, so only this check notices that another one has taken over the address.
    if (last === undefined && (await client.ring()).clusterId !== this.#name.clusterId)
      throw new Error(`the cluster no longer has the ID ${this.#name.clusterId}`);
    // The time is read after the pages, so that the segment has no write from after its end.
    const id = createBackupId(await client.time());
    const name = {
      ...this.#name,
      series: last?.name.series ?? id,
      id,
      parent: last?.name.id,
      intervalSeconds: pages.caughtUp ? intervalSeconds : undefined,
    };
    const weight = (last?.state.weight ?? 0) + pages.lines.length + SEGMENT_WEIGHT;
    const state = {
      cursor: pages.next,
      unreadable: (last?.state.unreadable ?? 0) + pages.unreadable,
      weight,
      baseWeight: last?.state.baseWeight ?? (pages.caughtUp ? weight : undefined),
    };
    await writeSegment(storage, { name, state, lines: pages.lines }, this.#options);
    series.last = { name, state };
    series.isAtEnd = !pages.more;
    series.roundMs = roundMs;
    // The interval counts from the start of the round, so that a round of several segments does not delay the next.
    series.dueMs = Math.max(performance.now(), pages.more ? 0 : roundMs + 1_000 * intervalSeconds);
    if (pages.unreadable > 0) this.#log(describeUnreadable(pages.unreadable));
    if (pages.caughtUp) this.#addPoint(series, last?.state.baseWeight === undefined);
    else if (pages.more) this.#showProgress(state);
    else this.#setProblem("the feed cannot catch up while a node is down or recovering");
  }

  /** Reads until the feed has no more or the segment is full, and keeps the last state of each key. */
  async #readPages(after: string | undefined) {
    const deadlineMs = performance.now() + MAX_READ_MS;
    const lines = new Map<string, string>();
    let [bytes, unreadable] = [0, 0];
    let page = await this.#readPage(after);
    for (;;) {
      for (const record of page.records) {
        const line = `${JSON.stringify(entryToJson(record))}\n`;
        lines.set(namePath(record), line);
        bytes += line.length;
      }
      unreadable += page.unreadable ?? 0;
      if (!page.more || bytes >= FILE_BYTES || performance.now() >= deadlineMs) break;
      // An error ends the segment, so that its pages are not read again. If it persists, the next step reports it.
      const next = await this.#readPage(page.next).catch(() => undefined);
      if (next === undefined) break;
      page = next;
    }
    return { ...page, unreadable, lines: Buffer.from([...lines.values()].join("")) };
  }

  /** A busy node ends a page early, but has listed as many keys as it was asked for. So the limit follows the pages. */
  async #readPage(after: string | undefined): Promise<ChangePage> {
    for await (const page of this.#options.client.changes(this.#name.bucket, { after, limit: this.#limit })) {
      if (page.more && after !== undefined)
        this.#limit = Math.min(MAX_PAGE_KEYS, Math.max(MIN_PAGE_KEYS, 2 * page.records.length));
      return page;
    }
    throw new Error("the client was closed");
  }

  #addPoint(series: OpenSeries, isFirst: boolean): void {
    const { name, state } = series.last!;
    if (isFirst) this.#log(`series ${name.series} has its first restore point, ${endOf(name.id)}`);
    this.#newestPoint = name;
    this.#hasNewPoint = true;
    this.#unreadable = state.unreadable;
    this.#setProblem(undefined);
    if (this.#open.at(-1) !== series) return;
    const base = state.baseWeight!;
    const isHeavy = state.weight - base > Math.max(base, MIN_BASE_WEIGHT);
    // Only whole series are deleted, so one that never ended would keep deleted values forever.
    const ageMs = parseBackupTime(name.id) - parseBackupTime(name.series);
    const isOld = !isFirst && ageMs > 1_000 * (this.#options.keepSeconds ?? Infinity);
    this.#open = isHeavy || isOld ? [series, { dueMs: performance.now() }] : [series];
  }

  #showProgress({ weight, baseWeight }: SeriesState): void {
    if (performance.now() < this.#progressMs) return;
    this.#progressMs = performance.now() + PROGRESS_INTERVAL_MS;
    const doing = baseWeight === undefined ? "reading the existing keys" : "catching up";
    this.#log(`${doing}, ${formatBytes(weight)} in this series so far`);
  }

  #setProblem(problem: string | undefined): void {
    if (problem !== this.#problem)
      this.#log(problem === undefined ? "restore points arrive again" : `no new restore point: ${problem}`);
    this.#problem = problem;
  }

  #log(text: string): void {
    this.#io.err(`${onOneLine(this.#name.bucket)}: ${text}\n`);
  }
}
