import type { Violation } from "./checker.ts";
import type { Write } from "./history.ts";

/**
 * The checker for anything that can be read as a set of uniquely named elements: the members of a set, the
 * fields of a map, the items of a collection, the increments of a counter, or the only value of a key. Each
 * element is added once, and is removed only after its add was acknowledged.
 */
export interface Element {
  readonly name: string;
  readonly add: Call;
  /** Includes the calls that set a TTL. For a put with a TTL, that is the add itself. */
  readonly removes: readonly Call[];
}

export interface Call extends Pick<Write, "startedMs" | "endedMs" | "status"> {
  /** Set if the call makes the element expire after this time instead of removing it at once. */
  readonly ttlMs?: number | undefined;
}

/** Times are from `performance.now()`. */
export type Interval = Pick<Call, "startedMs" | "endedMs">;

export interface ElementsRead extends Interval {
  readonly key: string;
  /** An element that took effect twice is listed twice. */
  readonly names: readonly string[];
  /** Set if the data was restored from this backup. It reflects no later writes, but it continues to expire. */
  readonly backup?: Interval | undefined;
}

/** How far cluster time, which the nodes estimate from each other's clocks, may be from this machine's clock. */
const CLOCK_ERROR_MS = 1_000;

/** The read must have used a quorum that overlaps those of all writes. */
export function checkElements(read: ElementsRead, elements: readonly Element[]): Violation[] {
  const { key, names } = read;
  const violations: Violation[] = [];
  const report = (kind: Violation["kind"], detail: string): void =>
    void violations.push({ kind, key, detail });
  const unknown = new Set(names);
  for (const element of elements) {
    const { name, add } = element;
    unknown.delete(name);
    const count = names.filter((each) => each === name).length;
    const expected = expectedState(element, read);
    if (count > 1) report("duplicate", `${name} is present ${count} times`);
    if (count > 0 && add.status === "fail")
      report("rejected", `${name} is present, but its write was reported as failed`);
    if (count > 0 && expected === "absent") report("resurrected", `${name} was removed or has expired`);
    if (count === 0 && expected === "present") report("lost", `acknowledged element ${name} is missing`);
  }
  for (const name of unknown) report("unknown", `${name} was never added`);
  return violations;
}

/** Returns "either" if a write is indeterminate, or if a write or the expiry is concurrent with the read. */
export function expectedState(
  { add, removes }: Element,
  read: ElementsRead,
): "present" | "absent" | "either" {
  const { startedMs, endedMs } = read.backup ?? read;
  const isComplete = (call: Call): boolean => call.status === "ok" && call.endedMs < startedMs;
  const hasRemoved = (call: Call): boolean =>
    isComplete(call) &&
    (call.ttlMs === undefined || call.endedMs + call.ttlMs + CLOCK_ERROR_MS < read.startedMs);
  const mayHaveRemoved = (call: Call): boolean =>
    call.status !== "fail" &&
    call.startedMs < endedMs &&
    (call.ttlMs === undefined || call.startedMs + call.ttlMs - CLOCK_ERROR_MS < read.endedMs);
  if (removes.some(hasRemoved)) return "absent";
  return isComplete(add) && !removes.some(mayHaveRemoved) ? "present" : "either";
}

/** Checks that a range read returned its items, which have ASCII names, in ascending order. */
export function checkOrder({ key, names }: Pick<ElementsRead, "key" | "names">): Violation[] {
  const index = names.findIndex((name, i) => i > 0 && name < names[i - 1]!);
  return index < 0 ? [] : [{ kind: "unordered", key, detail: `${names[index]} follows ${names[index - 1]}` }];
}
