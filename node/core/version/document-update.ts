import { encodeUtf8 } from "../codec/bytes.ts";
import { checked, type Codec, list, literal, oneOf, optional, struct, text } from "../codec/codec.ts";
import { parseExactJson } from "../codec/json.ts";
import { coreError, type CoreError, isError } from "../errors.ts";
import type { NodeSettings } from "../settings.ts";
import {
  arraysToSets,
  canSplitCounters,
  type Cell,
  compareCells,
  type Counter,
  effectOf,
  emptyDocument,
  findFirst,
  isLive,
  isPartlySeen,
  type LoggedRequest,
  type Path,
  type StoredDocument,
  stringsOf,
  toPath,
} from "./cells.ts";
import { bigintCodec, MAX_RECORD_BYTES } from "./codec.ts";
import {
  counterValue,
  type DocumentView,
  MAX_DOCUMENT_ELEMENTS,
  MAX_PATH_NAMES,
  MAX_STORED_LENGTH,
  newestRegister,
  readDocument,
  storedLength,
  toCells,
  typeOfCells,
} from "./document.ts";
import {
  type ConflictPolicy,
  type Expiry,
  type KeyRecord,
  lifeOf,
  NO_EXPIRY,
  put,
  type Put,
  recordVisibleUntil,
  retryDot,
  type Sibling,
  withDocument,
} from "./record.ts";
import { appendToLog, hasDroppedUnseen, toAbsorbed } from "./request-log.ts";
import {
  covers,
  type Dot,
  emptyVectorClock,
  includes,
  join,
  onlyActors,
  sameDot,
  type VectorClock,
  withDot,
} from "./vector-clock.ts";

/**
 * The operations on a document, as pure functions: from cells to cells, and from those to the record that
 * stores them. coordinator/update.ts performs the reads and writes around them.
 */

/** A path has at most MAX_PATH_NAMES names. Names and members must pass `isName`. */
export type DocumentOperation =
  /** Replaces everything at the path. `value` is valid JSON text. */
  | { readonly op: "set"; readonly path: readonly string[]; readonly value: string }
  /** Adds to an integer, to a string of decimal digits, or to 0 if nothing is there. */
  | { readonly op: "increment"; readonly path: readonly string[]; readonly by: bigint }
  | { readonly op: "add"; readonly path: readonly string[]; readonly members: readonly string[] }
  /** Removes these members, or everything at the path. */
  | {
      readonly op: "remove";
      readonly path: readonly string[];
      readonly members: readonly string[] | undefined;
    };

export type DocumentSettings = Pick<
  NodeSettings,
  "maxDocumentBytes" | "maxLoggedRequests" | "documentIdleMs" | "busyCounterIncrements"
>;

export interface Execution {
  /**
   * Must be new, and may continue an actor only if the cells were read from a record that covers that actor's
   * latest dot (`DotAllocator`). Otherwise a counter cell could be continued from an outdated total.
   */
  readonly dot: Dot;
  readonly nowMs: number;
  readonly settings: DocumentSettings;
}

export type DocumentError = CoreError<"wrong_type" | "out_of_range" | "record_too_large">;

export interface AppliedOperations {
  readonly kind: "applied";
  readonly cells: readonly Cell[];
  /** For each operation: a counter's new value, or the number of elements that were created or removed. */
  readonly results: readonly bigint[];
}

