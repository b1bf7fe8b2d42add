import { MAX_UPDATE_PATH_NAMES } from "../../common/api/http.ts";
import { splitObjectFields } from "./values.ts";

/**
 * The operations, each as JSON text, that turn one version of a document into another. They name only the fields
 * that differ, so a concurrent update of any other survives. An object disappears with its last field, as in any
 * update. Both versions must be valid JSON, and `before` is undefined for a new document.
 */
export function diffDocuments(before: string | undefined, after: string): string[] {
  return diff([], before, after.trim());
}

function diff(path: readonly string[], before: string | undefined, after: string | undefined): string[] {
  if (before === after) return [];
  if (after === undefined) return [JSON.stringify({ op: "unset", path })];
  const old = before === undefined ? new Map<string, string>() : fieldsOf(before);
  const next = fieldsOf(after);
  const isNewAndEmpty = before === undefined && next?.size === 0;
  if (old === undefined || next === undefined || isNewAndEmpty || path.length === MAX_UPDATE_PATH_NAMES)
    return [`{"op":"set","path":${JSON.stringify(path)},"value":${after}}`];
  const names = new Set([...old.keys(), ...next.keys()]);
  return [...names].flatMap((name) => diff([...path, name], old.get(name), next.get(name)));
}

/** Undefined unless this is an object whose fields a path can name. */
function fieldsOf(json: string): Map<string, string> | undefined {
  const fields = splitObjectFields(json);
  return fields?.keys().every((name) => name.isWellFormed()) === true ? fields : undefined;
}
