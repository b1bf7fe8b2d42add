import { accessSync, constants, existsSync, rmSync, statfsSync, statSync } from "node:fs";
import { basename, dirname } from "node:path";
import { isDeepStrictEqual } from "node:util";
import type { Log } from "../../common/log.ts";
import type { NodeId } from "../core/node-id.ts";
import { DatabaseError, type QuarantineReason, type VolumePart } from "../core/ports/database.ts";
import { generateId, type RingStore } from "../core/ports/runtime.ts";
import { type RingState, serving } from "../core/reconfig/ring-state.ts";
import { decodeRingState, encodeRingState, newRingStore } from "../core/reconfig/ring-store.ts";
import { RingInvalid } from "../core/ring/document.ts";
import { computeRoutes } from "../core/ring/preference-list.ts";
import { isForgotten } from "../core/ring/ring.ts";
import { rejectNewerFormats } from "./file-formats.ts";
import { CorruptRingFileError, FileRingStore } from "./files.ts";
import { type NodeIdentity, openNodeIdentity, writeIdentity } from "./node-identity.ts";
import { CryptoRandom, md5Digester } from "./runtime.ts";
import { PAGE_BYTES, QUARANTINE_ACTION, quarantineFiles, storageFiles } from "./sqlite/data-dir.ts";
import { FileCheck, readFailure } from "./sqlite/file-check.ts";
import { startStorage, type Storage, type StorageOptions } from "./sqlite/threads.ts";

/**
 * Opens the files of a node's data directory, and decides what happens if one is unusable. A file that is too
 * corrupt to open is quarantined, and the node continues as if it had been lost: it recovers the content from
 * its peers (node/core/repair/recovery/). Corruption that a running node finds is handled in
 * corrupt-databases.ts there.
 *
 * Invariant: a node never starts without its data.db if its ring shows that it is the only replica of a
 * partition. Its recovery would finish at once, and it would report its keys as not found.
 *
 * All methods throw errors that include the remedy.
 */
export class Volume {
  readonly #dataDir: string;
  #isIdentityLost = false;

  constructor(dataDir: string) {
    this.#dataDir = dataDir;
  }