/** Applies all operations in order, or none. A document that is over the limits can still shrink. */
export function applyDocumentOperations(
  found: readonly Cell[],
  operations: readonly DocumentOperation[],
  execution: Execution,
): AppliedOperations | DocumentError {
  const { maxDocumentBytes } = execution.settings;
  // The limits apply from here, so that a restored set that a merge had grown beyond them can shrink.
  const before = convertAddressedArrays(found, operations);
  if (before === undefined) return tooLarge(maxDocumentBytes);
  const cells = [...before];
  const results: bigint[] = [];
  const maxLength = Math.max(MAX_STORED_LENGTH, storedLength(found));
  for (const operation of operations) {
    const result = applyOperation(cells, operation, execution);
    if (isError(result)) return result;
    // Checking the exact limits takes time in proportion to this length.
    if (storedLength(cells) > maxLength) return tooLarge(maxDocumentBytes);
    results.push(BigInt(result));
  }
  return exceedsLimits(before, cells, maxDocumentBytes)
    ? tooLarge(maxDocumentBytes)
    : { kind: "applied", cells, results };
}

/** An array of strings becomes a set when an operation adds a member, or removes one that it has. */
function convertAddressedArrays(
  cells: readonly Cell[],
  operations: readonly DocumentOperation[],
): readonly Cell[] | undefined {
  const arrays = new Set<Cell>();
  const paths = new Set<Path>();
  for (const operation of operations) {
    if (!("members" in operation) || operation.members === undefined) continue;
    const path = toPath(operation.path);
    const old = cellsAt(cells, path);
    const array = typeOfCells(old, path) === "register" ? newestRegister(old) : undefined;
    const strings = array && stringsOf(array);
    if (!strings || !operation.members.some((each) => operation.op === "add" || strings.has(each))) continue;
    arrays.add(array);
    paths.add(path);
  }
  if (arrays.size === 0) return cells;
  const withoutHidden = cells.filter((cell) => !paths.has(cell.path) || arrays.has(cell));
  return arraysToSets(withoutHidden, (cell) => arrays.has(cell));
}

/** Changes the sorted `cells` in place. */
function applyOperation(
  cells: Cell[],
  operation: DocumentOperation,
  execution: Execution,
): bigint | number | DocumentError {
  const { op, path: names } = operation;
  const members = "members" in operation ? operation.members : undefined;
  if (members?.length === 0) return 0;
  for (let depth = 0; depth < names.length; depth++) {
    const error = checkParent(cells, names.slice(0, depth), op);
    if (error !== undefined) return error;
  }
  const path = toPath(names);
  const start = firstAt(cells, path);
  const old = cellsAt(cells, path);
  const replacesAnyType = op === "set" || (op === "remove" && members === undefined);
  const type = typeOfCells(old, path);
  const array = type === "register" && members !== undefined ? newestRegister(old) : undefined;
  if (op === "remove" && array !== undefined && stringsOf(array) !== undefined) {
    // It would have been converted if it had one of the members, but an array that it hides may have one.
    cells.splice(start, old.length, array);
    return 0;
  }
  const expected = op === "increment" ? "register" : "set";
  if (!replacesAnyType && type !== undefined && type !== expected) return wrongType(op, names, type);
  const change = changeAt(old, path, operation, { ...execution, isCrowded: cells.length > MAX_FRESH_CELLS });
  if (isError(change)) return change;
  const after = cells.splice(start).slice(old.length);
  for (const part of [change.cells, after]) for (const cell of part) cells.push(cell);
  return change.result;
}

/**
 * A parent must be a map, an empty object or missing. What a map hides is dropped, so that it cannot reappear
 * later.
 */
function checkParent(cells: Cell[], names: readonly string[], op: string): DocumentError | undefined {
  const path = toPath(names);
  const start = firstAt(cells, path);
  if (cells[start]?.path !== path) return undefined;
  const descendants = cellsAt(cells, path);
  const type = typeOfCells(descendants, path);
  const isEmptyObject = type === "register" && newestRegister(descendants)?.value === "{}";
  if (isEmptyObject && op === "remove") return undefined;
  if (type !== undefined && type !== "map" && !isEmptyObject)
    return wrongType(`${op} a field of`, names, type);
  cells.splice(start, descendants.filter((cell) => cell.path === path).length);
  return undefined;
}

