import {
  earliestClockMs,
  earliestDateMs,
  type Finding,
  MAX_SKEW_MS,
  mayHaveBeenPurged,
  MIN_RETENTION_MS,
  type View,
  type Write,
} from "./key-history.ts";

/**
 * The rules for a read of a last-write-wins value, as a client would apply them (key-history.ts). A put without a
 * context, or with that of a delete or of a read that found nothing, begins a *history*, and other puts continue one.
 */
export function checkLww(view: View): Finding | undefined {
  if (view.read.shown.size > 1) return { kind: "duplicate_sibling", detail: "several values are shown" };
  const winner = view.writes.find((each) => view.shows(each));
  return winner === undefined ? checkMissing(view) : checkWinner(view, winner);
}

/** Nobody removed it, so it exists: some delete or expiry must come after every put. */
function checkMissing(view: View): Finding | undefined {
  const puts = view.due.filter((each) => each.kind === "put" && !mayLoseToDelete(view, each));
  const isLast = (end: Write): boolean =>
    (end.kind === "delete" || view.mayHaveExpired(end)) && !puts.some((put) => view.follows(put, end));
  if (puts.length === 0 || view.writes.some(isLast)) return undefined;
  return {
    kind: "acknowledged_write_lost",
    detail: `${puts.at(-1)!.id} is missing, although nobody removed it`,
  };
}

function checkWinner(view: View, winner: Write): Finding | undefined {
  const { id } = winner;
  if (view.mustHaveExpired(winner))
    return { kind: "expired_value_returned", detail: `${id} is shown after its expiry` };
  for (const write of view.due) {
    // Even a put that loses to a delete has replaced what it had seen.
    const hasReplaced = write !== winner && view.hasSeen(write, winner) && !view.mayActTwice(winner);
    const hides =
      view.follows(write, winner) && !mayLoseToDelete(view, write) && !mayHaveBeenPurged(view, write, winner);
    if (hasReplaced || hides)
      return { kind: "later_write_hidden", detail: `${id} hides the later ${write.kind} ${write.id}` };
    if (write.kind === "delete" && endsHistory(view, write, winner))
      return { kind: "delete_undone", detail: `${id} has undone the delete ${write.id}` };
  }
  const earlier = view.findReadWithout(winner, winner.effects[0]!);
  if (earlier === undefined || view.mayHaveExpired(winner, undefined, earlier)) return undefined;
  const mayStopHiding = (each: Write): boolean =>
    each !== winner &&
    each.startMs < earlier.endMs &&
    !view.follows(winner, each) &&
    (mayLoseToDelete(view, each) || mayHaveBeenPurged(view, each, winner));
  if (view.writes.some(mayStopHiding)) return undefined;
  return {
    kind: "superseded_value_resurrected",
    detail: `${id} is back, after it was gone at ${earlier.endMs}`,
  };
}

/** The earliest put from which this one has got its context, through the responses of puts alone. Both have one history. */
function firstOfChain(put: Write): Write {
  const writer = put.context?.writer;
  return writer?.kind === "put" ? firstOfChain(writer) : put;
}

/**
 * A put with a context loses to a delete since its history began. If the context stems from a read, that must be a delete
 * since that read, or one that the read has missed.
 */
function mayLoseToDelete(view: View, put: Write): boolean {
  if (put.kind === "delete" || put.context === undefined) return false;
  const first = firstOfChain(put);
  const { read, writer: beginning = first } = first.context ?? {};
  return view.writes.some((end) => {
    if (end.kind !== "delete") return false;
    if (read === undefined)
      return end === beginning ? view.mayHaveTwoDates(end) : !view.follows(beginning, end);
    const endMs = view.datedByMs(end);
    if (endMs >= read.startMs) return true;
    if (view.hasSeen(first, end) && !view.mayHaveTwoDates(end)) return false;
    return view.latestClockMs(endMs) >= earliestOriginMs(view, put) && view.allows("built on a deleted base");
  });
}

/** Whether the put continues a history that certainly began before the delete. */
function endsHistory(view: View, end: Write, put: Write): boolean {
  if (put.context === undefined) return false;
  const beganMs = latestBeginning(view, put);
  if (beganMs >= end.startMs) return false;
  if (view.latestClockMs(beganMs) >= earliestDateMs(end) && view.allows("clock skew")) return false;
  const isLate = view.latestClockMs(view.actsUntilMs(put)) >= earliestClockMs(end) + MIN_RETENTION_MS;
  // The tombstone of a value with a TTL stops counting when it could be swept, even in a record that stays.
  const isGone = view.causes.wasPurged || view.writes.some((each) => view.mayHaveExpired(each));
  return !(isLate && isGone && view.allows("forgotten removal")) && !mayHaveBeenPurged(view, end, put);
}

function earliestOriginMs(view: View, put: Write): number {
  const first = firstOfChain(put);
  const { ids, read, writer = first } = first.context ?? {};
  if (read === undefined) return earliestDateMs(writer);
  const shown = view.writes.find(({ id }) => ids!.includes(id));
  return shown === undefined ? read.startMs + read.minOffsetMs - MAX_SKEW_MS : earliestOriginMs(view, shown);
}

/** In virtual time. A put continues the youngest history that its read has met, even if that one was hidden. */
function latestBeginning(view: View, put: Write): number {
  const first = firstOfChain(put);
  const { ids, read, writer = first } = first.context ?? {};
  if (read === undefined) return view.actsUntilMs(writer);
  if (ids!.length === 0) return read.endMs;
  const beginnings = view.writes
    .filter(({ kind, startMs }) => kind === "put" && startMs < read.endMs)
    .filter((each) => !firstOfChain(each).context?.read?.shown.size)
    .map((each) => Math.min(latestBeginning(view, each), read.endMs));
  return Math.max(...beginnings);
}
