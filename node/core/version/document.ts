import { encodeUtf8, toLatin1, tryDecode } from "../codec/bytes.ts";
import { isExactNumber, parseBoundedJson, parseExactJson, withoutZeroFraction } from "../codec/json.ts";
import {
  type Cell,
  childName,
  compareCells,
  currentCells,
  effectOf,
  emptyDocument,
  hasLiveCell,
  isLive,
  isName,
  joinArraysToSets,
  MAX_CONVERTED_CELLS,
  type Path,
  type Register,
  sortCells,
  stringsOf,
  toPath,
} from "./cells.ts";
import {
  type ConflictPolicy,
  isSameWrite,
  type KeyRecord,
  mergeLifetimes,
  retryDot,
  type Sibling,
} from "./record.ts";
import { withoutAbsorbedRetries } from "./request-log.ts";
import type { Dot } from "./vector-clock.ts";

/**
 * What a reader sees of a record: the conversion of JSON to the cells of a document (cells.ts) and back.
 *
 * An object with fields is a map, and all other JSON is a register, so it reads back as it was written. Only the
 * operations on members make a set. Concurrent updates can leave several types at one path. A map then hides a
 * set, and a set hides a register or counter.
 */

export const DOCUMENT_CONTENT_TYPE = "application/vnd.dynamokv.document+json";

/** The most names in a path. An object at that depth is a register. */
export const MAX_PATH_NAMES = 8;
/** An update cannot grow a document beyond this many fields and members. */
export const MAX_DOCUMENT_ELEMENTS = 2_000;
/** The highest limit on the size of a document's paths and values. */
export const MAX_DOCUMENT_BYTES = 4 * 1024 * 1024;
/**
 * Neither an operation nor a conversion grows the cells of a document beyond this `storedLength`. Every cell
 * repeats its path, so a few kilobytes of JSON could otherwise take gigabytes.
 */
export const MAX_STORED_LENGTH = 2 * MAX_DOCUMENT_BYTES;

/** The approximate size of cells in a record, in characters. It takes constant time for each cell. */
export function storedLength(cells: readonly Cell[]): number {
  return cells.reduce((sum, cell) => sum + cellLength(cell), 0);
}

function cellLength(cell: Cell): number {
  return CELL_OVERHEAD + cell.path.length + (cell.kind === "counter" ? 0 : cell.value.length);
}

/** The kind, dot and time of a cell. */
const CELL_OVERHEAD = 24;

/**
 * The values that a reader gets at cluster time `nowMs`. A document is one value: its JSON text, under a dot
 * that is derived from that text, so that its ETag changes whenever a merge changes the text.
 */
export function visibleValues(record: KeyRecord, nowMs: number, policy: ConflictPolicy): Sibling[] {
  if (record.document === undefined) return policy.visible(record, nowMs).filter(isPlain);
  const { cells, sources, others } = readDocument(record, nowMs, policy);
  // Plain values are returned as they were written, unless there is a document for them to merge into.
  if (sources.every(isPlain)) return [...sources, ...others];
  const value = encodeUtf8(renderCells(cells)!);
  const content = { tombstone: false, value, contentType: DOCUMENT_CONTENT_TYPE, requestId: "" };
  const document = {
    ...content,
    dot: retryDot(content),
    modifiedMs: Math.max(...sources.map(({ modifiedMs }) => modifiedMs)),
    lifetime: sources.map(({ lifetime }) => lifetime).reduce(mergeLifetimes),
    unknownFields: [],
  };
  return [document, ...others];
}

/** Like `visibleValues`, but with the siblings that form a document, each of which has its own expiry. */
export function visibleVersions(record: KeyRecord, nowMs: number, policy: ConflictPolicy): Sibling[] {
  if (record.document === undefined) return visibleValues(record, nowMs, policy);
  const { sources, others } = readDocument(record, nowMs, policy);
  return [...sources, ...others];
}

function isPlain({ head }: Sibling): boolean {
  return head === undefined;
}

/** A record as an update sees it. */
export interface DocumentView {
  /** The visible cells, including those of converted values. Sorted. */
  readonly cells: readonly Cell[];
  /** The heads and plain values that the cells come from. Empty if the key has no document. */
  readonly sources: readonly Sibling[];
  /** The visible values that cannot be converted, or cannot merge with the rest. */
  readonly others: readonly Sibling[];
}

