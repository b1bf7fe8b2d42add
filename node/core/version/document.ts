import { splitObject, withoutZeroFraction } from "../codec/json-text.ts";
import {
  type Cell,
  childName,
  compareCells,
  compareInstants,
  type Counter,
  currentCells,
  effectOf,
  type Element,
  emptyDocument,
  type Head,
  type Instant,
  isLive,
  isName,
  laterInstant,
  MAX_CONVERTED_CELLS,
  NEVER,
  type Path,
  type Register,
  toPath,
} from "./cells.ts";
import type { Expiry } from "./lifetime.ts";
import { type KeyRecord, latest, type Sibling } from "./record.ts";

/**
 * What a reader sees of a document: which heads count, and the conversion of JSON to cells (cells.ts) and back.
 *
 * An object with fields is a map, and all other JSON is a register, so it reads back as it was written. Only the
 * operations on members make a set. Concurrent updates can leave several types at one path. A map then hides a
 * set, and a set hides a register or counter.
 */

export const DOCUMENT_CONTENT_TYPE = "application/vnd.dynamokv.document+json";

/** The most names in a path. An object at that depth is a register. */
export const MAX_PATH_NAMES = 8;
/** The highest limit on the size of a document's paths and values. */
export const MAX_DOCUMENT_BYTES = 4 * 1024 * 1024;
/**
 * No write grows the cells of a document beyond this `storedLength`. Every cell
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

/** A document as readers and writes see it. */
export interface DocumentView {
  /** The live cells, sorted. The document exists if there is one. */
  readonly cells: readonly Cell[];
  /** The counter cells whose increments have all been removed or canceled. See `Counter.removed`. */
  readonly deadCounters: readonly Counter[];
  /** Undefined if the document was never written, is deleted, or has expired. An emptied one still has it. */
  readonly history: History | undefined;
  /** See `Head`. */
  readonly ended: Instant;
  /**
   * Histories that began before this cluster time have ended too, unless their head has the same `ended`. A put or
   * delete thus ends a history that it has read even if an update began that history after its stamp, but spares the
   * updates that were built on its own other attempts.
   */
  readonly deletedMs: number;
}

export interface History extends Expiry {
  readonly origin: Instant;
}

/**
 * Reads a document at cluster time `nowMs`. The heads that no put or delete has ended form one document if their
 * lifetimes overlap. It has the latest of their expiry times, and so expires as a whole. Example: if a node returns
 * with a cart that had expired before the current one was created, the old cart's cells do not appear.
 */
export function readDocument(
  { siblings, document = emptyDocument }: Pick<KeyRecord, "siblings" | "document">,
  nowMs: number,
): DocumentView {
  const ended = siblings.reduce((end, { head }) => laterInstant(end, head?.ended ?? NEVER), NEVER);
  const originOf = ({ head }: Sibling): Instant => head!.origin;
  const deletedMs = latest(siblings, (each) => each.deletedMs);
  const isOver = (head: Head): boolean =>
    compareInstants(head.origin.ms < deletedMs ? head.ended : head.origin, ended) < 0;
  const current = siblings
    .filter((each) => each.head && !each.tombstone && !isOver(each.head))
    .sort((a, b) => compareInstants(originOf(a), originOf(b)));
  let heads: Sibling[] = [];
  let [origin, expiresAtMs] = [NEVER, 0];
  for (const head of current) {
    if (originOf(head).ms >= expiresAtMs && originOf(head).ms > origin.ms) [heads, expiresAtMs] = [[], 0];
    heads.push(head);
    [origin, expiresAtMs] = [originOf(head), Math.max(expiresAtMs, head.lifetime.expiresAtMs)];
  }
  if (expiresAtMs <= nowMs) return { cells: [], deadCounters: [], history: undefined, ended, deletedMs };
  const cells = currentCells(
    document,
    heads.map(({ head }) => head!),
    deletedMs,
  );
  return {
    cells: cells.filter(isLive),
    deadCounters: cells.filter((cell): cell is Counter => !isLive(cell)),
    history: {
      origin,
      expiresAtMs,
      renewableUntilMs: latest(heads, ({ lifetime }) => lifetime.renewableUntilMs),
    },
    ended,
    deletedMs,
  };
}

/** Returns the sorted cells of compact JSON (codec/json-text.ts) at a path, or undefined if they exceed twice the limits. */
export function toCells(
  json: string,
  names: readonly string[],
  { dot, modifiedMs, replacedMs }: Omit<Element, "path" | "value">,
): Cell[] | undefined {
  const cells: Cell[] = [];
  let length = 0;
  const add = (cell: Cell): boolean => {
    length += cellLength(cell);
    return cells.push(cell) <= MAX_CONVERTED_CELLS && length <= MAX_STORED_LENGTH;
  };
  const visit = (text: string, path: Path, depth: number): boolean => {
    if (depth < MAX_PATH_NAMES && text.startsWith('{"')) {
      const fields = splitObject(text, MAX_CONVERTED_CELLS);
      if (fields === undefined) return false;
      if ([...fields.keys()].every(isName))
        return [...fields].every(([name, child]) => visit(child, path + toPath([name]), depth + 1));
    }
    // Some encoders escape all but ASCII, which would count up to three times toward the limit.
    const value = text.startsWith('"') && text.includes("\\") ? JSON.stringify(JSON.parse(text)) : text;
    return add({ kind: "register", path, dot, value, modifiedMs, replacedMs });
  };
  return visit(json, toPath(names), names.length) ? cells.sort(compareCells) : undefined;
}

/** The visible type of sorted live cells that are all at or below `path`, or undefined if there are none. */
export function typeOfCells(cells: readonly Cell[], path: Path = ""): "map" | "set" | "register" | undefined {
  const last = cells.at(-1);
  if (last === undefined) return undefined;
  if (last.path !== path) return "map";
  return cells.some((cell) => cell.kind === "member" && cell.path === path) ? "set" : "register";
}

/** Returns the JSON text of at least one sorted live cell, with sorted names and members. */
export function renderCells(cells: readonly Cell[], path: Path = ""): string {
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
    const name = child.slice(path.length);
    while (end < cells.length && cells[end]!.path.startsWith(name, path.length)) end++;
    fields.push(`${JSON.stringify(childName(path, child))}:${renderCells(cells.slice(start, end), child)}`);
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
