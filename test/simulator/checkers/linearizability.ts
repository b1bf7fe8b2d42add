/**
 * C1: searches for an order of one key's requests that respects real time and in which each gets the reply that it
 * got (Wing and Gong 1993, with the memoization of Lowe 2017). It knows nothing of the protocol.
 */

/** A key's value. The bounds on its expiry, in cluster time, differ if no response has told it. */
export interface Value {
  readonly text: string;
  readonly minExpiryMs: number;
  readonly maxExpiryMs: number;
}

export const MISMATCH = Symbol("mismatch");

export interface Operation {
  readonly label: string;
  /**
   * - "write", "read": an answered conditional request that did or did not change the value.
   * - "uncertain": a conditional request that took effect before its end, or never.
   * - "ordered get": a plain get that must come after every request that was answered, as a Redis GET does.
   * - "majority get": a plain get, which must come after acknowledged writes, but may lag behind other requests.
   * - "sloppy get": a plain get that may return any earlier value.
   */
  readonly kind: "write" | "read" | "uncertain" | "ordered get" | "majority get" | "sloppy get";
  /** In virtual time. */
  readonly startMs: number;
  readonly endMs: number;
  /** The lowest cluster time that any node read since the start, and the highest that any had read by the end. */
  readonly minClockMs: number;
  readonly maxClockMs: number;
  /** An operation that must come earlier, although the two overlap. */
  readonly follows?: Operation;
  /** Returns the value afterwards, or `MISMATCH` if this value would have led to another reply. */
  step(value: Value | undefined): Value | undefined | typeof MISMATCH;
}

export type Verdict =
  | { readonly kind: "linearizable" | "too large" }
  /** `detail` names the first request that the longest legal order cannot explain. */
  | { readonly kind: "not linearizable"; readonly detail: string };

/** Each uncertain request can double the number of states. */
const MAX_STATES = 200_000;

/** The key starts without a value. Expiry is a step of its own, which some clock must have reached. */
export function checkLinearizable(history: readonly Operation[]): Verdict {
  const steps = history
    .toSorted((a, b) => Number(a.kind === "uncertain") - Number(b.kind === "uncertain") || a.endMs - b.endMs)
    .map((operation, i) => ({ operation, bit: 1n << BigInt(i), earlier: 0n, later: 0n }));
  for (const a of steps)
    for (const b of steps)
      if (mustPrecede(a.operation, b.operation)) {
        b.earlier |= a.bit;
        a.later |= b.bit;
      }
  const answered = steps.reduce(
    (all, each) => (each.operation.kind === "uncertain" ? all : all | each.bit),
    0n,
  );
  /** By answered operations and value: the sets of uncertain operations with which the search has been there. */
  const visited = new Map<string, bigint[]>();
  let states = 0;
  let best = { remaining: Infinity, detail: "" };

  function extend(done: bigint, value: Value | undefined): boolean {
    const open = steps.filter(({ bit, later }) => (done & (bit | later)) === 0n);
    const required = open.filter(({ bit }) => (answered & bit) !== 0n);
    if (required.length === 0) return true;
    const name = `${done & answered} ${value?.text} ${value?.minExpiryMs} ${value?.maxExpiryMs}`;
    const before = visited.get(name) ?? [];
    // Having used fewer uncertain operations leaves more options.
    if (before.some((each) => (each & ~done) === 0n) || ++states > MAX_STATES) return false;
    visited.set(name, [...before, done]);
    if (required.length < best.remaining) {
      const detail = `no order explains ${required[0]!.operation.label} after the value ${value?.text ?? "none"}`;
      best = { remaining: required.length, detail };
    }
    const openBits = open.reduce((all, { bit }) => all | bit, 0n);
    for (const { operation, bit, earlier } of open) {
      if ((earlier & answered & ~done) !== 0n) continue;
      const next = apply(operation, value);
      if (next === MISMATCH || (operation.kind === "uncertain" && next === value)) continue;
      if (extend(done | bit, next)) return true;
      // Taking a read early rules nothing out, unless it ends the chance of an uncertain operation.
      if (operation.kind !== "write" && next === value && (earlier & openBits) === 0n) return false;
    }
    const mayExpire = required.every(
      ({ operation }) => operation.maxClockMs >= (value?.minExpiryMs ?? Infinity),
    );
    return mayExpire && extend(done, undefined);
  }

  if (extend(0n, undefined)) return { kind: "linearizable" };
  return states > MAX_STATES ? { kind: "too large" } : { kind: "not linearizable", detail: best.detail };
}

function mustPrecede(a: Operation, b: Operation): boolean {
  if (b.follows === a) return true;
  if (a.endMs >= b.startMs || b.kind === "sloppy get") return false;
  // Only a conditional request settles a write that has failed, so that write may still follow a plain get.
  if (b.kind === "ordered get") return a.kind !== "uncertain";
  return b.kind !== "majority get" || a.kind === "write";
}

function apply(operation: Operation, value: Value | undefined): ReturnType<Operation["step"]> {
  if (value === undefined) return operation.step(value);
  const next = value.maxExpiryMs > operation.minClockMs ? operation.step(value) : MISMATCH;
  // A plain get hides an expired value by its own clock, which binds no later request.
  const mayHide = operation.kind.endsWith("get") && value.minExpiryMs <= operation.maxClockMs;
  return mayHide && operation.step(undefined) !== MISMATCH ? value : next;
}