/** A head without a live cell is not among the sources, because it acts as a tombstone. */
export function readDocument(record: KeyRecord, nowMs: number, policy: ConflictPolicy): DocumentView {
  const versions = { siblings: withoutAbsorbedRetries(record) };
  const puts = policy.visible(versions, 0).filter(isPlain);
  const visible = policy
    .visible(versions, nowMs)
    .map((each) => (isPlain(each) ? withRenewals(each, record) : puts.reduce(limitToPut, each)))
    .filter(({ lifetime }) => lifetime.expiresAtMs > nowMs);
  let cells = currentCells(record.document ?? emptyDocument, visible);
  let sources = visible.filter(({ head }) => head !== undefined && hasLiveCell(head, cells));
  const others: Sibling[] = [];
  for (const value of visible.filter(isPlain)) {
    const merged = mergeValue(cells, value);
    if (merged !== undefined) {
      [cells, sources] = [merged, [...sources, value]];
      continue;
    }
    const winner = sources.length === 0 ? "both" : policy.resolve(sources, value);
    if (winner === "value") {
      const alone = mergeValue([], value);
      [cells, sources] = alone === undefined ? [[], []] : [alone, [value]];
      if (alone !== undefined) continue;
    }
    if (winner !== "document") others.push(value);
  }
  return { cells, sources, others };
}

/** Only one attempt of a put is converted, but a renewal may have reached only another. */
function withRenewals(value: Sibling, { siblings }: KeyRecord): Sibling {
  const attempts = siblings.filter((each) => each !== value && isSameWrite(each, value));
  if (attempts.length === 0) return value;
  return {
    ...value,
    lifetime: attempts.map(({ lifetime }) => lifetime).reduce(mergeLifetimes, value.lifetime),
  };
}

/**
 * A put sets the expiry of the entire document, so what a concurrent update wrote must not outlive it. That holds
 * only if the put replaced the version whose lifetime the update copied. It is then retained for at least as long.
 */
function limitToPut(head: Sibling, { dot, lifetime: limit }: Sibling): Sibling {
  const { expiresAtMs, renewableUntilMs, retainUntilMs } = head.lifetime;
  const isReplaced = limit.retainUntilMs >= renewableUntilMs && head.modifiedMs < limit.expiresAtMs;
  if (!isReplaced || (expiresAtMs <= limit.expiresAtMs && renewableUntilMs <= limit.renewableUntilMs))
    return head;
  const lifetime = {
    expiresAtMs: Math.min(expiresAtMs, limit.expiresAtMs),
    renewableUntilMs: Math.min(renewableUntilMs, limit.renewableUntilMs),
    retainUntilMs,
  };
  return { ...head, lifetime, life: dot };
}

/**
 * Adds the cells of a plain value to a document. Returns undefined if it cannot be converted, if there is no room
 * for it, or if one of the two would hide the other entirely.
 */
function mergeValue(cells: readonly Cell[], value: Sibling): readonly Cell[] | undefined {
  const converted = convertValue(value, MAX_STORED_LENGTH - storedLength(cells));
  if (converted === undefined) return undefined;
  if (cells.some(isLive) && shapeOf(cells) !== shapeOf(converted)) return undefined;
  return joinArraysToSets(sortCells([...cells, ...converted]));
}

/** The type that the root of a document has, or gets with the first operation on a field or member. */
function shapeOf(cells: readonly Cell[]): ReturnType<typeof typeOfCells> {
  const type = typeOfCells(cells);
  const register = type === "register" ? newestRegister(cells) : undefined;
  if (register === undefined) return type;
  return register.value === "{}" ? "map" : stringsOf(register) === undefined ? type : "set";
}

/** Whether an update might convert the value. */
export function mayConvert({ value, contentType }: Pick<Sibling, "value" | "contentType">): boolean {
  return isInteger(value) || isJsonType(contentType);
}

function isInteger(value: Uint8Array): boolean {
  return value.length <= MAX_INTEGER_LENGTH && INTEGER.test(toLatin1(value));
}

function isJsonType(contentType: string): boolean {
  const mediaType = contentType.split(";", 1)[0]!.trim().toLowerCase();
  return mediaType === "application/json" || mediaType === DOCUMENT_CONTENT_TYPE;
}

/**
 * Returns the sorted cells of a plain value, or undefined unless it is a decimal integer, or JSON that has a
 * JSON content type and is within twice the limits of a document. The factor allows for restoring a document
 * that a merge has grown. `maxLength` limits the `storedLength` of the cells of JSON.
 *
 * The cells take the value's dot. Two nodes that convert it therefore produce the same cells, and a delete that
 * has seen the value removes them.
 */
function convertValue(
  { value, contentType, dot, modifiedMs }: Sibling,
  maxLength: number,
): Cell[] | undefined {
  if (isInteger(value)) return [{ kind: "register", path: "", dot, value: toLatin1(value), modifiedMs }];
  if (!isJsonType(contentType) || value.length > 2 * MAX_DOCUMENT_BYTES) return undefined;
  const json = tryDecode(() => parseBoundedJson(value, MAX_JSON_ELEMENTS, parseExactJson));
  return json === undefined ? undefined : toCells(json, [], { dot, modifiedMs }, maxLength);
}

