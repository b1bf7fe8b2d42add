import { diff3Merge } from "node-diff3";
import { isJson } from "../../common/api/content-type.ts";
import {
  compactJson,
  type Container,
  distinctStrings,
  isSorted,
  joinJson,
  splitJson,
  withoutBom,
} from "./json-text.ts";

/** The three-way merge of the user's draft with what another client has written since the draft began. */

/** One thing that the other client has changed. */
export interface Change {
  /** The names of the field and its parents. Empty for the whole value, and for lines of text. */
  readonly path: readonly string[];
  /** Undefined for what was added. */
  readonly before: string | undefined;
  /** Undefined for what was removed. */
  readonly now: string | undefined;
  /** Whether the user has changed the same thing in another way, so that the merged text undoes this change. */
  readonly isOverlap: boolean;
}

/** Deeper JSON is compared as a whole, because each level parses all that is below it. */
const MAX_DEPTH = 32;
/** Aligning more lines or elements could freeze the page. They are treated as one changed region. */
const MAX_ALIGNED = 5_000;

/**
 * Returns a text with the changes of both sides: field by field for JSON, and otherwise line by line. Where both have
 * changed the same thing, `mine` wins. `base` is undefined if the draft did not begin from one text.
 */
export function mergeEdits(
  base: string | undefined,
  mine: string,
  theirs: string,
): { readonly text: string; readonly changes: readonly Change[] } {
  const changes: Change[] = [];
  const areJson = [base ?? mine, mine, theirs].every((text) => isJson(withoutBom(text)));
  const text = areJson
    ? mergeJson([], { base, mine, theirs }, changes)!
    : mergeLines(base, mine, theirs, changes);
  return { text, changes };
}

interface Versions<T> {
  readonly base: T;
  readonly mine: T;
  readonly theirs: T;
}

function mapVersions<T, U>({ base, mine, theirs }: Versions<T>, map: (version: T) => U): Versions<U> {
  return { base: map(base), mine: map(mine), theirs: map(theirs) };
}

/** Undefined stands for a missing field. Appends to `changes`. */
function mergeJson(
  path: readonly string[],
  texts: Versions<string | undefined>,
  changes: Change[],
): string | undefined {
  const { base, mine, theirs } = mapVersions(texts, (text) => text && compactJson(text));
  if (base === theirs) return texts.mine;
  const merged = path.length < MAX_DEPTH ? mergeContainers(path, texts, changes) : undefined;
  if (merged === undefined)
    changes.push({ path, before: base, now: theirs, isOverlap: mine !== base && mine !== theirs });
  if (mine === base) return texts.theirs;
  if (merged === undefined) return texts.mine;
  const isRemoved = merged.parts.length === 0 && (mine === undefined || theirs === undefined);
  return isRemoved ? undefined : joinJson(merged);
}

/**
 * Returns undefined unless the versions are all objects or all arrays. A missing one counts as empty, so that an edit
 * of one field does not bring back the other fields of a removed object.
 */
function mergeContainers(
  path: readonly string[],
  texts: Versions<string | undefined>,
  changes: Change[],
): Container | undefined {
  const layout = splitJson(texts.theirs ?? texts.mine ?? "");
  if (layout === undefined) return undefined;
  const filled = mapVersions(texts, (text) => text ?? (layout.isObject ? "{}" : "[]"));
  const containers = mapVersions(filled, splitJson);
  if (Object.values(containers).some((each?: Container) => each?.isObject !== layout.isObject))
    return undefined;
  const parts = mapVersions(containers, (each) => each!.parts);
  if (layout.isObject) {
    const fields = mapVersions(parts, (list) => new Map(list.map((part) => [part.name, part])));
    const names = new Set([...fields.theirs.keys(), ...fields.mine.keys(), ...fields.base.keys()]);
    const merged = [...names].flatMap((name) => {
      const values = mapVersions(fields, (byName) => byName.get(name)?.value);
      const value = mergeJson([...path, name], values, changes);
      return value === undefined ? [] : { ...(fields.theirs.get(name) ?? fields.mine.get(name)!), value };
    });
    return { ...layout, parts: merged };
  }
  const members = mergeSets(mapVersions(filled, distinctStrings));
  // Two lists that were created independently, such as two pairs of coordinates, have no meaningful union.
  if (members === undefined && texts.base === undefined) return undefined;
  const written = new Map([...parts.mine, ...parts.theirs].map(({ value }) => [compactJson(value), value]));

  const { elements, isOverlap } = members
    ? { elements: members.map((member) => JSON.stringify(member)), isOverlap: false }
    : mergeLists(
        mapVersions(parts, (list) => list.map(({ value }) => compactJson(value))),
        takeChanged,
      );
  const { base: before, theirs: now } = mapVersions(texts, (text) => text && compactJson(text));
  changes.push({ path, before, now, isOverlap });
  const head = (i: number): string => (layout.parts[i] ?? layout.parts.at(-1))?.head ?? "";
  return {
    ...layout,
    parts: elements.map((value, i) => ({ name: "", head: head(i), value: written.get(value) ?? value })),
  };
}

