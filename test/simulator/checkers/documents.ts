import {
  earliestClockMs,
  type Effect,
  type Finding,
  type Run,
  type View,
  type Write,
} from "./key-history.ts";

/** The rules for a read of a document, as a client would apply them (key-history.ts). */
export function checkDocument(view: View): Finding | undefined {
  for (const write of view.writes)
    for (const effect of write.effects) {
      const times = view.read.shown.get(effect.token) ?? 0;
      const kind = times === 0 ? checkMissing(view, write, effect) : checkShown(view, write, effect, times);
      if (kind !== undefined) return { kind, detail: `${effect.token} is shown ${times} times` };
    }
  // Of two puts, one wins whole.
  const puts = view.writes.filter((each) => each.kind === "put" && view.shows(each));
  for (const [i, a] of puts.entries())
    for (const b of puts.slice(i + 1))
      if (!mayBeMerged(view, a, b) && !mayBeMerged(view, b, a))
        return { kind: "delete_undone", detail: `the puts ${a.id} and ${b.id} are shown together` };
  return undefined;
}

/** Nobody removed it, so it exists. A `take` that finds nothing leaves nothing. */
function checkMissing(view: View, write: Write, effect: Effect): Finding["kind"] | undefined {
  if (effect.kind === "take" || !view.due.includes(write)) return undefined;
  if (mayBeRemoved(view, write, effect, new Set())) return undefined;
  const untilMs = promisedUntilMs(view, write);
  if (view.mayHaveExpired(write, untilMs) || mayMeetLaterCreation(view, write, untilMs)) return undefined;
  if (wasBuiltOnEnded(view, write) || (mayHaveExpiredAnywhere(view, write) && view.mayActTwice(write)))
    return undefined;
  if (effect.kind !== "increment") return "acknowledged_write_lost";
  return mayLoseCounter(view, write, effect) ? undefined : "increment_lost";
}

/** A put explains a loss only if it is shown, or may have gone itself. `visited` has the puts that were tried. */
function mayBeRemoved(view: View, write: Write, effect: Effect, visited: Set<Write>): boolean {
  visited.add(write);
  return view.writes.some((other) => {
    if (visited.has(other) || !covers(other, effect)) return false;
    // An unset removes only what it finds. The others replace what is earlier.
    if (!isPutOrDelete(other) && effect.kind !== "value")
      return other.kind !== "if_new" && write.startMs < view.actsUntilMs(other);
    if (view.follows(write, other)) return false;
    if (other.kind !== "put" || view.shows(other) || view.mayHaveExpired(other)) return true;
    return mayBeRemoved(view, other, other.effects[0]!, visited);
  });
}

/** The expiry in the write's response. An update that was not told one has joined a document of unknown lifetime. */
function promisedUntilMs(view: View, write: Write): number {
  const told = write.attempts.flatMap(({ expiresAtMs }) => expiresAtMs ?? []);
  if (told.length > 0) return Math.min(...told);
  const bases = write.kind === "put" ? [write] : view.writes.filter(({ kind }) => kind !== "renewal");
  return Math.min(...bases.map((each) => earliestClockMs(each) + (each.ttlMs ?? Infinity)));
}

/**
 * Whether a node whose time was past `untilMs` has created a document that the write did not see. That document is
 * dated after this one's expiry, and so replaces it as soon as the two meet.
 */
function mayMeetLaterCreation(view: View, write: Write, untilMs: number): boolean {
  const isLate = (other: Write, { endMs, maxOffsetMs, hasBase }: Run): boolean => {
    if (hasBase === true || endMs >= view.read.endMs || endMs + maxOffsetMs < untilMs) return false;
    const attempts = other.attempts.filter((each) => each.startMs <= endMs && endMs <= each.endMs);
    return !view.hasSeen(write, { ...other, attempts });
  };
  return (
    view.writes.some(
      (other) => other !== write && other.kind === "update" && other.runs.some((run) => isLate(other, run)),
    ) && view.allows("clock skew")
  );
}

