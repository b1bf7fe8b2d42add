import { existsSync, readFileSync, rmSync } from "node:fs";
import { CryptoRandom, md5Digester, wallClock } from "../adapters/runtime.ts";
import { storageFiles } from "../adapters/sqlite/data-dir.ts";
import { SqliteDatabase } from "../adapters/sqlite/database.ts";
import { type ConnectionOptions, REMEDIES } from "../adapters/sqlite/schema.ts";
import { ByteReader, compareBytes, tryDecode } from "../core/codec/bytes.ts";
import {
  byteString,
  commitPointCodec,
  decode,
  encode,
  list,
  md5,
  optional,
  struct,
  type TypeOf,
  varint,
} from "../core/codec/codec.ts";
import { counterOrigin } from "../core/counters.ts";
import { DatabaseError, type DatabaseErrorCode, type StoreIdentity } from "../core/ports/database.ts";
import { writerResponseCodec, writesCodec } from "../core/storage/messages.ts";
import type { StorageLimits } from "../core/storage/writer/apply.ts";
import { GroupCommit } from "../core/storage/writer/group-commit.ts";
import { attemptsCodec, MAX_RECORD_BYTES } from "../core/version/codec.ts";

/**
 * Versions before 0.12.0 acknowledged small writes of schema 9 once they were in the file data.db-log, so a crash may
 * have left writes there that data.db lacks. The file has at most 256 of them, in about 1 MiB.
 *
 * Each group in the file is a commit, and has the next commit number of data.db. It starts at a new block, and consists
 * of an MD5 checksum, a length and `logGroupCodec`. A migration that converts records must convert these too.
 */

const swapCodec = optional(
  struct({ baseDigest: md5, baseBytes: varint, digest: md5, replaced: attemptsCodec }),
);
export const logGroupCodec = struct({
  at: commitPointCodec,
  entries: list(struct({ position: md5, record: byteString(MAX_RECORD_BYTES), swap: swapCodec }), Infinity),
});
export type LogGroup = TypeOf<typeof logGroupCodec>;

const BLOCK_BYTES = 4_096;

export function commitLogPath(dataDir: string): string {
  return `${storageFiles(dataDir).data}-log`;
}

/**
 * Moves the writes of the commit log into data.db, and deletes the log, if there is one. The caller must hold the
 * directory's lock, and sync the directory before it serves. Throws DatabaseError, and the next call then starts over.
 *
 * Invariant: the commit number of data.db grows by exactly the groups that it has got, and only once it has them. A
 * log that is lost, cut short or newer than data.db therefore shows as a rollback (repair/recovery/data-loss.ts). One
 * that data.db has already applied is ignored, because its keys may have been purged since.
 */
export function replayCommitLog(
  dataDir: string,
  options: Omit<ConnectionOptions, "path">,
  limits: StorageLimits,
): void {
  const [path, files] = [commitLogPath(dataDir), storageFiles(dataDir)];
  if (!existsSync(path)) return;
  const groups = readGroups(onFile(path, () => readFileSync(path)));
  if (groups.length > 0) {
    using data = new UncountedDatabase({ ...options, path: files.data });
    using hints = new UncountedDatabase({ ...options, path: files.hints, isShrinkable: true });
    const [identity, first] = [data.identity(), groups[0]!.at];
    const isNext = first.storeId === identity?.storeId && first.sequence === identity.sequence + 1;
    // A file that has lost its commit number has lost its GC epochs too, so it is quarantined if anything was purged.
    const isCountLost = (identity?.sequence ?? counterOrigin.value) === counterOrigin.value;
    if (isNext || (isCountLost && data.lastRowId() > 0)) {
      // A node with a full volume needs this space for the WAL. The ballast is recreated when there is room.
      onFile(files.ballast, () => rmSync(files.ballast, { force: true }));
      const isComplete = store(groups, { data, hints, limits }, files.data);
      if (isNext && isComplete) data.commitIdentity({ ...identity, sequence: groups.at(-1)!.at.sequence });
    }
  }
  onFile(path, () => rmSync(path));
}

/**
 * Returns the consecutive commits at the start of a log. They end at a group that is torn, damaged or left over. A
 * client's value cannot pass for a group, because it lacks the run ID.
 */
export function readGroups(file: Uint8Array): LogGroup[] {
  const groups: LogGroup[] = [];
  for (let offset = 0; ;) {
    const reader = new ByteReader(file.subarray(offset));
    const group = tryDecode(() => {
      const [checksum, body] = [reader.raw(16), reader.raw(reader.u32())];
      return compareBytes(md5Digester.md5(body), checksum) === 0 ? decode(logGroupCodec, body) : undefined;
    });
    const previous = groups.at(-1)?.at;
    if (group === undefined) return groups;
    if (previous && (group.at.runId !== previous.runId || group.at.sequence !== previous.sequence + 1))
      return groups;
    groups.push(group);
    offset += Math.ceil(reader.offset / BLOCK_BYTES) * BLOCK_BYTES;
  }
}

/** Keeps its identity through the writer's transactions, of which a replay may take several. */
class UncountedDatabase extends SqliteDatabase {
  override writeIdentity(): void {}

  commitIdentity(identity: StoreIdentity): void {
    this.begin();
    super.writeIdentity(identity);
    this.commit();
  }

  [Symbol.dispose](): void {
    this.close();
  }
}

/**
 * Stores the records as a peer's, so a second time changes nothing. Returns false if a row has refused its record.
 * @param file the path of data.db, for errors
 */
function store(
  groups: readonly LogGroup[],
  deps: Readonly<Record<"data" | "hints", SqliteDatabase>> & { readonly limits: StorageLimits },
  file: string,
): boolean {
  const commands = groups
    .flatMap(({ entries }) => entries)
    .map((entry) => ({ kind: "store", incoming: { ...entry, hintFor: [] } }) as const);
  const responses: Uint8Array[] = [];
  const writer = new GroupCommit({
    ...deps,
    pipe: {
      onMessage: (receive) => receive(encode(writesCodec, { firstCall: 0, commands })),
      post: (response) => responses.push(response),
    },
    hash: md5Digester,
    random: new CryptoRandom(),
    clock: wallClock,
  });
  while (writer.apply()) writer.commit();
  const batches = responses
    .map((response) => decode(writerResponseCodec, response))
    .filter((response) => response.kind === "settled");
  const error = batches.find(({ batch }) => batch.error)?.batch.error;
  if (error !== undefined) throw new DatabaseError(error.code as DatabaseErrorCode, error.message, file);
  return batches.every(({ runs }) => runs.every(({ result }) => result.kind === "ok"));
}

function onFile<T>(path: string, call: () => T): T {
  try {
    return call();
  } catch (error) {
    const { code: errno = "", message } = error as NodeJS.ErrnoException;
    const code = ["EACCES", "EPERM", "EROFS"].includes(errno) ? "not_writable" : "io_error";
    throw new DatabaseError(code, `${path}: ${message}. ${REMEDIES[code]}`);
  }
}
