import { earliestClockMs, type Effect, type Finding, type View, type Write } from "./key-history.ts";

/** The rules for a read of a document, as a client would apply them (key-history.ts). */
export function checkDocument(view: View): Finding | undefined {
  for (const write of view.writes)
    for (const effect of write.effects) {
      const times = view.read.shown.get(effect.token) ?? 0;
      const kind = times === 0 ? checkMissing(view, write, effect) : checkShown(view, write, effect, times);
      if (kind !== undefined) return { kind, detail: `${effect.token} is shown ${times} times` };
    }
  return undefined;
}

/** Nobody removed it, so it exists. A `take` that finds nothing leaves nothing. */
function checkMissing(view: View, write: Write, effect: Effect): Finding["kind"] | undefined {
  if (effect.kind === "take" || !view.due.includes(write)) return undefined;
  const mayRemove = (other: Write): boolean => {
    if (other === write || !covers(other, effect)) return false;
    // These replace what is earlier. An unset removes only what it finds.
    if (isEnd(other) || effect.kind === "value") return !view.follows(write, other);
    return other.kind !== "if_new" && write.startMs < view.actsUntilMs(other);
  };
  if (view.writes.some(mayRemove) || view.mayHaveExpired(write, promisedUntilMs(view, write)))
    return undefined;
  if (wasBuiltOnEnded(view, write) || (hasExpired(view) && view.hasRunTwice(write))) return undefined;
  if (effect.kind !== "increment") return "acknowledged_write_lost";
  return mayLoseCounter(view, write, effect) ? undefined : "increment_lost";
}

/** The expiry in the write's response. An update that was not told one has joined a document of unknown lifetime. */
function promisedUntilMs(view: View, write: Write): number {
  const told = write.attempts.flatMap(({ expiresAtMs }) => expiresAtMs ?? []);
  if (told.length > 0) return Math.min(...told);
  const bases = write.kind === "put" ? [write] : view.writes.filter(({ kind }) => kind !== "renewal");
  return Math.min(...bases.map((each) => earliestClockMs(each) + (each.ttlMs ?? Infinity)));
}

/** Exception 2: the update has changed a document that a put or delete, which it did not know of, had ended. */
function wasBuiltOnEnded(view: View, write: Write): boolean {
  const untilMs = view.actsUntilMs(write);
  const hasBase = (end: Write): boolean =>
    view.writes.some(
      (base) =>
        base !== end &&
        base !== write &&
        base.effects.length > 0 &&
        base.startMs < untilMs &&
        !view.follows(base, end),
    );
  const isUnknown = (end: Write): boolean => !view.hasSeen(write, end) || view.hasRunTwice(end);
  return (
    write.kind !== "put" &&
    view.writes.some((end) => end !== write && isEnd(end) && isUnknown(end) && hasBase(end)) &&
    view.allows("exception 2")
  );
}

/** Whether another side, which did not know of the increment, can have dropped the counter and forgotten that. */
function mayLoseCounter(view: View, write: Write, effect: Effect): boolean {
  const unaware = view.writes.filter((each) => each !== write && !view.hasSeen(each, write));
  if (unaware.length > 0 && hasExpired(view) && view.allows("exception 3")) return true;
  const { markers, idleMs } = view.causes.memory;
  const hasTooManyMarkers = view.writes.filter(({ effects }) => effects.some(isAmount)).length > markers;
  const isForgotten = (unset: Write): boolean =>
    hasTooManyMarkers || view.latestClockMs(view.read.endMs) - earliestClockMs(unset) >= idleMs / 4;
  return (
    unaware.some((each) => covers(each, effect) && !view.hasSeen(write, each) && isForgotten(each)) &&
    view.allows("exception 5")
  );
}

/** An increment counts once, and what was gone stays gone. */
function checkShown(view: View, write: Write, effect: Effect, times: number): Finding["kind"] | undefined {
  if (times > 1 && !(times <= write.runs.length && mayBeForgotten(view, write) && view.hasRunTwice(write)))
    return "update_applied_twice";
  const remover = view.due.find(
    (each) =>
      each !== write &&
      each.kind !== "if_new" &&
      covers(each, effect) &&
      (view.hasSeen(each, write) ||
        (isEnd(each) && view.follows(each, write) && !mayBeMerged(view, write, each))) &&
      !(each.kind !== "delete" && hasExpired(view) && view.allows("exception 3")),
  );
  if (remover !== undefined && !view.hasRunTwice(write))
    return isEnd(remover) ? "delete_undone" : "removed_element_resurrected";
  // A concurrent value can hide a value for a while.
  if (effect.kind === "value" || view.findReadWithout(write, effect) === undefined) return undefined;
  if (hasExpired(view) && view.allows("exception 3")) return undefined;
  const isUndone = (end: Write): boolean =>
    isEnd(end) && !view.hasSeen(end, write) && mayBeMerged(view, write, end);
  return view.writes.some(isUndone) ? undefined : "removed_element_resurrected";
}

/** Exception 1: a document remembers only so many requests, for a day. */
function mayBeForgotten(view: View, write: Write): boolean {
  const { requests, idleMs } = view.causes.memory;
  const since = view.writes.filter((each) => each !== write && view.actsUntilMs(each) > write.startMs);
  return since.length >= requests || view.latestClockMs(view.read.endMs) - earliestClockMs(write) >= idleMs;
}

/** Exception 4: the write's document has merged with one that was created after `end`, unaware of both. */
function mayBeMerged(view: View, write: Write, end: Write): boolean {
  const mayCreateLater = (each: Write): boolean =>
    (each.kind === "update" || each.kind === "if_new") && each !== write && !view.follows(end, each);
  const merges = (each: Write): boolean => !isEnd(each) && each !== write && !view.hasSeen(each, end);
  return view.writes.some(mayCreateLater) && view.writes.some(merges) && view.allows("exception 4");
}

/** Whether some node can have taken the document for expired. */
function hasExpired(view: View): boolean {
  return view.writes.some((each) => each.kind !== "renewal" && view.mayHaveExpired(each));
}

function isAmount({ kind }: Effect): boolean {
  return kind === "increment" || kind === "take";
}

function isEnd({ kind }: Write): boolean {
  return kind === "put" || kind === "delete";
}

function covers({ removes }: Write, { path }: Effect): boolean {
  return removes.some((prefix) => path.startsWith(prefix));
}