/** Exception 2: the update has changed a document that a put or delete, which it did not know of, had ended. */
function wasBuiltOnEnded(view: View, write: Write): boolean {
  const untilMs = view.actsUntilMs(write);
  const hasBase = (end: Write): boolean =>
    view.writes.some(
      (base) =>
        (base !== end || view.mayHaveTwoDates(end)) &&
        base !== write &&
        base.effects.length > 0 &&
        base.startMs < untilMs &&
        !view.follows(base, end),
    );
  const isUnknown = (end: Write): boolean => !view.hasSeen(write, end) || view.mayHaveTwoDates(end);
  return (
    write.kind !== "put" &&
    view.writes.some((end) => end !== write && isPutOrDelete(end) && isUnknown(end) && hasBase(end)) &&
    view.allows("built on a deleted base")
  );
}

/** Whether another side, which did not know of the increment, can have dropped the counter and forgotten that. */
function mayLoseCounter(view: View, write: Write, effect: Effect): boolean {
  const unaware = view.writes.filter(
    (each) => each !== write && !view.hasSeen(each, write) && !view.hasSeen(write, each),
  );
  if (unaware.length > 0 && mayHaveExpiredAnywhere(view, write) && view.allows("local expiry")) return true;
  const { markers, idleMs } = view.causes.memory;
  const hasTooManyMarkers = view.writes.filter(({ effects }) => effects.some(isAmount)).length > markers;
  const isForgotten = (unset: Write): boolean =>
    hasTooManyMarkers || view.latestClockMs(view.read.endMs) - earliestClockMs(unset) >= idleMs / 4;
  return (
    unaware.some((each) => covers(each, effect) && isForgotten(each)) && view.allows("forgotten removal")
  );
}

/** An increment counts once, and what was gone stays gone. */
function checkShown(view: View, write: Write, effect: Effect, times: number): Finding["kind"] | undefined {
  if (times > 1 && !(times <= write.runs.length && mayHaveLeftLog(view, write) && view.mayActTwice(write)))
    return "update_applied_twice";
  const remover = view.due.find(
    (each) =>
      each !== write &&
      each.kind !== "if_new" &&
      covers(each, effect) &&
      (view.hasSeen(each, write) ||
        (isPutOrDelete(each) && view.follows(each, write) && !mayBeMerged(view, write, each))) &&
      !(each.kind !== "delete" && mayHaveExpiredAnywhere(view, write) && view.allows("local expiry")),
  );
  if (remover !== undefined && !view.mayActTwice(write))
    return isPutOrDelete(remover) ? "delete_undone" : "removed_element_resurrected";
  // A concurrent value can hide a value for a while.
  if (effect.kind === "value" || view.findReadWithout(write, effect) === undefined) return undefined;
  if (mayHaveExpiredAnywhere(view, write) && view.allows("local expiry")) return undefined;
  const isUndone = (end: Write): boolean =>
    isPutOrDelete(end) && !view.hasSeen(end, write) && mayBeMerged(view, write, end);
  return view.writes.some(isUndone) ? undefined : "removed_element_resurrected";
}

/** Exception 1: a document remembers only so many requests, for a day. */
function mayHaveLeftLog(view: View, write: Write): boolean {
  const { requests, idleMs } = view.causes.memory;
  const since = view.writes.filter((each) => each !== write && !view.follows(write, each));
  return since.length >= requests || view.latestClockMs(view.read.endMs) - earliestClockMs(write) >= idleMs;
}

/** Exception 4: the write's document has merged with one that was created after `end`, unaware of both. */
function mayBeMerged(view: View, write: Write, end: Write): boolean {
  const mayCreateLater = (each: Write): boolean =>
    (each.kind === "update" || each.kind === "if_new") && each !== write && !view.follows(end, each);
  const merges = (each: Write): boolean => !isPutOrDelete(each) && each !== write && !view.hasSeen(each, end);
  return view.writes.some(mayCreateLater) && view.writes.some(merges) && view.allows("merged updates");
}

/** Whether some node can have taken the write's document for expired. One that had ended before does not count. */
function mayHaveExpiredAnywhere(view: View, write: Write): boolean {
  const ends = view.due.filter((end) => isPutOrDelete(end) && (end === write || view.hasSeen(write, end)));
  return view.writes.some(
    (each) =>
      each.kind !== "renewal" && view.mayHaveExpired(each) && !ends.some((end) => view.follows(end, each)),
  );
}

function isAmount({ kind }: Effect): boolean {
  return kind === "increment" || kind === "take";
}

function isPutOrDelete({ kind }: Write): boolean {
  return kind === "put" || kind === "delete";
}

function covers({ removes }: Write, { path }: Effect): boolean {
  return removes.some((prefix) => path.startsWith(prefix));
}