/** The cells at and below a path. */
function cellsAt(cells: readonly Cell[], path: Path): Cell[] {
  return cells.slice(firstAt(cells, path), endOfDescendants(cells, path));
}

/** The index of the first cell whose path is not before `path`. */
function firstAt(cells: readonly Cell[], path: Path): number {
  return findFirst(cells, (cell) => cell.path >= path);
}

function endOfDescendants(cells: readonly Cell[], path: Path): number {
  return path === "" ? cells.length : firstAt(cells, `${path.slice(0, -1)}\x01`);
}

/** The sorted cells that replace those at and below a path. */
interface Change {
  readonly cells: readonly Cell[];
  readonly result: bigint | number;
}

/** A write creates new cells even if the value is unchanged, so that it survives a concurrent remove. */
function changeAt(
  old: readonly Cell[],
  path: Path,
  operation: DocumentOperation,
  execution: Execution & { readonly isCrowded: boolean },
): Change | DocumentError {
  const { dot, nowMs, settings } = execution;
  if (operation.op === "increment") return increment(old, path, operation, execution);
  if (operation.op === "set") {
    const cells = toCells(parseExactJson(operation.value), operation.path, { dot, modifiedMs: nowMs });
    return cells === undefined
      ? tooLarge(settings.maxDocumentBytes)
      : { cells, result: Number(!old.some(isLive)) };
  }
  if (operation.members === undefined) return { cells: [], result: Number(old.some(isLive)) };
  const named = new Set(operation.members);
  const members = old.filter((cell) => cell.kind === "member");
  const kept = members.filter(({ value }) => !named.has(value));
  const found = new Set(members.flatMap(({ value }) => (named.has(value) ? value : []))).size;
  if (operation.op === "remove") return { cells: kept, result: found };
  const added = [...named].map((value): Cell => ({ kind: "member", path, dot, value }));
  return { cells: [...kept, ...added].sort(compareCells), result: named.size - found };
}

/** In a document with more cells than this, all counters are busy. */
const MAX_FRESH_CELLS = 1_000;

/**
 * The first increments of a counter each get their own cell, so that a concurrent remove deletes exactly those
 * that it has seen. Once the counter is busy, an actor continues its newest cell instead, which bounds the size.
 * A cell that compaction may soon claim is never continued.
 */
function increment(
  old: readonly Cell[],
  path: Path,
  { path: names, by }: Extract<DocumentOperation, { op: "increment" }>,
  { dot, nowMs, settings, isCrowded }: Execution & { readonly isCrowded: boolean },
): Change | DocumentError {
  const before = counterValue(old);
  if (before === undefined) return wrongType("increment", names, "register");
  const result = before + by;
  if (BigInt.asIntN(64, result) !== result && result * by > 0n)
    return coreError("out_of_range", `cannot increment ${formatPath(names)}: ${result} exceeds 64 bits`);
  const counters = old.filter((cell) => cell.kind === "counter");
  const increments = counters.reduce((sum, { count, removed }) => sum + count - (removed?.count ?? 0), 0);
  const isBusy = isCrowded || increments >= settings.busyCounterIncrements;
  const own = counters.findLast((cell) => cell.dot.actor === dot.actor);
  const isContinued =
    own !== undefined &&
    (own.last === dot.n || (isBusy && own.modifiedMs > nowMs - settings.documentIdleMs / 2));
  const base = isContinued
    ? own
    : ({ kind: "counter", path, dot, total: 0n, count: 0, canceled: NONE } as const);
  const cell = { ...base, total: base.total + by, count: base.count + 1, last: dot.n, modifiedMs: nowMs };
  return { cells: [...old.filter((each) => each !== base), cell].sort(compareCells), result };
}

const NONE: Counter["canceled"] = new Map();

