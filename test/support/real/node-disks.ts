import { execFileSync } from "node:child_process";
import {
  closeSync,
  cpSync,
  existsSync,
  fsyncSync,
  openSync,
  readdirSync,
  readFileSync,
  readSync,
  rmSync,
  statSync,
  writeFileSync,
  writeSync,
} from "node:fs";
import path from "node:path";
import Sqlite from "better-sqlite3";
import { PAGE_BYTES } from "../../../node/adapters/sqlite/data-dir.ts";
import { assertPrivateNetwork } from "../private-network.ts";
import type { FaultNode } from "./fault-node.ts";

/**
 * Injects faults into one node's disk: fills it, slows it down, wipes it, rolls it back or flips bits. The
 * node keeps its identity and its ring, as when only the databases on a volume are lost. A node without its
 * identity would be a new node and would need a ring change.
 */
const DATABASES = /^(?:data|hints)\.db/;
const FILLER = "filler";
const MEBIBYTE = 1024 * 1024;
/** More than the free space that a node needs to accept writes again. */
const SMALL_DISK_MIB = 192;

type NodeDisk = Pick<FaultNode, "dataDir">;

/** Mounts a small tmpfs at the data directory. Call it only before the node's first start. */
export function makeDiskSmall(node: NodeDisk): void {
  assertPrivateNetwork();
  execFileSync("mount", ["-t", "tmpfs", "-o", `size=${SMALL_DISK_MIB}m`, "tmpfs", node.dataDir]);
}

/** With `keepFiles`, first copies the files to a directory next to the mount point. */
export function removeSmallDisk(node: NodeDisk, { keepFiles = false } = {}): void {
  freeDisk(node);
  if (keepFiles) cpSync(node.dataDir, `${node.dataDir}-copy`, { recursive: true });
  execFileSync("umount", ["--lazy", node.dataDir]);
}

/** Uses up all free space, so that the next write that needs any fails. */
export function fillDisk(node: NodeDisk): void {
  const filler = openSync(path.join(node.dataDir, FILLER), "a");
  try {
    for (const block of [Buffer.alloc(MEBIBYTE, 1), Buffer.alloc(4_096, 1)]) {
      while (tryAppend(filler, block));
    }
  } finally {
    closeSync(filler);
  }
}

export function freeDisk(node: NodeDisk): void {
  rmSync(path.join(node.dataDir, FILLER), { force: true });
}

function tryAppend(file: number, block: Buffer): boolean {
  try {
    return writeSync(file, block) > 0;
  } catch (error) {
    if (error instanceof Error && "code" in error && error.code === "ENOSPC") return false;
    throw error;
  }
}

/** See slow-disk.c for these variables. */
export function slowDiskEnvironment(node: FaultNode, library: string): Record<string, string> {
  return {
    LD_PRELOAD: library,
    SLOW_DISK_ROOT: node.dataDir,
    SLOW_DISK_CONTROL: slowDiskControl(node),
    SLOW_DISK_READS: slowReadsFile(node),
    // Syncs through io_uring would bypass the shim.
    UV_USE_IO_URING: "0",
  };
}

/** Adds `syncMs` to every subsequent fsync. Pass 0 to remove the delay. */
export function slowDown(node: FaultNode, syncMs: number): void {
  writeFileSync(slowDiskControl(node), String(syncMs));
}

function slowDiskControl(node: FaultNode): string {
  return path.join(node.directory, "slow-disk");
}

/**
 * From the node's next start, counts the reads of data.db that miss a page cache of `cacheBytes`, and adds
 * `readMs` to each. Resets the count.
 */
export function slowDownReads(node: FaultNode, disk: { readMs: number; cacheBytes: number }): void {
  const fields = Uint32Array.of(1_000 * disk.readMs, Math.ceil(disk.cacheBytes / PAGE_BYTES), 0);
  // A running node has mapped the file, so it must not be truncated.
  writeFileSync(slowReadsFile(node), fields, { flag: existsSync(slowReadsFile(node)) ? "r+" : "w" });
}

/** The number of reads that have missed the cache since `slowDownReads`. */
export function countDiskReads(node: FaultNode): number {
  return readFileSync(slowReadsFile(node)).readUInt32LE(8);
}

function slowReadsFile(node: FaultNode): string {
  return path.join(node.directory, "slow-reads");
}

