import { tryDecode } from "../codec/bytes.ts";
import { decode, encode, list, struct, type TypeOf, varint } from "../codec/codec.ts";
import {
  type LogMaintenance,
  type LogQuery,
  type LogRead,
  type LogSizes,
  storedNameCodec,
} from "../ports/change-log.ts";
import { type ChangeLogTable, type Database, DatabaseError } from "../ports/database.ts";
import { readError } from "../ports/replica-store.ts";
import type { Clock, Random } from "../ports/runtime.ts";
import { BucketTable } from "../ring/ring.ts";
import type { RecordKey } from "./rows.ts";

/**
 * The change logs of data.db, from which the change feed is served (coordinator/changes/). A bucket's log has one
 * entry for each change of a row, which holds only the row's name.
 *
 * Invariant: while a log has a valid head, every change of the bucket's rows is appended in the transaction that makes
 * it. A log without a head is gone, and its successor has a new ID.
 *
 * A commit stores its entries as a _segment_, keyed by the offset at which the segment ends. The _head_ of a log holds
 * its ID, its start and its end. It is keyed by the highest possible offset, so that it shares a page with the last
 * segment.
 */

/** The state of a log at the end of a segment. `offset` and `bytes` count from its beginning. See `LogPosition`. */
const markCodec = struct({ offset: varint, tag: varint, bytes: varint, timeMs: varint });

const segmentCodec = struct({ end: markCodec, names: list(storedNameCodec, Infinity) });
type Segment = TypeOf<typeof segmentCodec>;

/** What precedes `start` has been trimmed. */
const headCodec = struct({ logId: varint, start: markCodec, end: markCodec });
type Head = TypeOf<typeof headCodec>;

const HEAD_OFFSET = Number.MAX_SAFE_INTEGER;
/** A segment ends with the name that exceeds this size, so that a short page does not decode a whole large commit. */
const MAX_SEGMENT_BYTES = 8 * 1024;
/** The approximate size of a segment in the file, excluding its names. */
const SEGMENT_OVERHEAD_BYTES = 48;
const SEGMENTS_PER_READ = 64;
/** Keeps a step of trimming short, because writes wait for it. */
const SEGMENTS_PER_STEP = 512;
/** A read ends with the segment that exceeds this size. */
const MAX_READ_BYTES = 256 * 1024;

/** The writer's side. Methods other than `changed` throw DatabaseError. */
export class ChangeLogWriter {
  readonly #data: Database;
  readonly #table: ChangeLogTable;
  readonly #clock: Clock;
  readonly #random: Random;
  readonly #lookup = new BucketTable();
  /** The buckets to log. Until the main thread names them, they are those that have a log in the file. */
  #buckets: readonly { readonly name: string }[] | undefined;
  /** Whether a transaction has made the file's logs match `#buckets`. */
  #isReconciled = false;
  /** The changes that have not been appended yet, by bucket. */
  readonly #pending = new Map<string, RecordKey[]>();
  /** Cluster time minus the monotonic clock. */
  #clockOffsetMs: number;

  constructor({ data, clock, random }: { data: Database; clock: Clock; random: Random }) {
    this.#data = data;
    this.#table = data.changeLog;
    this.#clock = clock;
    this.#random = random;
    this.#clockOffsetMs = clock.wallMs() - clock.monotonicMs();
  }

  /** Whether the file may hold a log, or the remains of one. It does not throw. */
  mayHaveLogs(): boolean {
    try {
      return this.#table.buckets().length > 0;
    } catch (error) {
      if (error instanceof DatabaseError) return true;
      throw error;
    }
  }