function exceedsLimits(before: readonly Cell[], after: readonly Cell[], maxBytes: number): boolean {
  const length = after.reduce((sum, cell) => sum + cell.path.length + textOf(cell).length, 0);
  if (after.length <= MAX_DOCUMENT_ELEMENTS && length * MAX_BYTES_PER_CHARACTER <= maxBytes) return false;
  const [old, size] = [measure(before), measure(after)];
  return (
    size.elements > Math.max(MAX_DOCUMENT_ELEMENTS, old.elements) ||
    size.bytes > Math.max(maxBytes, old.bytes)
  );
}

/** A control character in JSON text, such as \u0001. */
const MAX_BYTES_PER_CHARACTER = 6;

/** Counts each field and member once, with at least the bytes that it takes in the JSON text. */
function measure(cells: readonly Cell[]): { elements: number; bytes: number } {
  const size = { elements: 0, bytes: 0 };
  const live = cells.filter(isLive);
  for (const [i, cell] of live.entries()) {
    const previous = live[i - 1];
    const isNew = previous?.path !== cell.path || (cell.kind === "member" && textOf(previous) !== cell.value);
    if (isNew) size.elements += 1;
    else if (cell.kind !== "register") continue;
    const value = cell.kind === "member" ? JSON.stringify(cell.value) : textOf(cell);
    size.bytes += encodeUtf8(JSON.stringify(cell.path) + value).length;
  }
  return size;
}

/** A counter takes the space of the longest 64-bit integer, so that later increments always fit. */
function textOf(cell: Cell): string {
  return cell.kind === "counter" ? "-9223372036854775808" : cell.value;
}

function tooLarge(maxBytes: number): DocumentError {
  return coreError(
    "record_too_large",
    `the document would exceed ${MAX_DOCUMENT_ELEMENTS} fields and members, or ${maxBytes} bytes of paths and ` +
      "values: remove something, or spread it over several keys",
  );
}

function wrongType(
  action: string,
  names: readonly string[],
  type: "map" | "set" | "register",
): DocumentError {
  const verb = action === "add" ? "add members to" : action === "remove" ? "remove members from" : action;
  const found = { map: "an object", set: "a set", register: "a value of another type" }[type];
  return coreError(
    "wrong_type",
    `cannot ${verb} ${formatPath(names)}, which is ${found}: set or remove it first`,
  );
}

function formatPath(names: readonly string[]): string {
  return names.length === 0 ? "the document" : JSON.stringify(names).slice(0, 200);
}

/**
 * Adds the idle cells of each counter into the one that has been idle longest, because every restart of a
 * coordinator leaves a cell behind. Returns `cells` itself if there is nothing to compact.
 *
 * This is safe only if every replica has seen these cells and all removals of them (`readForUpdate`). The
 * remaining cell keeps its dot, so two nodes that compact concurrently do not count anything twice.
 */
export function compactCounters(
  cells: readonly Cell[],
  nowMs: number,
  { documentIdleMs }: DocumentSettings,
): readonly Cell[] {
  const idle = new Map<Path, Counter[]>();
  for (const cell of cells) {
    if (cell.kind === "counter" && cell.modifiedMs < nowMs - documentIdleMs)
      idle.set(cell.path, [...(idle.get(cell.path) ?? []), cell]);
  }
  const replacements = new Map<Cell, Cell[]>();
  for (const counters of idle.values()) {
    const [target, ...rest] = counters.sort((a, b) => a.modifiedMs - b.modifiedMs) as [Counter, ...Counter[]];
    if (rest.length === 0) continue;
    const total = rest.reduce((sum, cell) => sum + effectOf(cell).total, target.total);
    const count = rest.reduce((sum, cell) => sum + effectOf(cell).count, target.count);
    replacements.set(target, [{ ...target, total, count }]);
    for (const cell of rest) replacements.set(cell, []);
  }
  return replacements.size === 0 ? cells : cells.flatMap((cell) => replacements.get(cell) ?? cell);
}

