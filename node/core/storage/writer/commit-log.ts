import { ByteReader, ByteWriter, compareBytes, tryDecode } from "../../codec/bytes.ts";
import {
  byteString,
  type CommitPoint,
  commitPointCodec,
  list,
  md5,
  struct,
  type TypeOf,
} from "../../codec/codec.ts";
import type { LogFile } from "../../ports/database.ts";
import { type IncomingRecord, swapCodec } from "../../ports/replica-store.ts";
import type { Digester } from "../../ports/runtime.ts";
import { MAX_RECORD_BYTES } from "../../version/codec.ts";

/**
 * The commit log, which makes small writes durable before data.db has them. One append and one sync take the place of
 * a transaction, and a later transaction applies many entries at once (docs/contributing/decisions/0041-commit-log.md).
 *
 * Invariant: the log continues data.db. Each of its groups is a commit, and takes the next commit number. Every
 * transaction begins by applying all entries, after which the log starts again at the beginning of its file.
 *
 * A group is an MD5 checksum, a length and `logGroupCodec`. It starts at a new block, so that a torn write cannot
 * damage an acknowledged one. Zeros fill its last block, so that nothing of an earlier group stays there.
 */
export const logGroupCodec = struct({
  at: commitPointCodec,
  entries: list(struct({ position: md5, record: byteString(MAX_RECORD_BYTES), swap: swapCodec }), Infinity),
});
export type LogGroup = TypeOf<typeof logGroupCodec>;

export interface LogEntry {
  readonly incoming: IncomingRecord;
  /** The digest that the row is expected to get. */
  readonly digest: Uint8Array;
}

export const LOG_BLOCK_BYTES = 4_096;
const HEADER_BYTES = 16 + 4;
/** With these limits, the file stays near 1 MiB, and applying it takes a few milliseconds. */
const [MAX_LOG_BYTES, MAX_ENTRIES] = [1024 * 1024, 256];
/** A larger batch shares the cost of a transaction well enough, and would only be looked up and written twice. */
const [MAX_GROUP_BYTES, MAX_GROUP_ENTRIES] = [64 * 1024, 16];

export class CommitLog {
  /** The number of commits that the log added to data.db when it was opened. */
  readonly commitsFound: number;
  readonly #file: LogFile;
  readonly #hash: Digester;
  #entries: LogEntry[];
  /** The offset of the next group. */
  #end: number;
  /** The file holds only zeros from this offset on. */
  #usedBytes: number;
  /**
   * False until the first commit, and after a failure. The next process may then find another commit number in data.db
   * than this one knows, and would not replay the log.
   */
  #mayAppend = false;

  /**
   * Finds the entries that data.db lacks. Throws DatabaseError.
   * @param last the last commit of data.db, or "unknown" if the file has rows but has lost its commit number
   */
  constructor(file: LogFile, hash: Digester, last: Omit<CommitPoint, "runId"> | "unknown") {
    this.#file = file;
    this.#hash = hash;
    const bytes = file.read();
    const { groups, end } = readGroups(bytes, hash);
    const first = groups[0]?.at;
    // If data.db is older than the log, or is another file, the ack logs reveal the loss (repair/recovery/data-loss.ts).
    const isNext =
      last !== "unknown" && first?.storeId === last.storeId && first.sequence === last.sequence + 1;
    const isReplayed = isNext || last === "unknown";
    this.commitsFound = isNext ? groups.length : 0;
    this.#entries = (isReplayed ? groups : [])
      .flatMap(({ entries }) => entries)
      .map((entry) => ({ incoming: { ...entry, hintFor: [] }, digest: hash.md5(entry.record) }));
    this.#end = isReplayed ? end : 0;
    this.#usedBytes = bytes.length;
  }

  /** The acknowledged writes that data.db lacks, oldest first. */
  get entries(): readonly LogEntry[] {
    return this.#entries;
  }

  accepts(entries: number, bytes: number): boolean {
    const hasRoom = this.#entries.length + entries <= MAX_ENTRIES && this.#end < MAX_LOG_BYTES;
    return this.#mayAppend && hasRoom && bytes <= MAX_GROUP_BYTES && entries <= MAX_GROUP_ENTRIES;
  }

  /** Returns once the entries are durable as the commit `at`. Throws DatabaseError. */
  append(entries: readonly LogEntry[], at: CommitPoint): void {
    const bytes = encodeGroup(
      { at, entries: entries.map(({ incoming }) => incoming as LogGroup["entries"][0]) },
      this.#hash,
    );
    const end = this.#end + bytes.length;
    this.#usedBytes = Math.max(this.#usedBytes, end);
    this.#file.writeAndSync(this.#end, bytes);
    this.#end = end;
    this.#entries.push(...entries);
  }

  /** Call this once data.db has committed all entries under a new commit number. */
  applied(): void {
    this.#entries = [];
    this.#end = 0;
    this.#mayAppend = true;
  }

  /** Call this once hints.db has committed all entries. The file keeps them until the next commit of data.db. */
  movedToHints(): void {
    this.#entries = [];
  }

  /** Call this after a failed append or transaction. */
  failed(): void {
    this.#mayAppend = false;
  }

  /**
   * Overwrites the groups that are already applied, so that deleted values neither stay in the file nor are ever
   * replayed. Throws DatabaseError.
   */
  eraseApplied(): void {
    if (this.#usedBytes <= this.#end) return;
    this.#file.writeAndSync(this.#end, new Uint8Array(this.#usedBytes - this.#end));
    this.#usedBytes = this.#end;
  }
}

function toNextBlock(offset: number): number {
  return Math.ceil(offset / LOG_BLOCK_BYTES) * LOG_BLOCK_BYTES;
}

function encodeGroup(group: LogGroup, hash: Digester): Uint8Array {
  const writer = new ByteWriter(toNextBlock(HEADER_BYTES + logGroupCodec.maxBytes(group)));
  logGroupCodec.write(writer.raw(ZEROS.subarray(0, HEADER_BYTES)), group);
  const { length } = writer;
  const bytes = writer.raw(ZEROS.subarray(0, toNextBlock(length) - length)).finish();
  new DataView(bytes.buffer, bytes.byteOffset).setUint32(16, length - HEADER_BYTES);
  bytes.set(hash.md5(bytes.subarray(HEADER_BYTES, length)));
  return bytes;
}

const ZEROS = new Uint8Array(LOG_BLOCK_BYTES);

/**
 * Returns the consecutive commits at the start of a log file, and the offset of the block after them. They end at a
 * group that is torn, damaged or left over. A client's value cannot pass for a group, because it lacks the run ID.
 */
export function readGroups(file: Uint8Array, hash: Digester): { groups: LogGroup[]; end: number } {
  const groups: LogGroup[] = [];
  for (let end = 0; ;) {
    const reader = new ByteReader(file.subarray(end));
    const group = tryDecode(() => {
      const [checksum, body] = [reader.raw(16), reader.raw(reader.u32())];
      return compareBytes(hash.md5(body), checksum) === 0
        ? logGroupCodec.read(new ByteReader(body))
        : undefined;
    });
    const previous = groups.at(-1)?.at;
    if (group === undefined) return { groups, end };
    if (previous && (group.at.runId !== previous.runId || group.at.sequence !== previous.sequence + 1))
      return { groups, end };
    groups.push(group);
    end = toNextBlock(end + reader.offset);
  }
}
