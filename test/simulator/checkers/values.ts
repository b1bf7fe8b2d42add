import { earliestClockMs, type Finding, mayHaveBeenPurged, type View, type Write } from "./key-history.ts";

/** The rules for a read of values that keep siblings, as a client would apply them (key-history.ts). */
export function checkValues(view: View): Finding | undefined {
  const missing = view.due.filter((write) => write.kind === "put" && !view.shows(write));
  const removed = missing.length === 0 ? new Set() : findRemoved(view);
  const lost = missing.find((write) => !removed.has(write));
  if (lost !== undefined)
    return { kind: "acknowledged_write_lost", detail: `${lost.id} is missing, although nobody removed it` };
  const shown = view.writes.filter((each) => view.shows(each));
  const [plain, rival] = shown.filter(isPlain);
  if (rival !== undefined)
    return {
      kind: "duplicate_sibling",
      detail: `${plain!.id} and ${rival.id} are siblings without a context`,
    };
  const later =
    plain && view.due.find((each) => mustReplace(view, each, plain) && !mayHaveBeenPurged(view, each, plain));
  if (later !== undefined)
    return { kind: "later_write_hidden", detail: `${plain!.id} hides the later ${later.kind} ${later.id}` };
  for (const write of shown) {
    const kind = "superseded_value_resurrected";
    const remover = findRemover(view, write);
    if (remover !== undefined)
      return { kind, detail: `${write.id} is shown, although ${remover.id} removed it` };
    if (view.mustHaveExpired(write))
      return { kind: "expired_value_returned", detail: `${write.id} is shown after its expiry` };
    const earlier = view.findReadWithout(write, write.effects[0]!);
    if (
      earlier !== undefined &&
      !view.writes.some(
        (each) =>
          each.startMs < earlier.endMs &&
          mayReplace(view, each, write) &&
          mayHaveBeenPurged(view, each, write),
      ) &&
      !(view.mayHaveExpired(write, undefined, earlier) && view.allows("local expiry"))
    )
      return { kind, detail: `${write.id} is back, after it was gone at ${earlier.endMs}` };
  }
  return undefined;
}

function isPlain({ kind, context }: Write): boolean {
  return kind !== "renewal" && context === undefined;
}

/** Of two writes without a context, the later replaces the earlier. Only if it has not seen that one do the clocks matter. */
function mustReplace(view: View, later: Write, earlier: Write): boolean {
  if (!isPlain(later) || !isPlain(earlier) || !view.follows(later, earlier)) return false;
  if (view.hasSeen(later, earlier) && !view.mayActTwice(earlier)) return true;
  return view.actsUntilMs(later) < (view.causes.setBackMs ?? Infinity) || !view.allows("clock skew");
}

function mayReplace(view: View, winner: Write, loser: Write): boolean {
  return winner !== loser && isPlain(winner) && isPlain(loser) && !mustReplace(view, loser, winner);
}

/**
 * The writes that may be missing. Each must lead to a delete, an expired value or one that is shown, through writes
 * that can have replaced one another. So two puts that have both vanished do not explain each other.
 */
function findRemoved(view: View): Set<Write> {
  const removed = new Set<Write>();
  const replacedIds = new Set<string>();
  /** A write without a context can have found whatever began before it ended. */
  let foundUntilMs = -Infinity;
  const mayBeGone = (write: Write): boolean =>
    replacedIds.has(write.id) ||
    write.startMs < foundUntilMs ||
    mayHaveExpired(view, write) ||
    [...removed].some((each) => mayReplace(view, each, write));
  const writes = view.writes.filter(({ kind }) => kind !== "renewal").toReversed();
  for (let count = -1; count < removed.size;) {
    count = removed.size;
    for (const write of writes) {
      if (removed.has(write) || !(write.kind === "delete" || view.shows(write) || mayBeGone(write))) continue;
      removed.add(write);
      if (write.context === undefined) foundUntilMs = Math.max(foundUntilMs, view.actsUntilMs(write));
      for (const id of write.context?.ids ?? []) replacedIds.add(id);
    }
  }
  return removed;
}

/** A value lives for its TTL, and then until the time that any renewal was told which had to find it. */
function mayHaveExpired(view: View, write: Write): boolean {
  if (write.ttlMs === undefined || !view.mayHaveExpired(write)) return false;
  const expiresAtMs = earliestClockMs(write) + write.ttlMs;
  let untilMs = expiresAtMs;
  for (const renewal of view.due) {
    if (renewal.kind !== "renewal" || !view.hasSeen(renewal, write)) continue;
    const { endMs, expiresAtMs: renewedMs = 0 } = renewal.attempts[0]!;
    const isInTime = !view.mayHaveExpired(write, untilMs, {
      ...view.read,
      ...renewal.attempts[0]!,
      peaks: [],
    });
    if (isInTime && (view.latestClockMs(endMs) < untilMs || !view.allows("clock skew")))
      untilMs = Math.max(untilMs, renewedMs);
  }
  if (view.mayHaveExpired(write, untilMs) || view.mayActTwice(write)) return true;
  // A context from a read that took the value for expired covers it.
  const isLate = ({ context }: Write): boolean =>
    context?.readMs !== undefined && view.latestClockMs(context.readMs) >= expiresAtMs;
  return view.writes.some(isLate) && view.allows("local expiry");
}

/** Finds a write that had seen this one, and that the read must reflect. */
function findRemover(view: View, write: Write): Write | undefined {
  const removers = view.writes.filter(
    (each) =>
      each !== write &&
      each.kind !== "renewal" &&
      (view.shows(each) || view.due.includes(each)) &&
      (view.hasSeen(each, write) || (view.isFinal && hasSeenIndirectly(view, each, write))),
  );
  return removers.length > 0 && !view.mayActTwice(write) ? removers[0] : undefined;
}

/** Whether a chain of contexts leads from `later` to `earlier`. The writes in between may have failed. */
function hasSeenIndirectly(view: View, later: Write, earlier: Write): boolean {
  const ids = new Set(later.context?.ids);
  for (const write of view.writes.toReversed())
    if (ids.has(write.id)) for (const id of write.context?.ids ?? []) ids.add(id);
  return ids.has(earlier.id) && !(view.causes.hasLongVector && view.allows("shortened context"));
}