/**
 * Whether a put or delete with the context `seen` can leave every increment that its read did not show. That
 * takes the log entries of those that share a cell with older ones, and compaction may have moved any increment
 * that the log has dropped into an idle cell.
 */
export function canReplaceExactly(
  document: StoredDocument,
  seen: VectorClock,
  nowMs: number,
  { documentIdleMs }: DocumentSettings,
): boolean {
  const mayBeCompacted = (cell: Cell): boolean =>
    cell.kind === "counter" && cell.count > 1 && cell.modifiedMs < nowMs - documentIdleMs;
  return (
    canSplitCounters(document, seen) &&
    !(
      document.cells.some((cell) => mayBeCompacted(cell) && covers(seen, cell.dot)) &&
      hasDroppedUnseen(document, seen)
    )
  );
}

/**
 * Whether a put or delete with a context would discard updates in another way than by replacing what its read showed:
 *
 * - its value hides a cell that it has not seen, by being later or of another type;
 * - it wins over a put that has replaced updates which it has not seen;
 * - it loses against another put or a delete, but still removes the cells that those have kept.
 *
 * The last two happen only if the last write wins.
 */
export function discardsUpdates(
  record: KeyRecord,
  { seen, value, policy }: Pick<Put, "seen" | "value"> & { readonly policy: ConflictPolicy },
  nowMs: number,
): boolean {
  if (includes(seen, record.vectorClock)) return false;
  // No stored write has this dot, because a retry needs a request ID.
  const dot = retryDot({ ...value, value: EMPTY, requestId: "" });
  const written = put(record, { seen, dot, value, policy });
  const [before, after] = [readDocument(record, nowMs, policy), readDocument(written, nowMs, policy)];
  const [oldPuts, newPuts] = [putsOf(before), putsOf(after)];
  const has = (puts: readonly Dot[], write: Dot): boolean => puts.some((each) => sameDot(each, write));

  const isUnseen = (cell: Cell): boolean =>
    (!covers(seen, cell.dot) || isPartlySeen(cell, seen)) && !has(oldPuts, cell.dot);
  const isLost = (cell: Cell): boolean =>
    isLive(cell) && isUnseen(cell) && isShown(cell, before.cells) && !isShown(cell, after.cells);
  if (!value.tombstone && before.cells.some(isLost)) return true;
  const hidesPut = oldPuts.some((each) => !covers(seen, each) && !has(newPuts, each));
  if (hidesPut && hasReplacedUnseen(record.document ?? emptyDocument, seen)) return true;
  const isHidden = !value.tombstone && !has(newPuts, dot);
  return isHidden && before.cells.some((cell) => isLive(cell) && covers(seen, cell.dot));
}

function putsOf({ sources, others }: DocumentView): Dot[] {
  return [...sources, ...others].flatMap(({ head, dot }) => (head === undefined ? dot : []));
}

/** Whether the path of `cell` has its type in the JSON of `cells`, and for a register also its value. */
function isShown(cell: Cell, cells: readonly Cell[]): boolean {
  const found = cellsAt(cells, cell.path);
  const type = typeOfCells(found, cell.path);
  if (cell.kind === "member") return type === "set";
  if (type !== "register") return false;
  return cell.kind === "counter"
    ? counterValue(found) !== undefined
    : newestRegister(found)?.value === cell.value;
}

/** Whether there may be an update that `seen` does not cover, and of which no cell is left. */
function hasReplacedUnseen(document: StoredDocument, seen: VectorClock): boolean {
  const hasCell = ({ actor, n }: Dot): boolean =>
    document.cells.some((cell) =>
      cell.kind === "counter"
        ? cell.dot.actor === actor && Math.max(cell.dot.n - 1, cell.removed?.last ?? 0) < n && n <= cell.last
        : sameDot(cell.dot, { actor, n }),
    );
  return (
    hasDroppedUnseen(document, seen) ||
    document.requests.some(({ dot }) => !covers(seen, dot) && !hasCell(dot))
  );
}