  /** Call this at the start of each transaction, so that a new disk has its logs before its first row. */
  begin(): void {
    if (this.#isReconciled) return;
    const stored = this.#table.buckets();
    this.#buckets ??= stored.filter((name) => readHead(this.#table, name)).map((name) => ({ name }));
    for (const name of stored) if (!this.#isLogged(name)) this.#dropLog(name);
    for (const { name } of this.#buckets) this.#openLog(name);
    this.#isReconciled = true;
  }

  /** Call this for each row whose change is visible to reads. */
  changed(name: RecordKey): void {
    if (!this.#buckets?.length) return;
    const bucket = this.#lookup.find(name, this.#buckets)?.name;
    if (bucket === undefined) return;
    const names = this.#pending.get(bucket);
    if (names === undefined) this.#pending.set(bucket, [name]);
    else names.push(name);
  }

  /** Appends the changes so far, and returns their buckets. Call it before the commit. */
  flush(): string[] {
    const buckets = [...this.#pending.keys()].filter((bucket) => this.#isLogged(bucket));
    for (const bucket of buckets) this.#append(bucket, this.#pending.get(bucket)!);
    this.#pending.clear();
    return buckets;
  }

  /** Call this after a failed transaction. */
  rollback(): void {
    this.#pending.clear();
    this.#isReconciled = false;
  }

  /**
   * Replaces every log with a new one, which expires all cursors. Call it when the file is found to have been rolled
   * back, because the rollback has changed rows without logging them.
   */
  restart(): void {
    for (const { name } of this.#buckets ?? []) {
      this.#dropLog(name);
      this.#openLog(name);
    }
  }

  /** See `ChangeLogStore.maintainChangeLogs`. Call it before `begin`, which may fail, and then call `trim`. */
  configure({ logs, nowMs, monotonicMs }: LogMaintenance): void {
    this.#buckets = logs;
    this.#isReconciled = false;
    this.#clockOffsetMs = nowMs - monotonicMs;
  }

  trim({ logs, maxBytes }: LogMaintenance): LogSizes {
    this.begin();
    const heads = logs.map(({ name }) => this.#openLog(name));
    const excessBytes = heads.reduce((sum, head) => sum + sizeOf(head), 0) - maxBytes;
    const largest = heads.find((head) => heads.every((other) => sizeOf(other) <= sizeOf(head)));
    let budget = SEGMENTS_PER_STEP;
    const sizes = logs.map(({ name, trimBeforeMs }, i) => {
      const head = heads[i]!;
      const trimBeforeBytes = head.start.bytes + (head === largest ? excessBytes : 0);
      let { start } = head;
      let oldestMs: number | undefined;
      for (const { end } of segmentsAfter(this.#table, name, start.offset, head)) {
        if (budget <= 0 || (end.timeMs >= trimBeforeMs && start.bytes >= trimBeforeBytes)) {
          oldestMs = end.timeMs;
          break;
        }
        start = end;
        budget -= 1;
      }
      // The remaining segments, if any, are corrupt.
      if (oldestMs === undefined) start = head.end;
      if (start.offset > head.start.offset) this.#writeHead(name, (heads[i] = { ...head, start }));
      return { bytes: sizeOf(heads[i]!), oldestMs };
    });
    // Segments are deleted within a budget of their own, because a log that was turned off or replaced can be large
    // too.
    let removable = SEGMENTS_PER_STEP;
    for (const name of this.#table.buckets()) {
      const through = heads[logs.findIndex((log) => log.name === name)]?.start.offset ?? HEAD_OFFSET;
      removable -= this.#table.remove(name, { after: 0, through, limit: removable });
    }
    return { logs: sizes, isDone: budget > 0 && removable > 0 && excessBytes <= 0 };
  }

  #isLogged(bucket: string): boolean {
    return this.#buckets!.some(({ name }) => name === bucket);
  }

  #append(bucket: string, names: readonly RecordKey[]): void {
    const head = this.#openLog(bucket);
    const timeMs = Math.max(0, Math.floor(this.#clock.monotonicMs() + this.#clockOffsetMs));
    const tag = this.#random.below(2 ** 32);
    let { end } = head;
    for (let first = 0, last = 0; first < names.length; first = last) {
      let bytes = SEGMENT_OVERHEAD_BYTES + bucket.length;
      for (; last < names.length && bytes < MAX_SEGMENT_BYTES; last++)
        bytes += 2 + names[last]!.bucket.length + names[last]!.key.length;
      end = { offset: end.offset + last - first, tag, bytes: end.bytes + bytes, timeMs };
      this.#table.write(bucket, end.offset, encode(segmentCodec, { end, names: names.slice(first, last) }));
    }
    this.#writeHead(bucket, { ...head, end });
  }

  /**
   * Returns the bucket's head, and creates a log if there is none. If the database already has rows, the new log counts
   * as trimmed from the start, because it does not list them.
   */
  #openLog(bucket: string): Head {
    const found = readHead(this.#table, bucket);
    if (found !== undefined) return found;
    // Ignore the upper half of the offsets, so that a corrupt offset cannot leave the log without room to grow.
    const lastOffset = this.#table.lastOffset(bucket, HEAD_OFFSET / 2);
    const offset = lastOffset > 0 || this.#data.lastRowId() > 0 ? lastOffset + 1 : 0;
    const start = { offset, tag: 0, bytes: 0, timeMs: 0 };
    const head = { logId: this.#random.below(2 ** 32), start, end: start };
    this.#writeHead(bucket, head);
    return head;
  }

  #dropLog(bucket: string): void {
    this.#table.remove(bucket, HEAD_RANGE);
  }

  #writeHead(bucket: string, head: Head): void {
    this.#table.write(bucket, HEAD_OFFSET, encode(headCodec, head));
  }
}

/** A reader's side. Must be called in a transaction. */
export function readChangeLog({ bucket, from, limit }: LogQuery, table: ChangeLogTable): LogRead {
  const head = readHead(table, bucket);
  if (head === undefined) return readError("this node has not begun its change log yet");
  const { logId, start, end } = head;
  const isKnown = typeof from === "object" && from.logId === logId;
  const { offset, tag } = from === "end" ? end : isKnown ? from : { offset: 0, tag: 0 };
  if (offset < start.offset)
    return { kind: "gap", cause: isKnown || from === "start" ? "trimmed" : "restarted" };
  const boundary = [start, end].find((mark) => mark.offset === offset);
  if (offset > end.offset || tag !== (boundary?.tag ?? tag)) return { kind: "gap", cause: "rolled_back" };

  const entries: Extract<LogRead, { kind: "read" }>["entries"][number][] = [];
  const read = { kind: "read", from: { logId, offset, tag }, entries } as const;
  let bytes = 0;
  // The tag of a position is that of the entry before it. Unless the head has that tag, start one entry earlier.
  let next = boundary === undefined ? offset - 1 : offset;
  for (const { end: mark, names } of segmentsAfter(table, bucket, next, head)) {
    const first = mark.offset - names.length;
    if (first > next) break;
    if (next < offset && mark.tag !== tag) return { kind: "gap", cause: "rolled_back" };
    for (const name of names.slice(Math.max(next, offset) - first)) {
      if (entries.length >= limit || bytes >= MAX_READ_BYTES) return { ...read, isTruncated: true };
      entries.push({ name, timeMs: mark.timeMs, tag: mark.tag });
      bytes += name.key.length;
    }
    next = mark.offset;
  }
  return next === end.offset ? { ...read, isTruncated: false } : { kind: "gap", cause: "corrupt" };
}

const HEAD_RANGE = { after: HEAD_OFFSET - 1, through: HEAD_OFFSET, limit: 1 };

function readHead(table: ChangeLogTable, bucket: string): Head | undefined {
  const [bytes] = table.read(bucket, HEAD_RANGE);
  return bytes && tryDecode(() => decode(headCodec, bytes));
}

/** Yields the valid segments that end after `offset`, in order. It may skip corrupt ones, or stop at them. */
function* segmentsAfter(
  table: ChangeLogTable,
  bucket: string,
  offset: number,
  { end }: Head,
): Generator<Segment, void, undefined> {
  for (let after = offset, previous = -1; after > previous && after < end.offset;) {
    previous = after;
    for (const bytes of table.read(bucket, { after, through: end.offset, limit: SEGMENTS_PER_READ })) {
      const segment = tryDecode(() => decode(segmentCodec, bytes));
      if (segment === undefined) continue;
      after = segment.end.offset;
      yield segment;
    }
  }
}

function sizeOf({ start, end }: Head): number {
  return end.bytes - start.bytes;
}
