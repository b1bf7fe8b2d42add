import { MAX_UPDATE_PATH_NAMES } from "../../common/api/http.ts";
import { compactJson, distinctStrings, isSorted, splitObjectFields } from "./json-text.ts";

/** A longer array is set as a whole, because as a set it could exceed the limit on a document's fields and members. */
const MAX_SET_MEMBERS = 1_000;

/**
 * The operations, each as JSON text, that turn one version of a document into another. They name only the fields and
 * members that differ, so a concurrent update of any other survives. An object disappears with its last field, as in
 * any update. Both versions must be valid JSON, and `before` is undefined for a new document.
 */
export function diffDocuments(before: string | undefined, after: string): string[] {
  return diff([], before, compactJson(after));
}

function diff(path: readonly string[], before: string | undefined, after: string | undefined): string[] {
  if (before === after) return [];
  if (after === undefined) return [JSON.stringify({ op: "unset", path })];
  const old = before === undefined ? new Map<string, string>() : fieldsOf(before);
  const next = fieldsOf(after);
  const isNewAndEmpty = before === undefined && next?.size === 0;
  if (old === undefined || next === undefined || isNewAndEmpty || path.length === MAX_UPDATE_PATH_NAMES)
    return diffSets(path, before, after) ?? [`{"op":"set","path":${JSON.stringify(path)},"value":${after}}`];
  const names = new Set([...old.keys(), ...next.keys()]);
  return [...names].flatMap((name) => diff([...path, name], old.get(name), next.get(name)));
}

/** Undefined unless both versions look like a set, so that the result reads back as the user has entered it. */
function diffSets(path: readonly string[], before: string | undefined, after: string): string[] | undefined {
  const [old, next] = [membersOf(before ?? ""), membersOf(after)];
  if (old === undefined || next === undefined) return undefined;
  return Object.entries({ add: next.difference(old), remove: old.difference(next) })
    .filter(([, members]) => members.size > 0)
    .map(([op, members]) => JSON.stringify({ op, path, members: [...members] }));
}

function membersOf(json: string): Set<string> | undefined {
  const strings = distinctStrings(json) ?? [];
  const fits = strings.length > 0 && strings.length <= MAX_SET_MEMBERS;
  return fits && isSorted(strings) && strings.every((each) => each.isWellFormed())
    ? new Set(strings)
    : undefined;
}

/**
 * The paths of the objects that `after` still has, but that `diffDocuments` leaves without any field, so that they
 * disappear. The empty path is the document itself.
 */
export function findEmptied(
  before: string,
  after: string,
  path: readonly string[] = [],
): (readonly string[])[] {
  const [old, next] = [fieldsOf(before), fieldsOf(after)];
  if (old === undefined || next === undefined || old.size === 0 || path.length === MAX_UPDATE_PATH_NAMES)
    return [];
  const emptied = [...next].flatMap(([name, value]) =>
    findEmptied(old.get(name) ?? "", value, [...path, name]),
  );
  const emptiedFields = emptied.filter(({ length }) => length === path.length + 1);
  return emptiedFields.length === next.size ? [path] : emptied;
}

/** Undefined unless this is an object whose fields a path can name. */
function fieldsOf(json: string): Map<string, string> | undefined {
  const fields = splitObjectFields(json);
  return fields?.keys().every((name) => name.isWellFormed()) === true ? fields : undefined;
}
