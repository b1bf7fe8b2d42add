/**
 * Judges the calls on one key by their results and times alone. Whatever its type, a key holds a list of tokens, and
 * each write has a token of its own. A put replaces the list with its token, an append adds it, and a delete empties it.
 */

/** A "clear" deletes what it has listed. */
export type Effect = "read" | "put" | "append" | "delete" | "clear" | "renew";

export type Failure = "not applied" | "maybe applied" | "siblings";

export interface Call {
  readonly name: string;
  readonly effect: Effect;
  readonly token: string;
  readonly startMs: number;
  readonly endMs: number;
  /**
   * "abandoned" must have no effect. From before the call until after its end, the caller's only node was paused, received
   * none of its packets, or knew that it reached no other node.
   */
  readonly outcome: "ok" | "abandoned" | Failure;
  /** The tokens that a read has returned. */
  readonly seen: readonly string[];
}

/** Allows for the delivery of a signal, or of the close of a connection. */
export const DELIVERY_MS = 100;

/**
 * Returns the violations, each starting with its kind. Reads must be current, as they are on exactly three nodes.
 *
 * @param interruptionsMs when a node was killed, paused or resumed amid calls. It may have started an attempt that the
 * caller then gave up, which no rule can stop. So a write that was in flight then may take effect at any later time.
 */
export function checkCalls(calls: readonly Call[], interruptionsMs: readonly number[]): string[] {
  const isSettled = ({ outcome, startMs, endMs }: Call): boolean =>
    outcome === "ok" && !interruptionsMs.some((ms) => startMs - DELIVERY_MS < ms && ms < endMs + DELIVERY_MS);
  const precedes = (a: Call, b: Call): boolean => a.endMs < b.startMs && isSettled(a);
  const writes = calls.filter(
    ({ effect, outcome }) =>
      effect !== "read" && effect !== "renew" && (outcome === "ok" || outcome === "maybe applied"),
  );
  // A concurrent write can hide a value from the listing of a clear, or carry it past the delete.
  const overwrites = (a: Call): boolean =>
    a.effect === "clear"
      ? writes.every((b) => a === b || precedes(a, b) || precedes(b, a))
      : a.effect !== "append";

  function checkRead(read: Call): string | undefined {
    const started = writes.filter(({ startMs }) => startMs < read.endMs);
    const acknowledged = writes.filter(({ outcome, endMs }) => outcome === "ok" && endMs < read.startMs);
    const shown = calls.filter(({ token }) => read.seen.includes(token));
    if (shown.length !== read.seen.length) return "wrong: a token is repeated or unknown";
    for (const write of shown) {
      if (!started.includes(write)) return `late: ${format(write)} took effect`;
      const later = acknowledged.find((each) => precedes(write, each) && overwrites(each));
      if (later !== undefined) return `resurrected: ${format(write)} outlived ${format(later)}`;
    }
    const puts = shown.filter(({ effect }) => effect === "put");
    if (puts.length > 1) return "wrong: two puts were merged";
    const deletes = started.filter(({ effect }) => effect === "delete" || effect === "clear");
    const lost = acknowledged.find((write) => {
      if (shown.includes(write) || deletes.includes(write)) return false;
      if (puts.length === 1) return precedes(puts[0]!, write);
      // An update that creates the key can beat a concurrent put.
      const mayBeBeaten =
        write.effect === "put" && shown.some((each) => !precedes(each, write) && !precedes(write, each));
      return !mayBeBeaten && deletes.every((each) => precedes(each, write));
    });
    return lost && `lost: ${format(lost)} is missing`;
  }

  return calls.flatMap((call) => {
    if (call.outcome === "siblings") return `siblings: ${format(call)}`;
    const violation = call.effect === "read" && call.outcome === "ok" ? checkRead(call) : undefined;
    return violation === undefined ? [] : `${violation}, as ${format(call)} returned [${call.seen.join()}]`;
  });
}

function format({ name, token, startMs, endMs, outcome }: Call): string {
  return `${name} ${token} (${Math.round(startMs)} to ${Math.round(endMs)} ms, ${outcome})`;
}
