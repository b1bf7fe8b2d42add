import { parseString, splitArray } from "../codec/json-text.ts";
import { compareDots, covers, type Dot, type VectorClock } from "./vector-clock.ts";

/**
 * The stored form of a document, and how two copies of it merge
 * (docs/contributing/decisions/0029-documents.md).
 *
 * A document is a JSON value that is split into cells: one for each register, set member and contribution to a
 * counter. Like a sibling, a cell has a dot that the record's vector clock covers, so a copy that covers the
 * dot but lacks the cell has removed it. Only a removed counter leaves something behind (`Counter.removed`).
 */
export interface StoredDocument extends RequestLog {
  /** Sorted by `compareCells`, without duplicates. */
  readonly cells: readonly Cell[];
}

/**
 * The part of a sibling that describes a document. Every write replaces the heads that it has read by one new head,
 * which never changes. The sibling's lifetime is that of the document. In a tombstone, only `ended` is meaningful.
 */
export interface Head {
  /** Covers the cells that the write has left. */
  readonly cells: VectorClock;
  /** When this history began: at a put, or at an update that found nothing. Other updates copy it. */
  readonly origin: Instant;
  /** A put or delete has ended the histories that began before this. */
  readonly ended: Instant;
}

/** The cluster times of a head's `origin` and `ended`. They alone decide which puts and deletes end its history. */
export interface HeadTimes {
  readonly originMs: number;
  readonly endedMs: number;
}

/** A cluster time, with 32 bits of the request's hash to order puts and deletes within one millisecond. */
export interface Instant {
  readonly ms: number;
  readonly tieBreak: number;
}

export const NEVER: Instant = { ms: 0, tieBreak: 0 };

export function compareInstants(left: Instant, right: Instant): number {
  return left.ms - right.ms || left.tieBreak - right.tieBreak;
}

export function laterInstant(left: Instant, right: Instant): Instant {
  return compareInstants(left, right) >= 0 ? left : right;
}

/** The most recent requests, by which retries are recognized (request-log.ts). */
export interface RequestLog {
  /** Sorted by dot. */
  readonly requests: readonly LoggedRequest[];
  /** The latest stamp of a request that the log has dropped, or 0. */
  readonly trimmedMs: number;
  /** The same for retries alone. */
  readonly trimmedRetryMs: number;
}

export type Cell = Register | SetMember | Counter;

interface CellBase {
  readonly path: Path;
  /** The write that created the cell. */
  readonly dot: Dot;
}

/** What a register and a member have in common. */
export interface Element extends CellBase {
  readonly value: string;
  /** The timestamp of the write, which is never before that of a cell that it replaced. */
  readonly modifiedMs: number;
  /** The latest `modifiedMs` among the cells that its operation replaced, or 0. */
  readonly replacedMs: number;
}

/** A last-write-wins register of JSON text. If it is an integer, the counter cells at the same path add to it. */
export interface Register extends Element {
  readonly kind: "register";
}

/** A member of the set at `path`. */
export interface SetMember extends Element {
  readonly kind: "member";
}

/**
 * The sum of one or more increments by the actor of `dot`. Only that actor adds to the cell, and the cell keeps its
 * dot. Otherwise: the total is 5, and B unsets it while A adds 1. B has not seen A's new dot, so the merge keeps 6
 * instead of 1.
 *
 * The cell has the times of the head under which it began, and is continued only under the same times (`increment` in
 * document-update.ts).
 */
export interface Counter extends CellBase, HeadTimes {
  readonly kind: "counter";
  readonly total: bigint;
  /** The number of increments in `total`. */
  readonly count: number;
  /** The dot counter of the latest increment. */
  readonly last: number;
  /** The cluster time of the latest increment. */
  readonly modifiedMs: number;
  /** The increments in `total` that must not count (`withoutDuplicates`), as amounts by dot counter. */
  readonly canceled: ReadonlyMap<number, bigint>;
  /**
   * The increments in `total`, up to the dot counter `last`, that an update has removed. If that is all of them, the
   * cell shows nothing, but stays in case its actor has concurrently added more.
   */
  readonly removed?: Pick<Counter, "total" | "count" | "last">;
}

/** One execution of a client's request, with the times of the head that it has written. */
export interface LoggedRequest extends HeadTimes {
  readonly dot: Dot;
  /** See `hashRequest` in request-log.ts. */
  readonly requestHash: string;
  /** When the first attempt was sent, in cluster time. */
  readonly stampMs: number;
  /** The timestamp of its registers and members. */
  readonly executedMs: number;
  readonly isRetry: boolean;
  /** When the document that it left was to expire, or Infinity. */
  readonly expiresAtMs: number;
  readonly increments: readonly Increment[];
}

