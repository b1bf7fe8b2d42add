import { hash } from "node:crypto";
import { Readable } from "node:stream";
import Database from "better-sqlite3";
import { DynamoError } from "../../../client/errors.ts";
import type { Line } from "../../export/lines.ts";
import { type CliIo, describeUnreadable } from "../../io.ts";
import { ScanProgress } from "../../progress.ts";
import { type Decrypter, requireDecrypter } from "../crypto.ts";
import type { Trust } from "../manifest.ts";
import { CorruptFileError, decodeLines } from "../read.ts";
import type { RestoreFile, RestoreSource } from "../restore.ts";
import type { BackupStorage } from "../storage.ts";
import { type ArchiveName, endOf, readCatalog, readCatalogs, type SegmentName } from "./catalog.ts";
import { readSegment, type Segment } from "./segment.ts";

/**
 * Presents a restore point as a backup that has each key once. It reads the point's segments from the newest to the
 * oldest, and marks the first line that it meets of each key, unless that is a deletion. The restore then reads the
 * segments again, in any order, and gets the marked lines. So every segment is verified before anything is written.
 */

export interface PointCriteria extends ArchiveName {
  /** In milliseconds since the Unix epoch. */
  readonly atMs: number;
  readonly signers: Trust["signers"];
  /** The file with the private key. */
  readonly key: string | undefined;
}

/** How many segments are fetched at a time. Most are small, so the latency of the storage dominates. */
const PARALLEL_READS = 8;

/** Rejects with DynamoError invalid_argument if there is no point for that time, or it cannot be trusted or read. */
export async function openPoint(
  storage: BackupStorage,
  { clusterId, bucket, atMs, signers, key }: PointCriteria,
  io: CliIo,
): Promise<RestoreSource & { readonly complete: boolean; readonly point: string }> {
  const catalog = await readCatalog(storage, { clusterId, bucket });
  if (catalog.segments.length === 0) throw await noArchiveError(storage, catalog.name);
  const chosen = catalog.choosePoint(atMs);
  const { id } = chosen;
  const point = endOf(id);
  const read = (name: SegmentName): Promise<Segment> => readSegment(storage, name, signers);
  try {
    const { unreadable, encryptedTo } = (await read(chosen)).header;
    const decrypter = await requireDecrypter({ id, encryptedTo }, key);
    const note = signers === "any" ? ", signatures not checked" : "";
    io.err(`Using the restore point ${point} of ${bucket} in cluster ${clusterId}${note}.\n`);
    if (unreadable > 0) io.err(`It is incomplete: ${describeUnreadable(unreadable)}.\n`);
    const files = await markLines(catalog.chainOf(chosen), { read, decrypter }, io);
    return { id, point, complete: unreadable === 0, files };
  } catch (error) {
    if (!(error instanceof CorruptFileError)) throw error;
    const message = `cannot use the restore point ${point}, and nothing was restored: ${error.message}`;
    throw new DynamoError(message, { code: "invalid_argument" });
  }
}

async function markLines(
  chain: readonly SegmentName[],
  { read, decrypter }: { read: (name: SegmentName) => Promise<Segment>; decrypter: Decrypter | undefined },
  io: CliIo,
): Promise<RestoreFile[]> {
  const progress = new ScanProgress(io, "verifying");
  // SQLite keeps a database without a name in its cache, and the rest in a file that it has already unlinked.
  const seen = new Database("");
  try {
    seen.exec("PRAGMA cache_size = -65536; CREATE TABLE names (hash BLOB PRIMARY KEY) WITHOUT ROWID; BEGIN");
    const insert = seen.prepare<[Buffer]>("INSERT OR IGNORE INTO names VALUES (?)");
    const segments: AsyncIterable<Segment> = Readable.from(chain).map((name: SegmentName) => read(name), {
      concurrency: PARALLEL_READS,
    });
    const files: RestoreFile[] = [];
    let [done, weight] = [0, 0];
    for await (const { header, body } of segments) {
      const name = chain[done++]!;
      const { file, uncompressedBytes, sha256 } = header;
      const marks: number[] = [];
      if (body.length > 0)
        for await (const { bytes } of decodeLines(body, file, decrypter)) {
          // Names are percent-encoded and come first (client/entry.ts), so the line need not be parsed.
          const line = Buffer.from(bytes.buffer, bytes.byteOffset, bytes.length);
          const end = line.indexOf(SIBLINGS);
          if (end < 0) throw new CorruptFileError(`${file} has a malformed line`);
          const nameHash = hash("sha256", line.subarray(0, end), "buffer").subarray(0, 16);
          const isLatest = insert.run(nameHash).changes > 0;
          marks.push(Number(isLatest && line[end + SIBLINGS.length] !== CLOSING_BRACKET));
        }
      const keys = marks.reduce((sum, mark) => sum + mark, 0);
      const isMarked = Uint8Array.from(marks);
      const readLines = async function* (): AsyncGenerator<Line, void, undefined> {
        let index = 0;
        for await (const line of decodeLines((await read(name)).body, file, decrypter))
          if (isMarked[index++] === 1) yield line;
      };
      if (keys > 0) files.push({ name: file, keys, uncompressedBytes, sha256, readLines });
      weight ||= header.weight;
      progress.show(1 - header.weight / weight, () => `${done} of ${chain.length} segments`);
    }
    return files;
  } finally {
    seen.close();
    progress.close();
  }
}

const SIBLINGS = Buffer.from(',"siblings":[');
const CLOSING_BRACKET = "]".codePointAt(0);

async function noArchiveError(storage: BackupStorage, { clusterId, bucket }: ArchiveName): Promise<Error> {
  const others = (await readCatalogs(storage)).filter(({ name }) => name.bucket === bucket);
  const hint =
    others.length === 0
      ? "see `dynamokv backup points`"
      : `for that of ${others.map(({ name }) => name.clusterId).join(" or ")}, pass --source-cluster`;
  const message = `this location has no archive of bucket ${bucket} from cluster ${clusterId}; ${hint}`;
  return new DynamoError(message, { code: "invalid_argument" });
}
