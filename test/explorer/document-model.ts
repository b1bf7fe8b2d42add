import type { DocumentOperation } from "../../node/core/version/document-update.ts";
import { EAST, type History, type Run, WEST } from "./history.ts";
import type { Values } from "./play.ts";
import { operationOf, valueOf } from "./workloads.ts";

/**
 * What docs/data-model.md#documents says about histories without retries or TTLs. It shares no code with the nodes, and has
 * no dots, heads or merge: a side is the set of writes that it knows.
 */

interface Write {
  readonly atMs: number;
  readonly isPutOrDelete: boolean;
  readonly added: readonly Part[];
  /** An operation removes only what it has read. */
  readonly removed: readonly Part[];
}

/** A register, a member of a set, or one amount of a counter. */
interface Part {
  readonly path: readonly string[];
  readonly type: "register" | "member" | "amount";
  readonly value: unknown;
  readonly atMs: number;
  /** When the document that it was written to had been created. */
  readonly createdMs: number;
}

/** What the side of each step shows after it. */
export function predictDocument(history: History): Values[] {
  const sides: Write[][] = [[], []];
  let isApart = false;
  return history.map((step) => {
    if (step.kind === "split") [sides[EAST], isApart] = [[...sides[WEST]!], true];
    if (step.kind === "heal") [sides[WEST], isApart] = [[...new Set(sides.flat())], false];
    const writes = sides[isApart && "side" in step ? step.side : WEST]!;
    if (step.kind === "run") writes.push(toWrite(step, visibleParts(writes)));
    const parts = visibleParts(writes);
    return parts.length === 0 ? [] : [JSON.stringify(render(parts, 0))];
  });
}

/** The latest put or delete wins as a whole, also against updates, unless they belong to a document that was created after it. */
function visibleParts(writes: readonly Write[]): Part[] {
  const endedMs = Math.max(0, ...writes.filter((each) => each.isPutOrDelete).map(({ atMs }) => atMs));
  const removed = new Set(writes.flatMap((each) => each.removed));
  return writes
    .flatMap(({ added }) => added)
    .filter((part) => part.createdMs >= endedMs && !removed.has(part));
}

function toWrite({ request, atMs }: Run, found: readonly Part[]): Write {
  const { method, update } = operationOf(request);
  if (method !== "update") {
    const document: unknown = JSON.parse(valueOf("values.doc", request.name));
    const added =
      method === "put" ? toRegisters([], document).map((each) => ({ ...each, atMs, createdMs: atMs })) : [];
    return { atMs, isPutOrDelete: true, added, removed: [] };
  }
  // A document disappears with its last element, and an update creates it if there is none.
  const createdMs = found.length === 0 ? atMs : Math.max(...found.map((part) => part.createdMs));
  const operation = update!(request.name);
  const atPath = found.filter(({ path }) => operation.path.every((name, i) => path[i] === name));
  const { added = [], removed = [] } = apply(operation, atPath);
  return { atMs, isPutOrDelete: false, added: added.map((each) => ({ ...each, atMs, createdMs })), removed };
}

type Content = Pick<Part, "path" | "type" | "value">;

function apply(
  operation: DocumentOperation,
  found: readonly Part[],
): { added?: Content[]; removed?: readonly Part[] } {
  const { path } = operation;
  switch (operation.op) {
    case "set":
      return { added: toRegisters(path, JSON.parse(operation.value)), removed: found };
    case "increment":
      return { added: [{ path, type: "amount", value: Number(operation.by) }] };
    case "take":
      if (total(found) <= operation.by) return { removed: found };
      return { added: [{ path, type: "amount", value: -Number(operation.by) }] };
    case "add":
      return { added: operation.members.map((value) => ({ path, type: "member", value })) };
    case "remove":
      return { removed: found.filter(({ value }) => operation.members?.includes(value as string) ?? true) };
  }
}

/** Objects merge field by field. */
function toRegisters(path: readonly string[], value: unknown): Content[] {
  if (typeof value !== "object") return [{ path, type: "register", value }];
  return Object.entries(value!).flatMap(([name, field]) => toRegisters([...path, name], field));
}

function total(amounts: readonly Part[]): number {
  return amounts.reduce((sum, { value }) => sum + (value as number), 0);
}

/** No workload gives a path two types. */
function render(parts: readonly Part[], depth: number): unknown {
  const { path, type } = parts[0]!;
  if (path.length > depth) {
    const names = [...new Set(parts.map((part) => part.path[depth]!))].sort();
    const field = (name: string) =>
      render(
        parts.filter((part) => part.path[depth] === name),
        depth + 1,
      );
    return Object.fromEntries(names.map((name) => [name, field(name)]));
  }
  if (type === "amount") return total(parts);
  if (type === "member") return [...new Set(parts.map(({ value }) => value as string))].sort();
  return parts.reduce((latest, part) => (part.atMs > latest.atMs ? part : latest)).value;
}