export interface Increment {
  readonly path: Path;
  readonly by: bigint;
}

/**
 * The names that lead from the root to a cell. Each is followed by NUL, so that a path sorts directly before
 * its descendants and is a prefix of exactly those. The root is the empty string.
 */
export type Path = string;

export function toPath(names: readonly string[]): Path {
  let path = "";
  for (const name of names) path += `${name.replaceAll("\x01", "\x01\x02").replaceAll("\0", "\x01\x01")}\0`;
  return path;
}

/** The last name of `child`, which must be one name longer than `parent`. */
export function childName(parent: Path, child: Path): string {
  const escaped = child.slice(parent.length, -1);
  if (!escaped.includes("\x01")) return escaped;
  // oxlint-disable-next-line no-control-regex
  return escaped.replace(/\x01[\x01\x02]/g, (pair) => (pair === "\x01\x01" ? "\0" : "\x01"));
}

export function compareCells(left: Cell, right: Cell): number {
  return compareElements(left, right) || compareDots(left.dot, right.dot);
}

function compareElements(left: Cell, right: Cell): number {
  if (left.path !== right.path) return left.path < right.path ? -1 : 1;
  if (left.kind !== right.kind) return left.kind < right.kind ? -1 : 1;
  if (left.kind !== "member" || right.kind !== "member" || left.value === right.value) return 0;
  return left.value < right.value ? -1 : 1;
}

/** Whether the value can be a field name or set member. They are stored as UTF-8, which has no surrogates. */
export function isName(value: unknown): value is string {
  return typeof value === "string" && !/\p{Surrogate}/u.test(value);
}

/** False for a counter cell whose increments have all been canceled or removed. */
export function isLive(cell: Cell): boolean {
  return cell.kind !== "counter" || effectOf(cell).count > 0;
}

/** The sum and the number of the increments that count. */
export function effectOf(cell: Counter): Pick<Counter, "total" | "count"> {
  const { canceled, removed } = cell;
  if (removed === undefined && canceled.size === 0) return cell;
  let [total, count] = [cell.total - (removed?.total ?? 0n), cell.count - (removed?.count ?? 0)];
  for (const [n, by] of canceled) if (n > (removed?.last ?? 0)) [total, count] = [total - by, count - 1];
  return { total, count };
}

/** The parts of a record that determine the merge of its document. */
interface Copy {
  readonly vectorClock: VectorClock;
  readonly document?: StoredDocument;
}

export const emptyDocument: StoredDocument = { cells: [], requests: [], trimmedMs: 0, trimmedRetryMs: 0 };

/** A cell or request survives if both copies have it, or if the other copy has not seen it yet. */
export function mergeDocuments(left: Copy, right: Copy): StoredDocument {
  const [ours, theirs] = [left.document ?? emptyDocument, right.document ?? emptyDocument];
  return {
    cells: mergeSorted(ours.cells, theirs.cells, {
      compare: compareCells,
      combine: mergeSameCell,
      survives: (cell, isLeft) => !hasRemoved(isLeft ? right : left, cell),
    }),
    requests: mergeSorted(ours.requests, theirs.requests, {
      compare: (a, b) => compareDots(a.dot, b.dot),
      combine: (request) => request,
      survives: ({ dot }, isLeft) => !covers((isLeft ? right : left).vectorClock, dot),
    }),
    trimmedMs: Math.max(ours.trimmedMs, theirs.trimmedMs),
    trimmedRetryMs: Math.max(ours.trimmedRetryMs, theirs.trimmedRetryMs),
  };
}

/**
 * Whether a copy that lacks the cell has removed it. A member is not removed if the copy still has the array from
 * which it was converted (`arraysToSets`).
 */
function hasRemoved({ vectorClock, document = emptyDocument }: Copy, cell: Cell): boolean {
  if (!covers(vectorClock, cell.dot)) return false;
  if (cell.kind !== "member") return true;
  const array: Cell = { ...cell, kind: "register" };
  const found = document.cells[findFirst(document.cells, (each) => compareCells(each, array) >= 0)];
  return found === undefined || compareCells(found, array) !== 0;
}

/** A binary search for the first index at which `isReached` holds, as it must from there on. */
export function findFirst(cells: readonly Cell[], isReached: (cell: Cell) => boolean): number {
  let [low, high] = [0, cells.length];
  while (low < high) {
    const middle = (low + high) >>> 1;
    if (isReached(cells[middle]!)) high = middle;
    else low = middle + 1;
  }
  return low;
}