/** The result of an update. */
export interface DocumentVersion {
  readonly cells: readonly Cell[];
  /** The entry for the log. */
  readonly request: Pick<LoggedRequest, "id" | "stampMs" | "isRetry" | "increments">;
  /** See `DocumentView`. */
  readonly sources: readonly Sibling[];
  readonly others: readonly Sibling[];
  readonly dot: Dot;
  /** The time at which the record was read with `readDocument`. */
  readonly nowMs: number;
  /** See `NewValue`. */
  readonly modifiedMs: number;
  readonly originMs?: number | undefined;
  readonly expiry: Expiry | undefined;
  readonly policy: ConflictPolicy;
  readonly settings: DocumentSettings;
}

/** Returns the record with these cells and a new head, which supersedes all siblings but `version.others`. */
export function writeDocument(record: KeyRecord, version: DocumentVersion): KeyRecord {
  const { document = emptyDocument, ...plain } = record;
  const { cells, request, others, dot, nowMs, modifiedMs, originMs, expiry, policy, settings } = version;
  // The other attempts of a retried put are hidden, but superseding one of them would supersede the put.
  const superseded = record.siblings.filter(
    (each) =>
      !others.some(
        (other) => other === each || (other.requestId !== "" && other.requestId === each.requestId),
      ),
  );
  const seen = superseded.reduce((clock, sibling) => withDot(clock, sibling.dot), emptyVectorClock);
  const seenUntilMs = recordVisibleUntil({ ...record, siblings: superseded });
  const head = onlyActors(withDot(record.vectorClock, dot), new Set(cells.map((cell) => cell.dot.actor)));
  const value = {
    tombstone: false,
    value: EMPTY,
    contentType: "",
    requestId: "",
    modifiedMs,
    originMs,
    expiry,
    head,
    life: continuedLife(version),
  };
  const entry = { ...request, dot, executedMs: nowMs, absorbed: toAbsorbed(superseded) };
  const log = appendToLog(document, entry, nowMs, settings);
  const requestClock = join(document.requestClock, {
    ...emptyVectorClock,
    vector: new Map([[dot.actor, dot.n]]),
  });
  return withDocument(put(plain, { seen, seenUntilMs, dot, value, policy }), { cells, ...log, requestClock });
}

const EMPTY = new Uint8Array(0);

/** An update continues the life of its longest-lived source, unless it shortens that (record.ts). */
function continuedLife({ sources, expiry = NO_EXPIRY }: DocumentVersion): Dot | undefined {
  const latestMs = Math.max(...sources.map(({ lifetime }) => lifetime.expiresAtMs));
  const source = sources.find(({ lifetime }) => lifetime.expiresAtMs === latestMs);
  if (source === undefined) return undefined;
  const { expiresAtMs, renewableUntilMs } = source.lifetime;
  const isShortened = expiry.expiresAtMs < expiresAtMs || expiry.renewableUntilMs < renewableUntilMs;
  return isShortened ? undefined : lifeOf(source);
}

const nameList = list(text(MAX_RECORD_BYTES), Infinity);
const pathCodec = list(text(MAX_RECORD_BYTES), MAX_PATH_NAMES);

export const documentOperationCodec: Codec<DocumentOperation> = oneOf(
  {
    set: struct({
      op: literal("set"),
      path: pathCodec,
      value: checked(text(MAX_RECORD_BYTES), isJson, "the value of a set operation is not JSON"),
    }),
    increment: struct({ op: literal("increment"), path: pathCodec, by: bigintCodec }),
    add: struct({ op: literal("add"), path: pathCodec, members: nameList }),
    remove: struct({ op: literal("remove"), path: pathCodec, members: optional(nameList) }),
  },
  ({ op }) => op,
);

function isJson(value: string): boolean {
  try {
    JSON.parse(value);
    return true;
  } catch {
    return false;
  }
}