  /** Creates the directory and the identity at the first start. Call this before the other methods. */
  openIdentity(): NodeIdentity {
    try {
      rejectNewerFormats(this.#dataDir);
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

  /** Starts the storage threads, which lock the directory, and opens the ring store. */
  async open(
    self: NodeId,
    options: Omit<StorageOptions, "dataDir">,
    log: Log,
  ): Promise<{ storage: Storage; ringStore: RingStore }> {
    const { data, ballast } = storageFiles(this.#dataDir);
    try {
      // SQLite takes even a file of one byte for a new database.
      const isDataLost = (statSync(data, { throwIfNoEntry: false })?.size ?? 0) < PAGE_BYTES;
      if (isDataLost && this.#isOnlyReplica(self) === true)
        throw onlyReplicaError(`${data} is missing or truncated`);
      // SQLite needs a little space even to open a database. The ballast is recreated when there is room.
      if (this.#isFull()) rmSync(ballast, { force: true });
      const storage = await this.#startStorage(self, options, log);
      // The other files are repaired only after the check of the schema version, because another release's
      // files look corrupt, and that release must still be able to use them.
      if (this.#isIdentityLost) writeIdentity(this.#dataDir, self);
      return { storage, ringStore: await this.#openRingStore(!isDataLost, log) };
    } catch (error) {
      throw this.#explain(error);
    }
  }

  /**
   * Quarantines the databases that the running node found corrupt. It keeps data.db if a ring change has made
   * it an only replica since its peers confirmed the quarantine.
   */
  quarantineDatabases(self: NodeId, parts: readonly VolumePart[], log: Log): void {
    const replaceable = parts.filter((part) => part !== "data" || this.#isOnlyReplica(self) === false);
    if (replaceable.length > 0) this.quarantine(replaceable, "corrupt", log);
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

  /** The loop ends, because `quarantine` throws if it is called for the same file again. */
  async #startStorage(self: NodeId, options: Omit<StorageOptions, "dataDir">, log: Log): Promise<Storage> {
    const files = storageFiles(this.#dataDir);
    const readable = new Set<string>();
    for (;;) {
      try {
        return await startStorage({ ...options, dataDir: this.#dataDir });
      } catch (error) {
        if (!(error instanceof DatabaseError)) throw error;
        const database = (["data", "hints"] as const).find((name) => files[name] === error.file);
        if (database === undefined) throw error;
        if (!readable.has(database)) {
          // SQLite also reports failed reads as corruption, so only a second error counts (file-check.ts).
          requireReadable(files[database]);
          readable.add(database);
          continue;
        }
        const isOnlyReplica = database === "data" && this.#isOnlyReplica(self);
        if (isOnlyReplica === undefined) throw unknownReplicasError(error.message);
        if (isOnlyReplica) throw onlyReplicaError(error.message);
        this.#quarantineCorrupt(database, error, log);
      }
    }
  }

  /**
   * A new ring store has another ID, so this node has no vote until the other members readmit it. If the node still has
   * its data, the store starts with the ring of the copy, because the peers may have lost their ring.json too, and
   * nothing else tells which node has which partitions. The votes in the copy are not used, since it may lack the latest.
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
      this.#quarantineCorrupt("ring", error, log);
      file = await FileRingStore.open(ring, create);
    }
    const copy = new FileRingStore(ringCopy);
    if (!isDeepStrictEqual(this.#readRing(ringCopy), this.#readRing())) await copy.save(file.load());
    return { load: () => file.load(), save: (bytes) => file.save(bytes).then(() => copy.save(bytes)) };
  }

  #quarantineCorrupt(part: VolumePart, { message }: Error, log: Log): void {
    log({ level: "error", event: "file_corrupt", message, action: "check the disk" });
    this.quarantine([part], "corrupt", log);
  }

  /** Whether some partition has no other surviving owner. Undefined if the node has no readable ring. */
  #isOnlyReplica(self: NodeId): boolean | undefined {
    const state = this.#readRing();
    if (state?.state !== "serving") return undefined;
    if (isForgotten(state.ring, self)) return false;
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
      ? "is mounted read-only. Mount it read-write. If the kernel remounted it after disk errors, replace it."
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
    const { bavail, bsize, files, ffree } = statfsSync(this.#nearestDirectory());
    // File systems that allocate inodes on demand report a total of 0.
    return bavail * bsize < MIN_STARTUP_BYTES || (files > 0 && ffree < MIN_STARTUP_INODES);
  }

  /** The data directory, or its nearest ancestor if it could not be created. */
  #nearestDirectory(): string {
    let path = this.#dataDir;
    while (!existsSync(path) && path !== dirname(path)) path = dirname(path);
    return path;
  }
}

/** Enough for the shared-memory files and the first commits of both databases. */
const MIN_STARTUP_BYTES = 1024 * 1024;
/** The -wal and -shm files of both databases. */
const MIN_STARTUP_INODES = 4;

/** The database must be closed. */
function requireReadable(path: string): void {
  const check = new FileCheck(path);
  const readError = check.findReadError();
  check.close();
  if (readError !== undefined) throw readFailure(readError);
}

function unknownReplicasError(problem: string): Error {
  return new Error(
    `${problem}. Without a usable ring.json, this node cannot tell whether its data has other replicas. If ` +
      "it does, move data.db and its -wal and -shm files away, and they refill the node. Otherwise restore " +
      "the data directory from a snapshot.",
  );
}

function onlyReplicaError(problem: string): Error {
  return new Error(
    `${problem}. This node knows of no other replica of its data, so it does not start without the file. ` +
      "Restore the data directory from a snapshot. Or move data.db, its -wal and -shm files and ring.json " +
      "away to start empty, and then restore a backup.",
  );
}