function mergeSorted<T>(
  left: readonly T[],
  right: readonly T[],
  rules: {
    compare: (left: T, right: T) => number;
    combine: (left: T, right: T) => T;
    /** Decides about an element that only one side has. */
    survives: (element: T, isLeft: boolean) => boolean;
  },
): T[] {
  const merged: T[] = [];
  for (let l = 0, r = 0; l < left.length || r < right.length;) {
    const order = l === left.length ? 1 : r === right.length ? -1 : rules.compare(left[l]!, right[r]!);
    if (order === 0) merged.push(rules.combine(left[l++]!, right[r++]!));
    else {
      const element = order < 0 ? left[l++]! : right[r++]!;
      if (rules.survives(element, order < 0)) merged.push(element);
    }
  }
  return merged;
}

/** Only counter cells change: an increment raises `last`, and compaction raises `count`. */
function mergeSameCell(left: Cell, right: Cell): Cell {
  if (left.kind !== "counter" || right.kind !== "counter") return left;
  const later = (left.last - right.last || left.count - right.count) >= 0 ? left : right;
  const [ours, theirs] = [left.removed, right.removed];
  const removed =
    ours && theirs
      ? (ours.last - theirs.last || ours.count - theirs.count) >= 0
        ? ours
        : theirs
      : (ours ?? theirs);
  if (removed === undefined && left.canceled.size === 0 && right.canceled.size === 0) return later;
  return { ...later, canceled: new Map([...left.canceled, ...right.canceled]), ...(removed && { removed }) };
}

/** The cells under these heads as readers and updates see them, with the effects of concurrent writes resolved. */
export function currentCells(
  { cells, requests }: StoredDocument,
  heads: readonly Head[],
  deletedMs: number,
): readonly Cell[] {
  const covered = cells.filter(({ dot }) => heads.some((head) => covers(head.cells, dot)));
  const retried = findRetried(requests, heads, covered, deletedMs);
  const joined = joinArraysToSets(covered) ?? covered;
  return retried.length === 0
    ? joined
    : cancelDuplicateIncrements(withoutDuplicates(joined, retried), retried);
}

/** An array that meets a concurrent set at its path adds its strings to that set. See `arraysToSets`. */
function joinArraysToSets(cells: readonly Cell[]): readonly Cell[] | undefined {
  const paths = new Set<Path>();
  for (const [i, { kind, path }] of cells.entries())
    if (kind === "register" && cells[i - 1]?.kind === "member" && cells[i - 1]!.path === path)
      paths.add(path);
  return paths.size === 0
    ? cells
    : arraysToSets(cells, (cell) => paths.has(cell.path), MAX_JOINED_PATH_LENGTH);
}

/** Not a setting, because all nodes must read a record alike. */
const MAX_JOINED_PATH_LENGTH = 1024 * 1024;

/**
 * Replaces the selected registers that are arrays of strings by members, or returns undefined if those are too
 * many. They keep the register's dot, so concurrent conversions give the same cells, and whatever removes the
 * array removes them.
 *
 * @param maxPathLength limits the total length of the members' paths, of which each has its own copy
 */
export function arraysToSets(
  cells: readonly Cell[],
  isSelected: (cell: Register) => boolean,
  maxPathLength: number,
): readonly Cell[] | undefined {
  const result: Cell[] = [];
  let [count, pathLength] = [0, 0];
  for (const cell of cells) {
    const strings = cell.kind === "register" && isSelected(cell) ? stringsOf(cell) : undefined;
    count += strings?.size ?? 0;
    pathLength += (strings?.size ?? 0) * cell.path.length;
    if (count > MAX_CONVERTED_CELLS || pathLength > maxPathLength) return undefined;
    if (strings === undefined || cell.kind !== "register") result.push(cell);
    else for (const value of strings) result.push({ ...cell, kind: "member", value });
  }
  return sortCells(result);
}

/** Twice what an update can grow a document to, which allows for putting back one that a merge has grown. */
export const MAX_CONVERTED_CELLS = 4_000;

/** Undefined unless the register is an array of at most MAX_CONVERTED_CELLS strings. */
export function stringsOf(register: Register): ReadonlySet<string> | undefined {
  const { value } = register;
  if (value !== "[]" && !value.startsWith('["')) return undefined;
  if (!parsedArrays.has(register)) {
    const items = splitArray(value, MAX_CONVERTED_CELLS);
    const array = items?.map((item) => (item.startsWith('"') ? parseString(item) : undefined));
    parsedArrays.set(register, array?.every(isName) === true ? new Set(array) : undefined);
  }
  return parsedArrays.get(register);
}

/** All operations of an update can address the same array. */
const parsedArrays = new WeakMap<Register, ReadonlySet<string> | undefined>();

/** Also removes duplicates, which the record's encoding does not allow. */
function sortCells(cells: Cell[]): Cell[] {
  return cells.sort(compareCells).filter((cell, i) => i === 0 || compareCells(cells[i - 1]!, cell) !== 0);
}

