import { type Cell, compareCells, compareInstants, NEVER } from "../../../node/core/version/cells.ts";
import { kindOf } from "../../../node/core/version/kind.ts";
import { recordLimits } from "../../../node/core/version/limits.ts";
import {
  type Attempt,
  compareAttempts,
  type KeyRecord,
  recordHook,
  type Sibling,
} from "../../../node/core/version/record.ts";
import {
  compareDots,
  covers,
  type Dot,
  type VectorClock,
  contiguousCounter,
} from "../../../node/core/version/vector-clock.ts";

/** I16: checks every record that this thread builds or merges, until the returned function is called. */
export function checkRecords(report: (problem: string) => void): () => void {
  const previous = recordHook.onBuilt;
  recordHook.onBuilt = (record) => {
    const problem = findBrokenInvariant(record);
    if (problem !== undefined) report(`${utf8.decode(record.bucket)}/${utf8.decode(record.key)}: ${problem}`);
  };
  return () => void (recordHook.onBuilt = previous);
}

const utf8 = new TextDecoder();

/**
 * The invariants of a record. The merge of any two valid records of a key is valid, even if GC has pruned one of them. So
 * a vector clock need not cover the attempts or what a head covers, and a record may have no sibling.
 */
function findBrokenInvariant(record: KeyRecord): string | undefined {
  const { vectorClock, siblings } = record;
  if (!isCanonical(vectorClock)) return "the vector clock is not canonical";
  if (!isAscending(siblings, byDot)) return "the siblings are not in the order of their dots";
  for (const { dot, tombstone, value, erased, head, lifetime } of siblings) {
    const { expiresAtMs, renewableUntilMs, retainUntilMs } = lifetime;
    if (!covers(vectorClock, dot)) return "the vector clock does not cover a sibling";
    if (tombstone && (value.length > 0 || expiresAtMs !== 0)) return "a tombstone has a value or an expiry";
    if (erased && (tombstone || head || value.length > 0 || expiresAtMs === Infinity))
      return "an erased sibling is not an emptied value with an expiry";
    const hasOnlyTtl = renewableUntilMs === 0 && expiresAtMs < Infinity && head === undefined;
    if (!hasOnlyTtl && !(expiresAtMs <= renewableUntilMs)) return "a sibling expires after its maximum age";
    if (!(expiresAtMs <= retainUntilMs)) return "a sibling can be swept before it expires";
  }
  const kind = kindOf(record);
  if (kind === "documents") return checkDocument(record);
  const checkSibling = kind === "values" ? checkConcurrentValue : checkLastWrite;
  return checkValues(record) ?? firstProblem(siblings, checkSibling);
}

/** What values and last-write-wins values have in common. */
function checkValues({ siblings, document, attempts, superseded, consensus }: KeyRecord): string | undefined {
  if (document !== undefined || siblings.some(({ head }) => head)) return "a value has parts of a document";
  if (consensus !== undefined && !(consensus.proposedMs <= consensus.retainUntilMs))
    return "a decision can be swept before the time of its round";
  return (
    checkAttempts(attempts, recordLimits.attempts) ?? checkAttempts(superseded, recordLimits.carriedAttempts)
  );
}

function checkAttempts(attempts: readonly Attempt[] | undefined, limit: number): string | undefined {
  if (attempts === undefined) return undefined;
  if (attempts.length === 0 || attempts.length > limit) return `a list has ${attempts.length} attempts`;
  if (!isAscending(attempts, compareAttempts)) return "the attempts are not in order";
  if (!isAscending(attempts.toSorted(byDot), byDot)) return "an attempt is listed twice";
  return attempts.some(({ requestHash }) => requestHash === "") ? "an attempt has no request" : undefined;
}

function checkConcurrentValue({
  tombstone,
  lifetime,
  originMs,
  deletedMs,
  rank,
}: Sibling): string | undefined {
  if (deletedMs !== undefined) return "a sibling has times of last-write-wins";
  if (originMs !== undefined && (tombstone || rank)) return "a sibling that is no copy has an origin";
  return tombstone && rank?.step !== 0 && lifetime.renewableUntilMs !== 0
    ? "a tombstone that deletes only what it has seen delays its collection"
    : undefined;
}

function checkLastWrite({ tombstone, modifiedMs, originMs, deletedMs }: Sibling): string | undefined {
  if (originMs === modifiedMs || deletedMs === 0) return "a version stores a default time";
  return tombstone && originMs !== undefined ? "a tombstone continues a history" : undefined;
}

function checkDocument(record: KeyRecord): string | undefined {
  const { vectorClock, siblings, document, attempts, superseded, consensus } = record;
  if ((attempts ?? superseded ?? consensus) !== undefined) return "a document has parts of a value";
  if (document === undefined)
    return siblings.length > 0 ? "a document has siblings but no cells or log" : undefined;
  const { cells, requests } = document;
  if (!isAscending(cells, compareCells)) return "the cells are not in order";
  if (!isAscending(requests, byDot)) return "the logged requests are not in the order of their dots";
  if (!requests.every(({ dot }) => covers(vectorClock, dot)))
    return "the vector clock does not cover a logged request";
  return firstProblem(siblings, checkHead) ?? firstProblem(cells, (cell) => checkCell(cell, vectorClock));
}

function checkHead({ head, tombstone, value }: Sibling): string | undefined {
  if (head === undefined || value.length > 0) return "a sibling of a document is not a head";
  if (!isCanonical(head.cells)) return "the vector clock of a head is not canonical";
  if (tombstone) return compareInstants(head.origin, NEVER) === 0 ? undefined : "a tombstone has a history";
  return compareInstants(head.origin, head.ended) < 0 ? "a head has ended its own history" : undefined;
}

function checkCell(cell: Cell, vectorClock: VectorClock): string | undefined {
  const { path, dot } = cell;
  if (!covers(vectorClock, dot)) return "the vector clock does not cover a cell";
  if (path !== "" && !path.endsWith("\0")) return "a path is not terminated";
  if (cell.kind !== "counter")
    return cell.replacedMs > cell.modifiedMs ? "a cell is older than one that it has replaced" : undefined;
  const { count, last, canceled, removed } = cell;
  if (count < 1 || last < dot.n) return "a counter cell has no increment";
  if (!covers(vectorClock, { actor: dot.actor, n: last }))
    return "the vector clock does not cover an increment";
  const holds = (n: number): boolean => dot.n <= n && n <= last;
  if (removed !== undefined && !holds(removed.last))
    return "a counter cell has removed increments that it lacks";
  return [...canceled.keys()].every(holds)
    ? undefined
    : "a counter cell has canceled an increment that it lacks";
}

/** See `VectorClock`. */
function isCanonical({ vector, dotCloud }: VectorClock): boolean {
  if (!vector.every(({ actor, n }, i) => n >= 1 && (i === 0 || vector[i - 1]!.actor < actor))) return false;
  for (const [actor, counters] of dotCloud)
    if (!(counters[0]! > contiguousCounter({ vector }, actor) + 1) || !isAscending(counters, (a, b) => a - b))
      return false;
  return true;
}

function isAscending<T>(items: readonly T[], compare: (left: T, right: T) => number): boolean {
  return items.every((item, i) => i === 0 || compare(items[i - 1]!, item) < 0);
}

function byDot(left: { readonly dot: Dot }, right: { readonly dot: Dot }): number {
  return compareDots(left.dot, right.dot);
}

function firstProblem<T>(items: readonly T[], check: (item: T) => string | undefined): string | undefined {
  for (const item of items) {
    const problem = check(item);
    if (problem !== undefined) return problem;
  }
  return undefined;
}
