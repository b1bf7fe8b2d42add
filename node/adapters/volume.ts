import {
  accessSync,
  constants,
  existsSync,
  renameSync,
  rmSync,
  statfsSync,
  statSync,
  writeFileSync,
} from "node:fs";
import { basename, dirname } from "node:path";
import { isDeepStrictEqual } from "node:util";
import type { Log } from "../../common/log.ts";
import type { NodeId } from "../core/node-id.ts";
import { DatabaseError, type DatabaseName, type VolumePart } from "../core/ports/database.ts";
import { generateId, type RingStore, type Timers } from "../core/ports/runtime.ts";
import { type RingState, serving } from "../core/reconfig/ring-state.ts";
import { decodeRingState, encodeRingState, newRingStore } from "../core/reconfig/ring-store.ts";
import { RingInvalid } from "../core/ring/document.ts";
import { computeRoutes } from "../core/ring/preference-list.ts";
import { isForgotten } from "../core/ring/ring.ts";
import { type RunningMigration, startMigration } from "../migrations/start-migration.ts";
import { rejectUnknownFormats } from "./file-formats.ts";
import { CorruptRingFileError, FileRingStore } from "./files.ts";
import { type NodeIdentity, openNodeIdentity, writeIdentity } from "./node-identity.ts";
import { CryptoRandom, md5Digester } from "./runtime.ts";
import {
  PAGE_BYTES,
  QUARANTINE_ACTION,
  quarantineFiles,
  type QuarantineReason,
  salvageFiles,
  storageFiles,
  StorageLock,
} from "./sqlite/data-dir.ts";
import { spaceOf } from "./sqlite/disk-space.ts";
import { FileCheck } from "./sqlite/file-check.ts";
import { dropSuspectPages } from "./sqlite/page-cache.ts";
import { requireSalvageable, salvageDatabase } from "./sqlite/salvage.ts";
import { FAILING_DISK_ADVICE, salvageAdvice } from "./sqlite/schema.ts";
import { startStorage, type Storage, type StorageOptions } from "./sqlite/threads.ts";
import { syncDirectory } from "./sync.ts";

/**
 * Opens the files of a node's data directory, and decides what happens if one is unusable. A database with an
 * earlier schema is migrated before the node starts (node/migrations). A database that is
 * corrupt beyond repair is salvaged before the node starts (sqlite/salvage.ts), so a running node restarts for that.
 * A corrupt ring.json is treated as lost. The corrupt file is quarantined in both cases.
 *
 * Invariant: a node never starts without its data.db if its ring shows that it is the only replica of a
 * partition. Its recovery would finish at once, and it would report its keys as not found.
 *
 * All methods throw errors that include the remedy.
 */
export class Volume {
  readonly #dataDir: string;
  #isIdentityLost = false;
  /** The databases that the running node has found corrupt, each with a description of what happens next. */
  readonly #corrupt = new Map<DatabaseName, string>();
  readonly #failedSalvages = new Map<DatabaseName, Error>();
  #corruptRows: readonly Uint8Array[] = [];
  #migration: RunningMigration | undefined;

  constructor(dataDir: string) {
    this.#dataDir = dataDir;
  }

