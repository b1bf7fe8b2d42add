import {
  compareDots,
  covers,
  type Dot,
  emptyVectorClock,
  isRetryDot,
  join,
  sameDot,
  type VectorClock,
} from "./vector-clock.ts";

/**
 * The stored form of a document, and how two copies of it merge
 * (docs/contributing/decisions/0029-documents.md).
 *
 * A document is a JSON value that is split into cells: one for each register, set member and contribution to a
 * counter. Like a sibling, a cell has a dot that the record's vector clock covers, so a copy that covers the
 * dot but lacks the cell has removed it. Removals therefore leave nothing behind.
 */
export interface StoredDocument extends RequestLog {
  /** Sorted by `compareCells`, without duplicates. */
  readonly cells: readonly Cell[];
}

/** The most recent requests, by which retries are recognized (request-log.ts). */
export interface RequestLog {
  /** Sorted by dot. */
  readonly requests: readonly LoggedRequest[];
  /**
   * The updates that `requests` has or has dropped. The record's clock cannot tell: a put or delete adds its
   * context to that clock even on a node that never had those requests, and a merge would then drop them.
   */
  readonly requestClock: VectorClock;
  /** The latest stamp of a request that the log has dropped, or 0. */
  readonly trimmedMs: number;
  /** The same for retries alone. */
  readonly trimmedRetryMs: number;
}

export type Cell = Register | Member | Counter;

interface CellBase {
  readonly path: Path;
  /** The update that created the cell, or the plain value from which it was converted. */
  readonly dot: Dot;
}

/** A last-write-wins register. If it is an integer, the counter cells at the same path add to it. */
export interface Register extends CellBase {
  readonly kind: "register";
  /** JSON text. */
  readonly value: string;
  readonly modifiedMs: number;
}

/** A member of the set at `path`. */
export interface Member extends CellBase {
  readonly kind: "member";
  readonly value: string;
}

/**
 * The sum of one or more increments by the actor of `dot`. Only that actor adds to the cell, and the cell keeps
 * its dot: under a new one, a concurrent remove would leave the entire total in place.
 */
export interface Counter extends CellBase {
  readonly kind: "counter";
  readonly total: bigint;
  /** The number of increments in `total`. */
  readonly count: number;
  /** The dot counter of the latest increment. */
  readonly last: number;
  readonly modifiedMs: number;
  /** The increments in `total` that must not count (`withoutDuplicates`), as amounts by dot counter. */
  readonly canceled: ReadonlyMap<number, bigint>;
  /** The increments in `total`, up to the dot counter `last`, that a put or delete has removed (`unseenCells`). */
  readonly removed?: Pick<Counter, "total" | "count" | "last">;
}

/** One execution of a client's request. */
export interface LoggedRequest {
  readonly dot: Dot;
  /** A 48-bit hash of the request ID and the operations, which all executions of the request share. */
  readonly id: number;
  /** When the first attempt was sent, in cluster time. */
  readonly stampMs: number;
  readonly executedMs: number;
  readonly isRetry: boolean;
  readonly increments: readonly { readonly path: Path; readonly by: bigint }[];
  /** The puts and deletes that its head superseded, whose retries could no longer find them among the siblings. */
  readonly absorbed: readonly AbsorbedWrite[];
}