/** Bounds the time and memory for parsing a value. Registers can contain large arrays. */
export const MAX_JSON_ELEMENTS = 512 * 1024;

/** Returns the sorted cells of a JSON value at a path, or undefined if they exceed twice the limits. */
export function toCells(
  json: unknown,
  names: readonly string[],
  { dot, modifiedMs }: { readonly dot: Dot; readonly modifiedMs: number },
  maxLength = MAX_STORED_LENGTH,
): Cell[] | undefined {
  const cells: Cell[] = [];
  let length = 0;
  const add = (cell: Cell): boolean => {
    length += cellLength(cell);
    return cells.push(cell) <= MAX_CONVERTED_CELLS && length <= maxLength;
  };
  const visit = (value: unknown, path: Path, depth: number): boolean => {
    if (depth < MAX_PATH_NAMES && isMap(value))
      return Object.entries(value).every(([name, child]) => visit(child, path + toPath([name]), depth + 1));
    return add({ kind: "register", path, dot, value: JSON.stringify(value), modifiedMs });
  };
  return visit(json, toPath(names), names.length) ? cells.sort(compareCells) : undefined;
}

function isMap(value: unknown): value is Record<string, unknown> {
  return (
    typeof value === "object" &&
    value !== null &&
    !Array.isArray(value) &&
    !isExactNumber(value) &&
    Object.keys(value).length > 0 &&
    Object.keys(value).every(isName)
  );
}

/** The visible type of sorted cells that are all at or below `path`, or undefined if none is live. */
export function typeOfCells(cells: readonly Cell[], path: Path = ""): "map" | "set" | "register" | undefined {
  const last = cells.findLast(isLive);
  if (last === undefined) return undefined;
  if (last.path !== path) return "map";
  return cells.some((cell) => cell.kind === "member" && cell.path === path) ? "set" : "register";
}

/** Returns the JSON text of sorted cells, with sorted names and members, or undefined if none is live. */
export function renderCells(cells: readonly Cell[]): string | undefined {
  const live = cells.filter(isLive);
  return live.length === 0 ? undefined : render(live, "");
}

function render(cells: readonly Cell[], path: Path): string {
  const type = typeOfCells(cells, path);
  if (type === "register") return renderRegister(cells);
  if (type === "set")
    return JSON.stringify([...new Set(cells.flatMap((cell) => (cell.kind === "member" ? cell.value : [])))]);
  const fields: string[] = [];
  for (
    let start = cells.findIndex((cell) => cell.path !== path), end = start;
    start < cells.length;
    start = end
  ) {
    const first = cells[start]!.path;
    const child = first.slice(0, first.indexOf("\0", path.length) + 1);
    while (end < cells.length && cells[end]!.path.startsWith(child)) end++;
    fields.push(`${JSON.stringify(childName(path, child))}:${render(cells.slice(start, end), child)}`);
  }
  return `{${fields.join(",")}}`;
}

/** A register that is not an integer hides the increments that were concurrent with it. */
function renderRegister(cells: readonly Cell[]): string {
  const total = cells.some(({ kind }) => kind === "counter") ? counterValue(cells) : undefined;
  return total === undefined ? newestRegister(cells)!.value : formatInteger(total);
}

/** The value of the counter that the cells of one path form, or undefined if their register is no integer. */
export function counterValue(cells: readonly Cell[]): bigint | undefined {
  const text = newestRegister(cells)?.value ?? "0";
  const digits = text.startsWith('"') ? text.slice(1, -1) : withoutZeroFraction(text);
  if (digits.length > MAX_INTEGER_LENGTH || !INTEGER.test(digits)) return undefined;
  return cells.reduce(
    (sum, cell) => (cell.kind === "counter" ? sum + effectOf(cell).total : sum),
    BigInt(digits),
  );
}

/** Ties go to the greater dot. */
export function newestRegister(cells: readonly Cell[]): Register | undefined {
  let newest: Register | undefined;
  for (const cell of cells)
    if (cell.kind === "register" && cell.modifiedMs >= (newest?.modifiedMs ?? 0)) newest = cell;
  return newest;
}

const INTEGER = /^(?:0|-?[1-9]\d*)$/;
/** Longer than a 64-bit integer, because the sum of concurrent increments can be too. */
const MAX_INTEGER_LENGTH = 24;

/** JSON parsers round integers beyond 2^53, so those become strings. */
export function formatInteger(number: bigint): string {
  return Number.isSafeInteger(Number(number)) ? String(number) : `"${number}"`;
}