/**
 * Returns undefined if both sides have changed an element in different ways. An element has no name, so the other side
 * may have put another record in its place, to which the user's change must not be applied.
 */
function takeChanged({ base, mine, theirs }: Versions<string>): string | undefined {
  if (mine === base) return theirs;
  return theirs === base || theirs === mine ? mine : undefined;
}

/** A member stays unless one side has removed it. Returns undefined unless all versions could be sets. */
function mergeSets({ base, mine, theirs }: Versions<string[] | undefined>): string[] | undefined {
  if (base === undefined || mine === undefined || theirs === undefined) return undefined;
  const removed = new Set(base).difference(new Set(mine).intersection(new Set(theirs)));
  const { elements } = mergeLists({ base, mine, theirs }, (element) => element.mine);
  const members = [...new Set([...elements, ...mine, ...theirs]).difference(removed)];
  return isSorted(mine) && isSorted(theirs) ? members.toSorted() : members;
}

function mergeLines(base: string | undefined, mine: string, theirs: string, changes: Change[]): string {
  if (base === theirs) return mine;
  if (base === undefined) {
    changes.push({ path: [], before: undefined, now: theirs, isOverlap: mine !== theirs });
    return mine;
  }
  const lines = mapVersions({ base, mine, theirs }, (text) => text.split("\n"));
  let isSameLine = false;
  const { elements, isOverlap } = mergeLists(lines, (line) => {
    isSameLine ||= new Set(Object.values(line)).size === 3;
    return line.mine === line.base ? line.theirs : line.mine;
  });
  const only = (a: string[], b: string[]): string | undefined =>
    [...new Set(a).difference(new Set(b))].join("\n") || undefined;
  const [before, now] = [only(lines.base, lines.theirs), only(lines.theirs, lines.base)];
  changes.push({ path: [], before, now, isOverlap: isOverlap || isSameLine });
  return elements.join("\n");
}

/**
 * Merges with diff3, which also reports a conflict if the sides have changed neighbors. `mergeElement` decides if both
 * have kept the length of such a region, and returns undefined if it cannot. `isOverlap` means that `mine` has replaced a region of `theirs`.
 */
function mergeLists(
  { base, mine, theirs }: Versions<string[]>,
  mergeElement: (element: Versions<string>) => string | undefined,
): { readonly elements: string[]; readonly isOverlap: boolean } {
  // If elements repeat, diff3 can mistake an edit in place for an insertion here and a removal there.
  const regions =
    (isInPlace(base, mine) && isInPlace(base, theirs)) ||
    Math.max(base.length, mine.length, theirs.length) > MAX_ALIGNED
      ? [{ ok: undefined, conflict: { o: base, a: mine, b: theirs } }]
      : diff3Merge(mine, base, theirs);
  let isOverlap = false;
  const elements = regions.flatMap(({ ok, conflict }) => {
    if (conflict === undefined) return ok;
    const { o, a, b } = conflict;
    const merged =
      a.length === o.length && b.length === o.length
        ? o.map((element, i) => mergeElement({ base: element, mine: a[i]!, theirs: b[i]! }))
        : (insertAround(o, b, a) ?? insertAround(o, a, b));
    if (merged?.every((element) => element !== undefined) === true) return merged;
    isOverlap = true;
    return a;
  });
  return { elements, isOverlap };
}

/** Whether some elements have been replaced, and none has been added, removed or moved. */
function isInPlace(base: string[], edited: string[]): boolean {
  const replaced = new Set(base.filter((element, i) => element !== edited[i]));
  return (
    base.length === edited.length &&
    edited.every((element, i) => element === base[i] || !replaced.has(element))
  );
}

/** If `extended` only adds elements after or before `base`, adds the same to `other`. */
function insertAround(base: string[], extended: string[], other: string[]): string[] | undefined {
  const hasBaseAt = (offset: number): boolean => base.every((element, i) => element === extended[offset + i]);
  const added = extended.length - base.length;
  if (hasBaseAt(0)) return [...other, ...extended.slice(base.length)];
  return hasBaseAt(added) ? [...extended.slice(0, added), ...other] : undefined;
}