/**
 * Returns the executions of each request that was executed more than once. An execution is omitted if its history had
 * ended before that of another execution began:
 *
 * - A put or delete has ended it, and the other execution has read that put or delete. See `DocumentView` for `deletedMs`.
 * - It has expired, and no head has kept it alive.
 *
 * Otherwise the missing cells of the omitted execution would look removed by a later write, and those of the other
 * execution would be dropped as duplicates.
 */
function findRetried(
  requests: readonly LoggedRequest[],
  heads: readonly Head[],
  cells: readonly Cell[],
  deletedMs: number,
): LoggedRequest[][] {
  const byHash = new Map<string, LoggedRequest[]>();
  for (const each of requests) byHash.set(each.requestHash, [...(byHash.get(each.requestHash) ?? []), each]);
  if (byHash.size === requests.length) return [];
  const firstOriginMs = Math.min(...heads.map(({ origin }) => origin.ms));
  const isEnded = ({ dot, originMs, endedMs, expiresAtMs }: LoggedRequest, other: LoggedRequest): boolean => {
    if (originMs < other.endedMs) return true;
    const wasDeleted = originMs < deletedMs && endedMs < other.endedMs;
    const hadExpired = expiresAtMs <= other.originMs && expiresAtMs <= firstOriginMs;
    return (
      (wasDeleted || hadExpired) && !cells.some((cell) => cell.dot.actor === dot.actor && cell.dot.n <= dot.n)
    );
  };
  return [...byHash.values()]
    .map((all) => all.filter((each) => !all.some((other) => isEnded(each, other))))
    .filter((executions) => executions.length > 1);
}

/**
 * Drops a register or member if the copy that another execution wrote is gone, and that execution is later than
 * everything that this copy has replaced. With `#1` and `#2` as attempts on two sides of a network partition:
 *
 * - A client removes the member that add#1 wrote. The copy of add#2 has replaced nothing, so it is dropped too.
 * - One side runs set a#1 and set b#1, and then the other set b#2 and set a#2. Each request has overwritten the other.
 *   a#2 stays, because it has replaced b#2, which is later than a#1.
 *
 * `replacedMs` grows along every chain of overwrites and drops, so the last copy stays, whatever the clocks say.
 */
function withoutDuplicates(cells: readonly Cell[], retried: readonly LoggedRequest[][]): readonly Cell[] {
  const nameOf = ({ dot }: { readonly dot: Dot }): string => `${dot.actor}.${dot.n}`;
  const executionsOf = new Map(retried.flatMap((all) => all.map((each) => [nameOf(each), all] as const)));
  const kept: Cell[] = [];
  for (let start = 0, end = 0; start < cells.length; start = end) {
    while (end < cells.length && compareElements(cells[start]!, cells[end]!) === 0) end++;
    const copies = cells.slice(start, end);
    const present = new Set(copies.map(nameOf));
    const isDuplicate = (cell: Element): boolean =>
      (executionsOf.get(nameOf(cell)) ?? []).some(
        (other) => other.executedMs > cell.replacedMs && !present.has(nameOf(other)),
      );
    for (const cell of copies) if (cell.kind === "counter" || !isDuplicate(cell)) kept.push(cell);
  }
  return kept;
}

/**
 * Of the executions of an increment, only the one with the smallest dot counts. If any has been removed, none counts.
 */
function cancelDuplicateIncrements(cells: readonly Cell[], retried: readonly LoggedRequest[][]): Cell[] {
  const result = [...cells];
  const indexOfHolder = (path: Path, { actor, n }: Dot): number => {
    for (let i = findFirst(cells, (cell) => cell.path >= path); cells[i]?.path === path; i++) {
      const cell = cells[i]!;
      if (cell.kind !== "counter" || cell.dot.actor !== actor) continue;
      if (cell.dot.n <= n && n <= cell.last && n > (cell.removed?.last ?? 0)) return i;
    }
    return -1;
  };
  for (const executions of retried) {
    // An execution of `take` that found nothing has no increment.
    const copies = executions.flatMap(({ dot, increments }) =>
      increments.map(({ path, by }) => ({ path, by, n: dot.n, index: indexOfHolder(path, dot) })),
    );
    const removed = new Set(copies.flatMap(({ path, index }) => (index < 0 ? path : [])));
    const counted = new Set<Path>();
    for (const { path, by, n, index } of copies) {
      if (!removed.has(path) && !counted.has(path)) counted.add(path);
      else if (index >= 0) {
        const cell = result[index] as Counter;
        result[index] = { ...cell, canceled: new Map(cell.canceled).set(n, by) };
      }
    }
  }
  return result;
}