/** The node must be stopped. */
export function deleteDatabases(node: FaultNode): void {
  for (const name of databaseFiles(node)) rmSync(path.join(node.dataDir, name));
}

/** The node must be stopped. */
export function deleteRing(node: FaultNode): void {
  rmSync(path.join(node.dataDir, "ring.json"), { force: true });
}

/** Copies the databases to a snapshot directory. The node must be stopped. */
export function takeSnapshot(node: FaultNode): void {
  const snapshot = snapshotDirectory(node);
  rmSync(snapshot, { recursive: true, force: true });
  for (const name of databaseFiles(node)) cpSync(path.join(node.dataDir, name), path.join(snapshot, name));
}

/** Restores the snapshot from `takeSnapshot`. The node must be stopped. */
export function restoreSnapshot(node: FaultNode): void {
  deleteDatabases(node);
  const snapshot = snapshotDirectory(node);
  for (const name of readdirSync(snapshot)) cpSync(path.join(snapshot, name), path.join(node.dataDir, name));
}

function snapshotDirectory(node: FaultNode): string {
  return path.join(node.directory, "snapshot");
}

function databaseFiles(node: FaultNode): string[] {
  return readdirSync(node.dataDir).filter((name) => DATABASES.test(name));
}

/**
 * Flips one bit in each of up to `count` bytes of data.db, in the padding of values that contain `marker`.
 * This corrupts records of the current run and leaves the file structure intact. Returns the number of
 * flipped bits, which is 0 if the file has no such value.
 */
export function flipBitsInValues(node: FaultNode, marker: string, count: number): number {
  checkpoint(node);
  const name = path.join(node.dataDir, "data.db");
  const bytes = readFileSync(name);
  const candidates: number[] = [];
  for (let offset = bytes.indexOf(marker); offset >= 0; offset = bytes.indexOf(marker, offset + 1)) {
    const padding = bytes.indexOf(PADDING, offset);
    if (padding >= 0 && padding - offset < MAX_PADDING_DISTANCE)
      candidates.push(padding + PADDING.length - 1);
  }
  const chosen = shuffled(candidates).slice(0, count);
  flip(name, chosen);
  return chosen.length;
}

/** Flips one bit in each of `count` bytes anywhere in data.db, including B-tree pages and the schema. */
export function flipBitsAnywhere(node: FaultNode, count: number): void {
  checkpoint(node);
  const name = path.join(node.dataDir, "data.db");
  const { size } = statSync(name);
  flip(
    name,
    Array.from({ length: count }, () => Math.floor(Math.random() * size)),
  );
}

/**
 * Flips one bit in the middle of the WAL of data.db. SQLite silently ignores the WAL from that point on, so
 * the database rolls back slightly without any error. The node must be stopped. Returns false if the WAL is
 * empty.
 */
export function flipBitInWal(node: FaultNode): boolean {
  const name = path.join(node.dataDir, "data.db-wal");
  const size = statSync(name, { throwIfNoEntry: false })?.size ?? 0;
  if (size === 0) return false;
  flip(name, [Math.floor(size * (0.2 + 0.6 * Math.random()))]);
  return true;
}

const PADDING = '"padding":"xx';
/**
 * The maximum distance in bytes from a value's ID to its padding. The value's other fields lie in between.
 */
const MAX_PADDING_DISTANCE = 2_000;

/** Checkpoints the WAL into data.db, as the node itself eventually does. */
function checkpoint(node: FaultNode): void {
  const database = new Sqlite(path.join(node.dataDir, "data.db"));
  try {
    database.pragma("wal_checkpoint(PASSIVE)");
  } finally {
    database.close();
  }
}

function flip(name: string, offsets: readonly number[]): void {
  const file = openSync(name, "r+");
  const byte = Buffer.alloc(1);
  try {
    for (const offset of offsets) {
      readSync(file, byte, 0, 1, offset);
      byte[0]! ^= 1 << Math.floor(Math.random() * 8);
      writeSync(file, byte, 0, 1, offset);
    }
    fsyncSync(file);
  } finally {
    closeSync(file);
  }
}

function shuffled<T>(items: readonly T[]): T[] {
  return items
    .map((item) => ({ item, at: Math.random() }))
    .toSorted((a, b) => a.at - b.at)
    .map(({ item }) => item);
}