  /** Creates the directory and the identity at the first start. Call this before the other methods. */
  openIdentity(): NodeIdentity {
    try {
      rejectUnknownFormats(this.#dataDir);
      const state = this.#readRing();
      const members = state?.state === "serving" ? state.ring.members : [];
      const idInRing = members.find(({ ringStore }) => ringStore === state?.store)?.id;
      const identity = openNodeIdentity(this.#dataDir, idInRing);
      this.#isIdentityLost = identity.origin === "restored";
      return identity;
    } catch (error) {
      throw this.#explain(error);
    }
  }

  /** Starts the storage threads, which lock the directory, and opens the ring store. See `SalvageResult` for `corruptRows`. */
  async open(
    self: NodeId,
    options: Omit<StorageOptions, "dataDir">,
    log: Log,
  ): Promise<{ storage: Storage; ringStore: RingStore; corruptRows: readonly Uint8Array[] }> {
    const { data, ballast } = storageFiles(this.#dataDir);
    try {
      await dropSuspectPages(this.#dataDir, log);
      for (const database of DATABASES) await this.#salvageIfRequested(database, log);
      // SQLite takes even a file of one byte for a new database.
      const isDataLost = (statSync(data, { throwIfNoEntry: false })?.size ?? 0) < PAGE_BYTES;
      if (isDataLost && this.#isOnlyReplica(self)) throw onlyReplicaError(`${data} is missing or truncated`);
      // SQLite needs a little space even to open a database. The ballast is recreated when there is room.
      if (this.#isFull()) rmSync(ballast, { force: true });
      const storage = await this.#startStorage(options, log);
      // The other files are repaired only after the check of the schema version, because another release's
      // files look corrupt, and that release must still be able to use them.
      if (this.#isIdentityLost) writeIdentity(this.#dataDir, self);
      return {
        storage,
        ringStore: await this.#openRingStore(!isDataLost, log),
        corruptRows: this.#corruptRows,
      };
    } catch (error) {
      throw this.#explain(error);
    }
  }

  /**
   * Restarts the node in order to salvage a database, as soon as that can succeed. Until then, the node serves the
   * rows that it can read. Returns false if the database was already known to be corrupt. Never throws.
   */
  scheduleSalvage(database: DatabaseName, timers: Timers, requestRestart: () => void): boolean {
    if (this.#corrupt.has(database)) return false;
    const attempt = (): void => {
      try {
        requireSalvageable(this.#dataDir, database);
        writeFileSync(salvageFiles(storageFiles(this.#dataDir)[database]).request, "");
        this.#corrupt.set(database, "The node restarts to salvage it.");
        requestRestart();
      } catch (error) {
        this.#corrupt.set(database, (error as Error).message);
        timers.after(SALVAGE_POLL_MS, attempt);
      }
    };
    const failure = this.#failedSalvages.get(database);
    if (failure === undefined) attempt();
    else {
      this.#corrupt.set(
        database,
        `Its salvage failed, and is repeated in an hour or after a restart: ${failure.message}`,
      );
      timers.after(SALVAGE_RETRY_MS, attempt);
    }
    return true;
  }

  /** The progress of the migration that `open` waits for, if there is one. */
  describeMigration(): string | undefined {
    return this.#migration?.progress();
  }

  /** Which databases are corrupt, and what their salvage waits for. Empty if none is. */
  describeCorruption(): string {
    return [...this.#corrupt].map(([database, outlook]) => `${database}.db is corrupt. ${outlook}`).join(" ");
  }

  /** Moves the files to a new quarantine directory. The databases must be closed. */
  quarantine(parts: readonly VolumePart[], reason: QuarantineReason, log: Log): void {
    const files = storageFiles(this.#dataDir);
    const directory = quarantineFiles(this.#dataDir, parts, reason, Date.now());
    log({
      level: reason === "corrupt" ? "error" : "warn",
      event: "data_quarantined",
      message: `quarantined the ${reason} ${parts.map((part) => basename(files[part])).join(", ")} in ${directory}`,
      action: QUARANTINE_ACTION,
      directory,
      files: parts,
    });
  }

  /**
   * The old file stays as it is until the new one is complete, and the next start continues after a crash at any
   * step. A salvage that fails does not throw, because the old file may still open.
   */
  async #salvageIfRequested(database: DatabaseName, log: Log): Promise<void> {
    const { [database]: path, lock: lockPath } = storageFiles(this.#dataDir);
    const { request, complete } = salvageFiles(path);
    if (!existsSync(request) && !existsSync(complete)) return;
    const lock = new StorageLock(lockPath);
    try {
      if (existsSync(path) && !existsSync(complete))
        await salvageDatabase(this.#dataDir, database, log).then(
          ({ corrupt }) => void (this.#corruptRows = [...this.#corruptRows, ...corrupt]),
          (error: Error) => {
            this.#failedSalvages.set(database, error);
            log({
              level: "error",
              event: "salvage_failed",
              message: `left ${path} as it is: ${error.message}`,
            });
          },
        );
      rmSync(request, { force: true });
      if (!existsSync(complete)) return;
      if (existsSync(path)) this.quarantine([database], "corrupt", log);
      renameSync(complete, path);
      syncDirectory(this.#dataDir);
    } finally {
      lock.release();
    }
  }

  /** The loop ends, because the second salvage of a file fails (`requireSalvageable`). */
  async #startStorage(options: Omit<StorageOptions, "dataDir">, log: Log): Promise<Storage> {
    const files = storageFiles(this.#dataDir);
    const readable = new Set<string>();
    for (;;) {
      try {
        return await this.#migrateAndStart({ ...options, dataDir: this.#dataDir }, log);
      } catch (error) {
        if (!(error instanceof DatabaseError) || error.code !== "corrupt") throw error;
        const database = DATABASES.find((name) => files[name] === error.file);
        if (database === undefined) throw error;
        const failure = this.#failedSalvages.get(database);
        if (failure !== undefined) throw new Error(`${error.message}. ${failure.message}`, { cause: error });
        if (!readable.has(database)) {
          // SQLite also reports failed reads as corruption, so only a second error counts (file-check.ts).
          requireReadable(files[database]);
          readable.add(database);
          continue;
        }
        logCorrupt(error, log);
        writeFileSync(salvageFiles(files[database]).request, "");
        await this.#salvageIfRequested(database, log);
      }
    }
  }

  async #migrateAndStart(options: StorageOptions, log: Log): Promise<Storage> {
    const files = storageFiles(this.#dataDir);
    // The writer opens the databases in this order.
    for (const database of DATABASES) {
      try {
        return await startStorage(options);
      } catch (error) {
        if (!(error instanceof DatabaseError) || error.code !== "schema_older") throw error;
        if (error.file !== files[database]) continue;
      }
      this.#migration = startMigration(this.#dataDir, database, log);
      await this.#migration.done.finally(() => (this.#migration = undefined));
    }
    return startStorage(options);
  }

  /**
   * Opens ring.json, and replaces it with a new ring store if it is missing or corrupt. A new store has another ID, so
   * this node has no vote until the other members readmit it.
   *
   * If the node still has its data, the new store starts with the ring from ring-copy.json, because the peers may have
   * lost their ring.json too, and nothing else records which node has which partitions. The Paxos votes in the copy are
   * not used, because the copy may lack the latest ones.
   */
  async #openRingStore(hasData: boolean, log: Log): Promise<RingStore> {
    const { ring, ringCopy } = storageFiles(this.#dataDir);
    const create = (): Uint8Array => {
      const store = generateId(new CryptoRandom());
      const copied = hasData ? this.#readRing(ringCopy) : undefined;
      if (copied?.state !== "serving") return newRingStore(store);
      const { active } = copied.acceptor;
      return encodeRingState(serving({ active, store, promised: undefined, accepted: undefined }));
    };
    let file = await FileRingStore.open(ring, create);
    try {
      file.load();
    } catch (error) {
      if (!(error instanceof CorruptRingFileError)) throw error;
      logCorrupt(error, log);
      this.quarantine(["ring"], "corrupt", log);
      file = await FileRingStore.open(ring, create);
    }
    const copy = new FileRingStore(ringCopy);
    if (!isDeepStrictEqual(this.#readRing(ringCopy), this.#readRing())) await copy.save(file.load());
    return { load: () => file.load(), save: (bytes) => file.save(bytes).then(() => copy.save(bytes)) };
  }

  /** Whether some partition has no other surviving owner. False if the node has no readable ring. */
  #isOnlyReplica(self: NodeId): boolean {
    const state = this.#readRing();
    if (state?.state !== "serving" || isForgotten(state.ring, self)) return false;
    return computeRoutes(state.ring).some(
      ({ read }) =>
        read.owners.includes(self) &&
        read.owners.every((owner) => owner === self || isForgotten(state.ring, owner)),
    );
  }

  /** Undefined if the file is missing or corrupt. */
  #readRing(ring = storageFiles(this.#dataDir).ring): RingState | undefined {
    try {
      return existsSync(ring) ? decodeRingState(new FileRingStore(ring).load(), md5Digester) : undefined;
    } catch (error) {
      if (error instanceof CorruptRingFileError) return undefined;
      if (!(error instanceof RingInvalid)) throw error;
      throw new Error(
        `${ring} is intact, but this release cannot use it (${error.message}). If a newer release wrote it, ` +
          "run that release or a later one.",
        { cause: error },
      );
    }
  }

  /** SQLite reports a full or read-only volume as whichever operation happened to fail first. */
  #explain(error: unknown): unknown {
    const code = error instanceof Error && "code" in error ? error.code : undefined;
    const problem = this.#isReadOnly()
      ? `is mounted read-only. Mount it read-write. If the kernel remounted it after disk errors, ${FAILING_DISK_ADVICE}`
      : this.#isFull() && code !== undefined
        ? "is full, and the node cannot start without free space and inodes. Free up some or expand it."
        : undefined;
    return problem === undefined
      ? error
      : new Error(`the volume of ${this.#dataDir} ${problem}`, { cause: error });
  }

  #isReadOnly(): boolean {
    try {
      accessSync(this.#nearestDirectory(), constants.W_OK);
      return false;
    } catch (error) {
      return (error as NodeJS.ErrnoException).code === "EROFS";
    }
  }

  #isFull(): boolean {
    const statistics = statfsSync(this.#nearestDirectory());
    const { files, ffree } = statistics;
    // File systems that allocate inodes on demand report a total of 0.
    return spaceOf(statistics).freeBytes < MIN_STARTUP_BYTES || (files > 0 && ffree < MIN_STARTUP_INODES);
  }

  /** The data directory, or its nearest ancestor if it could not be created. */
  #nearestDirectory(): string {
    let path = this.#dataDir;
    while (!existsSync(path) && path !== dirname(path)) path = dirname(path);
    return path;
  }
}

const DATABASES = ["data", "hints"] as const;
const SALVAGE_POLL_MS = 1_000;
/** The delay after a failed salvage. It is long because the node serves nothing during an attempt. */
const SALVAGE_RETRY_MS = 3_600_000;
/** Enough for the shared-memory files and the first commits of both databases. */
const MIN_STARTUP_BYTES = 1024 * 1024;
/** The -wal and -shm files of both databases. */
const MIN_STARTUP_INODES = 4;

/** The database must be closed. */
function requireReadable(path: string): void {
  const check = new FileCheck(path);
  const readError = check.findReadError();
  check.close();
  if (readError === undefined) return;
  throw new Error(
    `cannot read ${readError}. Check the kernel log for disk errors, and start the node when the volume works. ` +
      `If only this place stays unreadable, ${salvageAdvice(path)}`,
  );
}

function logCorrupt({ message }: Error, log: Log): void {
  log({ level: "error", event: "file_corrupt", message, action: "check the disk" });
}

function onlyReplicaError(problem: string): Error {
  return new Error(
    `${problem}. This node knows of no other replica of its data, so it does not start without the file. ` +
      "Restore the data directory from a snapshot. Or move data.db, its -wal and -shm files and ring.json " +
      "away to start empty, and then restore a backup.",
  );
}