export interface AbsorbedWrite {
  readonly dot: Dot;
  /** The dot that all retries of the write share. */
  readonly retry: Dot;
  readonly modifiedMs: number;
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

/**
 * What remains of a document after a put or delete with the context `seen`. A counter cell that has grown since
 * keeps the increments that the context does not cover, if the log still has them (`canSplitCounters`).
 */
export function unseenCells({ cells, requests }: StoredDocument, seen: VectorClock): Cell[] {
  return cells.flatMap((cell) => {
    if (!covers(seen, cell.dot)) return cell;
    return (isPartlySeen(cell, seen) && withoutSeenIncrements(cell, seen, requests)) || [];
  });
}

/** Whether `unseenCells` keeps every increment that `seen` does not cover. */
export function canSplitCounters({ cells, requests }: StoredDocument, seen: VectorClock): boolean {
  return cells.every((cell) => !isPartlySeen(cell, seen) || withoutSeenIncrements(cell, seen, requests));
}

export function isPartlySeen(cell: Cell, seen: VectorClock): cell is Counter {
  return cell.kind === "counter" && covers(seen, cell.dot) && !covers(seen, { ...cell.dot, n: cell.last });
}

/** Undefined if the log lacks one of the actor's updates since `seen`. */
function withoutSeenIncrements(
  cell: Counter,
  seen: VectorClock,
  requests: readonly LoggedRequest[],
): Counter | undefined {
  const { actor } = cell.dot;
  // An earlier write has removed all that this one has seen, perhaps as another attempt of it.
  if (cell.removed !== undefined && !covers(seen, { actor, n: cell.removed.last + 1 })) return cell;
  let { total, count, last } = cell;
  for (; last > (cell.removed?.last ?? 0); last--) {
    const dot = { actor, n: last };
    if (covers(seen, dot)) return { ...cell, removed: { total, count, last } };
    const request = requests.find((each) => sameDot(each.dot, dot));
    if (request === undefined) return undefined;
    const increment = request.increments.find(({ path }) => path === cell.path);
    if (increment !== undefined) [total, count] = [total - increment.by, count - 1];
  }
  return cell;
}

/** The parts of a record that determine the merge of its document. */
interface Copy {
  readonly vectorClock: VectorClock;
  readonly siblings: readonly { readonly dot: Dot; readonly head?: VectorClock }[];
  readonly document?: StoredDocument;
}

export const emptyDocument: StoredDocument = {
  cells: [],
  requests: [],
  requestClock: emptyVectorClock,
  trimmedMs: 0,
  trimmedRetryMs: 0,
};

/** A cell or request survives if both copies have it, or if the other copy has not seen it yet. */
export function mergeDocuments(left: Copy, right: Copy): StoredDocument {
  const [ours, theirs] = [left.document ?? emptyDocument, right.document ?? emptyDocument];
  return {
    cells: mergeSorted(ours.cells, theirs.cells, {
      compare: compareCells,
      combine: mergeSameCell,
      survives: (cell, isLeft) => {
        const [own, other] = isLeft ? [left, right] : [right, left];
        return !hasRemoved(other, cell) || replacesEqualCells(cell, own, other);
      },
    }),
    requests: mergeSorted(ours.requests, theirs.requests, {
      compare: (a, b) => compareDots(a.dot, b.dot),
      combine: (request) => request,
      survives: ({ dot }, isLeft) => !covers((isLeft ? theirs : ours).requestClock, dot),
    }),
    requestClock: join(ours.requestClock, theirs.requestClock),
    trimmedMs: Math.max(ours.trimmedMs, theirs.trimmedMs),
    trimmedRetryMs: Math.max(ours.trimmedRetryMs, theirs.trimmedRetryMs),
  };
}

/**
 * Whether a copy that lacks the cell has removed it. It has not if it still has the plain value or the array from
 * which the cell was converted.
 */
function hasRemoved({ vectorClock, siblings, document = emptyDocument }: Copy, cell: Cell): boolean {
  if (!covers(vectorClock, cell.dot)) return false;
  if (siblings.some(({ dot, head }) => head === undefined && sameDot(dot, cell.dot))) return false;
  if (cell.kind !== "member") return true;
  const array: Cell = { ...cell, kind: "register", modifiedMs: 0 };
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

/**
 * Whether a cell of `own` survives although `other` seems to have removed it.
 *
 * A retried put has two dots, and a copy that has converted one attempt discards the other as superseded
 * (superseded.ts). Two copies that converted different attempts would thus remove all of each other's cells.
 * The cell of a retry therefore takes the place of the equal cells that `other` loses, unless one of them can
 * take its place instead.
 */
function replacesEqualCells(cell: Cell, own: Copy, other: Copy): boolean {
  if (!isRetryDot(cell.dot) || cell.kind === "counter") return false;
  const equalCells = ({ document = emptyDocument }: Copy): Cell[] =>
    document.cells.filter(
      (each) => each.kind !== "counter" && compareElements(each, cell) === 0 && each.value === cell.value,
    );
  const [ours, theirs] = [equalCells(own), equalCells(other)];
  const isLost = (each: Cell): boolean =>
    hasRemoved(own, each) && !ours.some(({ dot }) => sameDot(dot, each.dot));
  const takesPrecedence = ({ dot }: Cell): boolean => isRetryDot(dot) && compareDots(dot, cell.dot) > 0;
  return theirs.length > 0 && theirs.every((each) => isLost(each) && !takesPrecedence(each));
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

/**
 * An increment raises `last`, and compaction raises `count`. The times of a converted register differ if two
 * nodes executed the put of its plain value.
 */
function mergeSameCell(left: Cell, right: Cell): Cell {
  if (left.kind === "register" && right.kind === "register")
    return left.modifiedMs >= right.modifiedMs ? left : right;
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

/**
 * The cells that one of these siblings covers as a head. Every update writes a head, which has the document's
 * expiry, so the cells of an expired document never appear in its successor.
 */
export function coveredCells(cells: readonly Cell[], siblings: Copy["siblings"]): Cell[] {
  return cells.filter(({ dot }) => siblings.some(({ head }) => head !== undefined && covers(head, dot)));
}

export function hasLiveCell(head: VectorClock, cells: readonly Cell[]): boolean {
  return cells.some((cell) => isLive(cell) && covers(head, cell.dot));
}

/** The cells under these heads as readers and updates see them, with the effects of concurrent writes resolved. */
export function currentCells(
  { cells, requests }: StoredDocument,
  siblings: Copy["siblings"],
): readonly Cell[] {
  const covered = coveredCells(cells, siblings);
  return withoutDuplicatePuts(withoutDuplicates(joinArraysToSets(covered) ?? covered, requests), requests);
}

/** An array that meets a concurrent set at its path adds its strings to that set. See `arraysToSets`. */
export function joinArraysToSets(cells: readonly Cell[]): readonly Cell[] | undefined {
  const paths = new Set<Path>();
  for (const [i, { kind, path }] of cells.entries())
    if (kind === "register" && cells[i - 1]?.kind === "member" && cells[i - 1]!.path === path)
      paths.add(path);
  return paths.size === 0 ? cells : arraysToSets(cells, (cell) => paths.has(cell.path));
}

/**
 * Replaces the selected registers that are arrays of strings by members, or returns undefined if those are too
 * many. They keep the register's dot, so concurrent conversions give the same cells, and whatever removes the
 * array removes them.
 */
export function arraysToSets(
  cells: readonly Cell[],
  isSelected: (cell: Register) => boolean,
): readonly Cell[] | undefined {
  const result: Cell[] = [];
  let [count, pathLength] = [0, 0];
  for (const cell of cells) {
    const strings = cell.kind === "register" && isSelected(cell) ? stringsOf(cell) : undefined;
    count += strings?.size ?? 0;
    pathLength += (strings?.size ?? 0) * cell.path.length;
    if (count > MAX_CONVERTED_CELLS || pathLength > MAX_CONVERTED_PATH_LENGTH) return undefined;
    if (strings === undefined) result.push(cell);
    else for (const value of strings) result.push({ kind: "member", path: cell.path, dot: cell.dot, value });
  }
  return sortCells(result);
}

/** Twice what an update can grow a document to, which allows for restoring one that a merge has grown. */
export const MAX_CONVERTED_CELLS = 4_000;
const MAX_CONVERTED_PATH_LENGTH = 8 * 1024 * 1024;

/** Undefined unless the register is an array of strings. */
export function stringsOf({ value }: Register): Set<string> | undefined {
  if (value !== "[]" && !value.startsWith('["')) return undefined;
  const array = JSON.parse(value) as unknown[];
  return array.every(isName) ? new Set(array) : undefined;
}

/** Also removes duplicates, which the record's encoding does not allow. */
export function sortCells(cells: Cell[]): Cell[] {
  return cells.sort(compareCells).filter((cell, i) => i === 0 || compareCells(cells[i - 1]!, cell) !== 0);
}

/**
 * Makes a put take effect once if different nodes have converted different attempts of it. The cells of all
 * attempts have the time of the first, and a removal from one applies to the others. An attempt without any cell
 * says nothing, because it may have been discarded as a duplicate.
 */
function withoutDuplicatePuts(cells: readonly Cell[], requests: readonly LoggedRequest[]): readonly Cell[] {
  const writes = requests.flatMap(({ absorbed }) => absorbed);
  let result = cells;
  for (const retry of writes.filter(({ dot }) => isRetryDot(dot))) {
    const others = writes.filter((each) => sameDot(each.retry, retry.dot) && !sameDot(each.dot, retry.dot));
    const [first] = others.sort((a, b) => a.modifiedMs - b.modifiedMs);
    if (first === undefined) continue;
    result = result.map((cell) =>
      cell.kind === "register" && sameDot(cell.dot, retry.dot) && cell.modifiedMs > first.modifiedMs
        ? { ...cell, modifiedMs: first.modifiedMs }
        : cell,
    );
    const dots = [first.dot, retry.dot];
    if (dots.every((dot) => result.some((cell) => sameDot(cell.dot, dot))))
      result = withoutRemovedCopies(result, dots);
  }
  return result;
}

/**
 * Makes a request that several nodes have executed take effect once. If one execution's cell is gone, a client
 * has removed it, and the other executions are removed too. Otherwise only the increment with the smallest dot
 * counts. Equal registers and members need no such choice.
 */
function withoutDuplicates(cells: readonly Cell[], requests: readonly LoggedRequest[]): readonly Cell[] {
  if (new Set(requests.map(({ id }) => id)).size === requests.length) return cells;
  const byId = new Map<number, LoggedRequest[]>();
  for (const request of requests) byId.set(request.id, [...(byId.get(request.id) ?? []), request]);
  let result = cells;
  for (const executions of byId.values()) {
    if (executions.length < 2) continue;
    const dots = executions.map(({ dot }) => dot);
    result = withoutRemovedCopies(result, dots);
    for (const increment of executions[0]!.increments) result = cancelCopies(result, dots, increment);
  }
  return result;
}

/** Drops the registers and members that only some of the executions `dots` still have. */
function withoutRemovedCopies(cells: readonly Cell[], dots: readonly Dot[]): readonly Cell[] {
  const written = cells.filter(({ kind, dot }) => kind !== "counter" && dots.some((d) => sameDot(d, dot)));
  const removed = new Set<Cell>();
  for (let start = 0, end = 0; start < written.length; start = end) {
    while (end < written.length && compareElements(written[start]!, written[end]!) === 0) end++;
    if (end - start < dots.length) for (const cell of written.slice(start, end)) removed.add(cell);
  }
  return removed.size === 0 ? cells : cells.filter((cell) => !removed.has(cell));
}

function cancelCopies(
  cells: readonly Cell[],
  dots: readonly Dot[],
  { path, by }: LoggedRequest["increments"][number],
): readonly Cell[] {
  const holds = (cell: Cell, { actor, n }: Dot): boolean =>
    cell.kind === "counter" &&
    cell.path === path &&
    cell.dot.actor === actor &&
    cell.dot.n <= n &&
    n <= cell.last &&
    n > (cell.removed?.last ?? 0);
  const isRemoved = dots.some((dot) => !cells.some((cell) => holds(cell, dot)));
  const losers = isRemoved ? dots : dots.slice(1);
  return cells.map((cell) => {
    if (cell.kind !== "counter") return cell;
    const amounts = losers.filter((dot) => holds(cell, dot)).map(({ n }) => [n, by] as const);
    return amounts.length === 0 ? cell : { ...cell, canceled: new Map([...cell.canceled, ...amounts]) };
  });
}
