import { readdirSync, readFileSync } from "node:fs";
import path from "node:path";
import type { FaultNode } from "../support/real/fault-node.ts";

/**
 * Accounts for a node's resident memory by owner. The kernel knows which pages are resident, V8 knows its heaps
 * (heap-probe.cjs), and malloc knows what it has handed out (support/real/malloc-probe.c).
 */

const MIB = 1024 ** 2;
/** glibc reserves this much address space for each arena but the first, at an address that is a multiple of it. */
const ARENA_BYTES = 64 * MIB;
const V8_PAGE_BYTES = 256 * 1024;

/** The reports of the probes, in bytes. */
interface ThreadReport {
  readonly name: string;
  readonly resident: number;
  readonly used: number;
  readonly buffers: number;
}
interface MallocReport {
  readonly inArenas: number;
  readonly mapped: number;
  readonly sqlite: number;
}

/** The variables with which a node runs the probes, except for LD_PRELOAD. With `collects`, its threads collect garbage before each report. */
export function probeEnvironment(node: FaultNode, { collects }: { collects: boolean }): FaultNode["env"] {
  const heapProbe = JSON.stringify(path.join(import.meta.dirname, "heap-probe.cjs"));
  return {
    MEMORY_DIRECTORY: node.directory,
    NODE_OPTIONS: `${collects ? "--expose-gc " : ""}--require ${heapProbe}`,
  };
}

/** The objects and buffers of all threads, in MiB. It includes garbage unless the node `collects`. */
export function heapMibOf(node: FaultNode): number {
  return sum(threadsOf(node).map(({ used, buffers }) => used + buffers)) / MIB;
}

/**
 * The node's resident memory in MiB, and its owners, which add up to it. A block from malloc counts in full even if some
 * of its pages have never been used, so the free lists and the rest can appear smaller than they are.
 */
export function residentMemoryOf(node: FaultNode): {
  anonymousMib: number;
  ownersMib: Record<string, number>;
} {
  const mappings = mappingsOf(Number(readFileSync(node.pidFile, "utf8")));
  const threads = threadsOf(node);
  const malloc = readReport<MallocReport>(node, "malloc.json");
  const anonymous = sum(mappings.map((each) => each.anonymous));
  const arenas = sum(
    mappings.filter((each, i) => isArena(each, mappings[i + 1])).map((each) => each.anonymous),
  );
  const v8 = sum(mappings.filter(isV8Page).map((each) => each.anonymous));
  const buffers = sum(threads.map((each) => each.buffers));
  const owners: [string, number][] = [
    ...threads.map(({ name, resident }): [string, number] => [`V8 heap: ${name}`, resident]),
    ["V8: free pages", v8 - sum(threads.map((each) => each.resident))],
    ["Buffers", buffers],
    ["SQLite", malloc.sqlite],
    ["malloc: other blocks", malloc.inArenas + malloc.mapped - buffers - malloc.sqlite],
    ["malloc: free lists", arenas - malloc.inArenas],
    ["Stacks, static data and the rest", anonymous - arenas - malloc.mapped - v8],
    ["File pages", sum(mappings.map((each) => each.resident)) - anonymous],
  ];
  return {
    anonymousMib: anonymous / MIB,
    ownersMib: Object.fromEntries(owners.map(([name, bytes]) => [name, bytes / MIB])),
  };
}

function threadsOf(node: FaultNode): ThreadReport[] {
  const files = readdirSync(node.directory).filter((name) => /^thread-\d+\.json$/.test(name));
  return files.sort().map((name) => readReport<ThreadReport>(node, name));
}

function readReport<Report>({ directory }: FaultNode, name: string): Report {
  return JSON.parse(readFileSync(path.join(directory, name), "utf8")) as Report;
}

/** An entry of proc_pid_smaps(5). The sizes are in bytes. */
interface Mapping {
  readonly start: number;
  readonly end: number;
  readonly permissions: string;
  readonly name: string;
  readonly resident: number;
  readonly anonymous: number;
}

function mappingsOf(pid: number): Mapping[] {
  const entries = readFileSync(`/proc/${pid}/smaps`, "utf8").split(/\n(?=[0-9a-f]+-)/);
  return entries.map((text) => {
    const [, start, end, permissions, name] = /^(\w+)-(\w+) (\S+) \S+ \S+ \S+ *(.*)/.exec(text)!;
    const bytesOf = (field: string): number =>
      1_024 * Number(new RegExp(`^${field}: +(\\d+)`, "m").exec(text)![1]);
    return {
      start: Number.parseInt(start!, 16),
      end: Number.parseInt(end!, 16),
      permissions: permissions!,
      name: name!,
      resident: bytesOf("Rss"),
      anonymous: bytesOf("Anonymous"),
    };
  });
}

/** The part of an arena's reservation that it has never used is inaccessible, and so is a mapping of its own. */
function isArena({ name, start, permissions }: Mapping, next: Mapping | undefined): boolean {
  if (name === "[heap]") return true;
  return (
    start % ARENA_BYTES === 0 &&
    permissions === "rw-p" &&
    next?.permissions === "---p" &&
    next.end >= start + ARENA_BYTES
  );
}

/**
 * V8 maps its pages at random aligned addresses below 2^46, where the kernel by itself places nothing. Only its compiled
 * code is elsewhere.
 */
function isV8Page({ name, start, permissions }: Mapping): boolean {
  return name === "" && (permissions === "rwxp" || (start < 2 ** 46 && start % V8_PAGE_BYTES === 0));
}

function sum(values: readonly number[]): number {
  return values.reduce((total, each) => total + each, 0);
}
