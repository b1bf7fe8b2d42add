import { execFileSync } from "node:child_process";
import {
  closeSync,
  cpSync,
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
import { assertPrivateNetwork } from "../../private-network.ts";
import type { FaultNode } from "./fault-node.ts";

/**
 * Damages the disk of one node: makes it small and full or slow, empties it, restores an old copy, or flips
 * single bits. The node keeps its identity and its ring, as when only the databases on a volume are lost. A
 * node without an identity is a new node, and needs a ring change.
 */
const DATABASES = /^(?:data|hints)\.db/;
const FILLER = "filler";
const MEBIBYTE = 1024 * 1024;
/** More than the free space that a node needs before it accepts writes again. */
const SMALL_DISK_MIB = 192;

type NodeDisk = Pick<FaultNode, "dataDir">;

/** Mounts a small file system at the data directory. Call it only before the node's first start. */
export function makeDiskSmall(node: NodeDisk): void {
  assertPrivateNetwork();
  execFileSync("mount", ["-t", "tmpfs", "-o", `size=${SMALL_DISK_MIB}m`, "tmpfs", node.dataDir]);
}

export function removeSmallDisk(node: NodeDisk): void {
  execFileSync("umount", ["--lazy", node.dataDir]);
}

/** Leaves no free byte, so the next write that needs space fails. */
export function fillDisk(node: NodeDisk): void {
  const filler = openSync(path.join(node.dataDir, FILLER), "a");
  try {
    for (const block of [Buffer.alloc(MEBIBYTE, 1), Buffer.alloc(4_096, 1)]) {
      while (appended(filler, block));
    }
  } finally {
    closeSync(filler);
  }
}

export function freeDisk(node: NodeDisk): void {
  rmSync(path.join(node.dataDir, FILLER), { force: true });
}

function appended(file: number, block: Buffer): boolean {
  try {
    return writeSync(file, block) > 0;
  } catch (error) {
    if (error instanceof Error && "code" in error && error.code === "ENOSPC") return false;
    throw error;
  }
}

/** slow-disk.c explains these variables. */
export function slowDiskEnvironment(node: FaultNode, library: string): Record<string, string> {
  return {
    LD_PRELOAD: library,
    SLOW_DISK_ROOT: node.dataDir,
    SLOW_DISK_CONTROL: slowDiskControl(node),
    // Syncs through io_uring would bypass the library.
    UV_USE_IO_URING: "0",
  };
}

/** Applies from the next sync on. 0 adds no delay. */
export function slowDown(node: FaultNode, syncMs: number): void {
  writeFileSync(slowDiskControl(node), String(syncMs));
}

function slowDiskControl(node: FaultNode): string {
  return path.join(node.directory, "slow-disk");
}

/** The node must be dead. */
export function deleteDatabases(node: FaultNode): void {
  for (const name of databaseFiles(node)) rmSync(path.join(node.dataDir, name));
}

/** The node must be dead. */
export function deleteRing(node: FaultNode): void {
  rmSync(path.join(node.dataDir, "ring.json"), { force: true });
}

/** Copies the databases to another folder. The node must be dead. */
export function keepOldCopy(node: FaultNode): void {
  const copy = oldCopy(node);
  rmSync(copy, { recursive: true, force: true });
  for (const name of databaseFiles(node)) cpSync(path.join(node.dataDir, name), path.join(copy, name));
}

/** Restores the databases that `keepOldCopy` copied. The node must be dead. */
export function restoreOldCopy(node: FaultNode): void {
  deleteDatabases(node);
  const copy = oldCopy(node);
  for (const name of readdirSync(copy)) cpSync(path.join(copy, name), path.join(node.dataDir, name));
}

function oldCopy(node: FaultNode): string {
  return path.join(node.directory, "old-copy");
}

function databaseFiles(node: FaultNode): string[] {
  return readdirSync(node.dataDir).filter((name) => DATABASES.test(name));
}

/**
 * Flips one bit in each of up to `count` bytes of data.db. They are in the padding of values that contain
 * `marker`. So records of this run rot, and the structure of the file stays intact. Returns the number of
 * flipped bits, 0 if the file has no such value.
 */
export function flipBitsOfValues(node: FaultNode, marker: string, count: number): number {
  checkpoint(node);
  const name = path.join(node.dataDir, "data.db");
  const bytes = readFileSync(name);
  const found: number[] = [];
  for (let at = bytes.indexOf(marker); at >= 0; at = bytes.indexOf(marker, at + 1)) {
    const padding = bytes.indexOf(PADDING, at);
    if (padding >= 0 && padding - at < MAX_PADDING_AFTER) found.push(padding + PADDING.length - 1);
  }
  const chosen = shuffled(found).slice(0, count);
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
 * Flips one bit in the middle of the write-ahead log of data.db. SQLite ignores the log from there on. So the
 * database is a little older than before, and SQLite reports no error. The node must be dead. Returns false
 * if the log is empty.
 */
export function flipBitOfLog(node: FaultNode): boolean {
  const name = path.join(node.dataDir, "data.db-wal");
  const size = statSync(name, { throwIfNoEntry: false })?.size ?? 0;
  if (size === 0) return false;
  flip(name, [Math.floor(size * (0.2 + 0.6 * Math.random()))]);
  return true;
}

const PADDING = '"padding":"xx';
/** The most bytes between a value's id and its padding. The other fields of the value are between them. */
const MAX_PADDING_AFTER = 2_000;

/** Moves the content of the log into data.db, as the node itself does when it has time. */
function checkpoint(node: FaultNode): void {
  const database = new Sqlite(path.join(node.dataDir, "data.db"));
  try {
    database.pragma("wal_checkpoint(PASSIVE)");
  } finally {
    database.close();
  }
}

function flip(name: string, places: readonly number[]): void {
  const file = openSync(name, "r+");
  const byte = Buffer.alloc(1);
  try {
    for (const at of places) {
      readSync(file, byte, 0, 1, at);
      byte[0]! ^= 1 << Math.floor(Math.random() * 8);
      writeSync(file, byte, 0, 1, at);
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
