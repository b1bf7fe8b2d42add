import type { NodeSettings } from "../../../node/core/settings.ts";
import { type Expiry, MAX_CLOCK_SKEW_MS } from "../../../node/core/version/lifetime.ts";
import { recordLimits } from "../../../node/core/version/limits.ts";
import type { Allows } from "./excuses.ts";
import { type Effect, type Finding, haveOneDate, type Request, type Run } from "./key-history.ts";

/**
 * A second oracle for documents, which is stricter than a client can be (documents.ts), because it also knows which
 * executions each one had read, and the responses that were lost. It knows nothing of cells or heads.
 */

export interface DocumentRequest extends Request {
  /** Whether it lacks the time of its first attempt. */
  readonly isUnstamped?: boolean;
  /** Lets a put of the kind `if_new` follow a delete or an expiry. It still explains no loss (documents.ts). */
  readonly ifMissing?: boolean;
}

/** A response. Its cluster time is between `earliestMs` and `latestMs`. */
export interface Read {
  /** How often it shows each token. */
  readonly shown: ReadonlyMap<string, number>;
  /** Both are 0 if the document is missing. */
  readonly lifetime: Expiry;
  readonly earliestMs: number;
  readonly latestMs: number;
}

/** A request has several if it reached coordinators that did not know of each other. Its response may have been lost. */
export interface Execution extends Read, Pick<Run, "laterWrites"> {
  readonly request: DocumentRequest;
  /** Itself and what it had read, transitively. */
  readonly saw: ReadonlySet<Execution>;
  /** The most that any node had added to a TTL by then, because it distrusted the clocks. */
  readonly ttlMarginMs: number;
}

/** What a read certainly includes, and what it may include. */
export interface Past {
  readonly certain: readonly Execution[];
  readonly possible: readonly Execution[];
}

type Rules = Pick<NodeSettings, "maxLoggedRequests" | "documentIdleMs"> & { readonly allows: Allows };

export function signatureOf({ id }: Pick<DocumentRequest, "id">): string {
  return `/by/${id}/ ${id}`;
}

export function checkDocumentRead(read: Read, past: Past, rules: Rules): Finding | undefined {
  const unexplained = new Set(read.shown.keys());
  for (const request of new Set(past.possible.map((each) => each.request))) {
    const runs = past.possible.filter((each) => each.request === request);
    const isIncluded = runs.some((each) => past.certain.includes(each));
    for (const effect of request.effects) {
      const write = { effect, runs, read, past, rules };
      const wrong = unexplained.delete(effect.token) ? checkShown(write) : undefined;
      const kind = wrong ?? (isIncluded && isLost(write) ? lossOf(effect) : undefined);
      if (kind !== undefined)
        return { kind, detail: `${effect.token} is shown ${read.shown.get(effect.token) ?? 0} times` };
    }
  }
  const [unknown] = unexplained;
  if (unknown !== undefined) return { kind: "corrupt_value_served", detail: `${unknown} is shown` };
  const detail = read.shown.size === 0 ? undefined : findWrongLifetime(read, past, rules);
  return detail === undefined ? undefined : { kind: "lifetime_altered", detail };
}

/** Checks that an execution has respected its request, given what it had read. */
export function checkExecution(run: Execution, rules: Rules): Finding | undefined {
  const { request, lifetime, earliestMs } = run;
  const { id, kind, ttlMs, maxAgeMs = Infinity } = request;
  const earlier = [...run.saw].filter((each) => each !== run);
  // Exception 1: a forgotten request is refused because of its stamp, unless it has none or a clock was ahead.
  const isUntimed =
    request.isUnstamped === true ||
    earlier.some(({ latestMs }) => latestMs > earliestMs + 2 * MAX_CLOCK_SKEW_MS);
  const isRepeated = (first: Execution): boolean =>
    first.request === request && !(isUntimed && forgotAttempt(first, [run], earlier, rules));
  if (kind !== "renewal" && earlier.some(isRepeated))
    return { kind: "update_applied_twice", detail: `${id} ran again after reading its result` };
  if (kind === "if_new" && request.ifMissing !== true && earlier.length > 0)
    return { kind: "condition_ignored", detail: `${id} was put although the key was not new` };
  if (!shows(run, run)) return undefined;
  const creates = basesOf(run).length === 0;
  if (kind === "if_exists" && creates)
    return { kind: "condition_ignored", detail: `${id} created the document` };
  const { expiresAtMs, renewableUntilMs } = lifetime;
  const dueMs = Math.min(earliestMs + (ttlMs ?? (creates ? Infinity : 0)), renewableUntilMs);
  if (expiresAtMs < dueMs || (creates && renewableUntilMs < earliestMs + maxAgeMs))
    return { kind: "expired_too_early", detail: `${id} got less than the lifetime that it asked for` };
  return undefined;
}

/** One effect of a request, as one read has it. */
interface Write {
  readonly effect: Effect;
  /** The executions of the request that the read may include. */
  readonly runs: readonly Execution[];
  readonly read: Read;
  readonly past: Past;
  readonly rules: Rules;
}

function checkShown(write: Write): Finding["kind"] | undefined {
  const { effect, runs, read, past } = write;
  const isForgotten = runs.some((a) =>
    runs.some((b) => a !== b && forgotAttempt(a, [b], past.possible, write.rules)),
  );
  if (read.shown.get(effect.token)! > (isForgotten ? runs.length : 1)) return "update_applied_twice";

  // What read as gone stays gone. A `take` that finds nothing leaves nothing.
  const wrote = runs.filter((run) => effect.kind !== "take" || run.shown.has(effect.token));
  const gone = wrote.filter((run) => past.certain.some((each) => hasDropped(each, run, write)));
  const stays = (run: Execution): boolean =>
    !gone.includes(run) && gone.every((other) => actsAsNewRequest(write, run, other));
  if (!wrote.some(stays)) return "removed_element_resurrected";

  // A write ends and expires as a whole, so its signature stands for it. A value that is shown without that stands for itself.
  if (effect.kind !== "signature" && (effect.kind !== "value" || shows(read, runs[0]!))) return undefined;
  if (runs.every((run) => past.certain.some((end) => mustEnd(end, run, write)))) return "delete_undone";
  if (runs.every((run) => finalExpiryMs(run, write) <= read.earliestMs)) return "expired_value_returned";
  return undefined;
}

/** Whether `later` had read `run`, and left the document without this effect. */
function hasDropped(later: Execution, run: Execution, { effect, runs }: Write): boolean {
  if (later === run || !later.saw.has(run)) return false;
  if (removes(later, effect)) return true;
  if (effect.kind !== "value") return !later.shown.has(effect.token);
  // A concurrent value can hide a value, so a missing signature has to show that it is gone. That does not suffice for a
  // request that ran twice, because the merge decides for each of its fields which execution counts.
  const hasValue = [...later.saw].some((each) => {
    const other = effectAt(each, effect.path);
    return other !== undefined && later.shown.has(other.token);
  });
  return !shows(later, run) && (runs.length === 1 || !hasValue);
}

/** A put or delete ends what began before it, whether or not it has read that. Of two puts, one wins whole. */
function mustEnd(end: Execution, run: Execution, { read, past, rules }: Write): boolean {
  if (!isEnd(end) || end.request === run.request || run.saw.has(end)) return false;
  const isRival = run.request.kind === "put" && shows(read, end);
  if (!isRival && [...run.saw].some((each) => mayBeginAfter(each, end))) return false;
  // Exception 4: two creations that an update has merged are one document, which began with the later one.
  const isMerged = (a: Execution, b: Execution): boolean =>
    past.possible.some(
      ({ saw }) =>
        saw.has(a) && !saw.has(b) && [...saw].some((each) => !isEnd(each) && mayBeginAfter(each, b)),
    );
  return !((isMerged(run, end) || (isRival && isMerged(end, run))) && rules.allows("merged updates"));
}

function mayBeginAfter(run: Execution, end: Execution): boolean {
  return mayCreate(run) && run.latestMs >= end.earliestMs;
}

/** The latest time to which requests can have prolonged the document without a gap. */
function finalExpiryMs(run: Execution, { past, rules }: Write): number {
  const parts = new Set([run]);
  let untilMs = 0;
  for (const part of parts) {
    untilMs = Math.max(untilMs, part.lifetime.expiresAtMs);
    const joins = (each: Execution): boolean =>
      each.earliestMs < untilMs ||
      ((mayShareOrigin(each, part) || mayBeDatedInto(part, each)) && rules.allows("clock skew"));
    for (const each of past.possible)
      if (each.request.kind === "renewal" ? shows(each, part) : joins(each)) parts.add(each);
  }
  return untilMs;
}

/**
 * A creation is dated no earlier than what it has read. So if a document is emptied and the clocks are set back, two
 * updates that miss each other create it with the same date, and are merged although the first has expired in between.
 */
function mayShareOrigin(a: Execution, b: Execution): boolean {
  if (a.saw.has(b) || b.saw.has(a) || !mayCreate(a) || !mayCreate(b)) return false;
  return [...a.saw].some((read) => b.saw.has(read) && read.latestMs > a.earliestMs);
}

/**
 * For the same reason, a creation can be dated after its own expiry, if cluster time has gone back by more than its TTL.
 * It is then merged with the document that a concurrent update or renewal has kept alive until that date.
 */
function mayBeDatedInto(creation: Execution, other: Execution): boolean {
  if (creation.saw.has(other) || other.saw.has(creation) || !mayCreate(creation) || isEnd(other))
    return false;
  const untilMs = creation.lifetime.expiresAtMs + MAX_CLOCK_SKEW_MS;
  return [...creation.saw].some(
    (read) => read !== creation && read.latestMs > untilMs && other.lifetime.expiresAtMs > read.earliestMs,
  );
}

function lossOf({ kind }: Effect): Finding["kind"] {
  return kind === "increment" || kind === "take" ? "increment_lost" : "acknowledged_write_lost";
}

/** Nobody removed it, so it exists. */
function isLost(write: Write): boolean {
  const { effect, runs, read, past } = write;
  if (read.shown.has(effect.token)) return false;
  // A write ends or expires as a whole, which its signature is checked for.
  if (effect.kind !== "signature" && !shows(read, runs[0]!)) return false;
  if (effect.kind === "value") return isValueLost(write);
  if (effect.kind === "take" && !runs.every((run) => foundIncrement(run, write))) return false;
  // If an earlier response lacked it, that one has been checked.
  const isRemoved = (run: Execution): boolean =>
    past.possible.some(
      (each) =>
        each.saw.has(run) &&
        ((each !== run && removes(each, effect)) ||
          (each.shown !== read.shown && !each.shown.has(effect.token))),
    );
  if (runs.some(isRemoved)) return false;
  // An execution that has expired does not take one in a later document with it.
  const hasExpired = (run: Execution): boolean =>
    mayHaveExpired(run, write) &&
    !runs.some((each) => past.certain.includes(each) && beganAfterExpiry(each, run, "earliestMs"));
  if (effect.kind === "signature" || runs.length > 1)
    if (runs.some((run) => wasBuiltOnEnded(run, run, write) || hasExpired(run))) return false;
  return (
    effect.kind === "signature" || effect.kind === "member" || !runs.some((run) => lostItsCounter(run, write))
  );
}

/** A field that nobody has unset has a value, and that is not from an earlier write. */
function isValueLost({ effect, runs, read, past }: Write): boolean {
  const writers = past.possible.filter((each) => effectAt(each, effect.path)?.kind === "value");
  const successors = new Set(runs);
  for (const run of successors)
    for (const each of writers) if (each.saw.has(run) || each.request === run.request) successors.add(each);
  const unsets = past.possible.filter((each) => removes(each, effect) && !writers.includes(each));
  for (const run of successors)
    if (!shows(read, run) || unsets.some((each) => each !== run && each.saw.has(run))) return false;
  const earliestMs = Math.min(...runs.map((run) => run.earliestMs));
  return !writers.some(
    (each) => read.shown.has(effectAt(each, effect.path)!.token) && each.latestMs >= earliestMs,
  );
}

/** A simulated `take` is smaller than any increment, so it counts if it has found one. */
function foundIncrement(run: Execution, { effect, read }: Write): boolean {
  return [...run.saw].some((each) => {
    const found = effectAt(each, effect.path);
    return found?.kind === "increment" && read.shown.has(found.token) && run.shown.has(found.token);
  });
}

/** Exception 1: a retry that cannot find its first attempt may act as a new request. `other` has been replaced or has expired. */
function actsAsNewRequest(write: Write, run: Execution, other: Execution): boolean {
  const { effect, past, rules } = write;
  if (!rules.allows("repeated retry")) return false;
  const droppers = past.certain.filter((each) => hasDropped(each, other, write));
  // A side that has both executions can forget one before it learns that the other is gone.
  const isForgotten = [run, other].some((each) => forgotAttempt(each, droppers, past.possible, rules));
  if (run.request.kind === "put" || isForgotten || forgotAttempt(other, [run], past.possible, rules))
    return true;
  if (beganAfterExpiry(run, other, "latestMs")) return true;
  const replacedMore = (each: Execution): boolean =>
    isEnd(each) || (effect.kind === "value" && each !== run && effectAt(each, effect.path) !== undefined);
  return [...run.saw].some((each) => !other.saw.has(each) && replacedMore(each));
}

/** Whether `run` wrote to a document that was created after that of `other` was to expire. */
function beganAfterExpiry(run: Execution, other: Execution, time: "earliestMs" | "latestMs"): boolean {
  return run !== other && [run, ...basesOf(run)].every((each) => each[time] >= other.lifetime.expiresAtMs);
}

/** Exception 1: a document remembers only so many requests, for a day. It forgot `run` before it met any of `others`. */
function forgotAttempt(
  run: Execution,
  others: readonly Execution[],
  history: readonly Execution[],
  rules: Rules,
): boolean {
  return (
    rules.allows("repeated retry") &&
    history.some(
      ({ saw, latestMs }) =>
        saw.has(run) &&
        !others.some((each) => saw.has(each)) &&
        (saw.size - run.saw.size >= rules.maxLoggedRequests ||
          latestMs - run.earliestMs >= rules.documentIdleMs),
    )
  );
}

/** Exception 2: a put or delete that `run` did not know of removes everything earlier, and what was built on it. */
function wasBuiltOnEnded(run: Execution, base: Execution, { past, rules }: Write): boolean {
  const parts = rules.allows("built on a deleted base") ? [base, ...basesOf(base)] : [run];
  const beganMs = Math.min(...parts.map(({ earliestMs }) => earliestMs));
  // To know one attempt is to know all with its date. But each drops the counters that it has read, and only the
  // log tells which those can be.
  const isKnown = (end: Execution): boolean =>
    run.saw.has(end) ||
    (!(end.saw.has(base) && (base === run || forgotAttempt(base, [run], past.possible, rules))) &&
      [...run.saw].some((each) => each.request === end.request && haveOneDate([each, end])));
  return past.possible.some(
    (end) => isEnd(end) && end.request !== run.request && !isKnown(end) && beganMs <= end.latestMs,
  );
}

/** Exception 3: each side judges expiry alone, by its own time and the renewals that it has heard of. */
function mayHaveExpired(run: Execution, { read, past, rules }: Write): boolean {
  const heard = past.certain.filter(
    (each) => each.saw.has(run) && each.shown !== read.shown && shows(each, run),
  );
  const untilMs = Math.max(...[run, ...heard].map(({ lifetime }) => lifetime.expiresAtMs));
  const isLate = ({ latestMs }: Read): boolean => latestMs >= untilMs;
  return isLate(read) || (past.possible.some(isLate) && rules.allows("clock skew"));
}

/** Whether `run` added to a counter that another side has dropped. */
function lostItsCounter(run: Execution, write: Write): boolean {
  const { effect, past, rules } = write;
  const elsewhere = past.possible.filter(({ saw }) => !saw.has(run));
  const earlier = [...run.saw].filter(
    (each) => each !== run && (effectAt(each, effect.path) ?? removes(each, effect)) !== false,
  );
  // Exception 3: if L has written an expired document anew, its old fields can be gone.
  const hasExpired = (base: Execution): boolean =>
    elsewhere.some(
      (each) => each.saw.has(base) && each.latestMs >= base.lifetime.expiresAtMs && !shows(each, base),
    );
  // Exception 5: after an unset, the other side's increments survive for a quarter of a day, and so many more removals.
  const isRemovalForgotten = elsewhere.some(({ saw, latestMs }) => {
    const counted = [...saw].filter(({ request }) =>
      request.effects.some(({ path }) => path.startsWith("/counters/")),
    );
    const isOld =
      latestMs - run.earliestMs >= rules.documentIdleMs / 4 || counted.length > recordLimits.markers;
    return isOld && [...saw].some((each) => removes(each, effect));
  });
  return (
    (isRemovalForgotten && rules.allows("forgotten removal")) ||
    earlier.some(
      (base) => wasBuiltOnEnded(run, base, write) || (hasExpired(base) && rules.allows("local expiry")),
    )
  );
}

/** A document lives as long as any of its writes was promised, and no longer than one has asked for. */
function findWrongLifetime(read: Read, { certain, possible }: Past, rules: Rules): string | undefined {
  const { expiresAtMs, renewableUntilMs } = read.lifetime;
  if (expiresAtMs > renewableUntilMs) return "it outlives its maximum age";
  const promised = certain.find(
    (run) =>
      shows(read, run) &&
      (expiresAtMs < run.lifetime.expiresAtMs || renewableUntilMs < run.lifetime.renewableUntilMs) &&
      possible.every((each) => each === run || each.request !== run.request),
  );
  if (promised !== undefined) return `it has less time than ${promised.request.id} was told`;
  const current = possible.filter(
    (run) => !certain.some((end) => isEnd(end) && end !== run && end.saw.has(run)),
  );
  const grants = (run: Execution, durationMs: number | undefined, untilMs: number): boolean =>
    durationMs === undefined
      ? mayCreate(run)
      : run.latestMs + durationMs + (rules.allows("clock skew") ? run.ttlMarginMs : 0) >= untilMs;
  if (!current.some((run) => grants(run, run.request.ttlMs, expiresAtMs)))
    return "no request asked for its expiry";
  if (!current.some((run) => mayCreate(run) && grants(run, run.request.maxAgeMs, renewableUntilMs)))
    return "no creation asked for its maximum age";
  return undefined;
}

function mayCreate(run: Execution): boolean {
  return ["update", "put", "if_new"].includes(run.request.kind) && basesOf(run).length === 0;
}

/** The earlier writes that its response shows. */
function basesOf(run: Execution): Execution[] {
  return [...run.saw].filter((each) => each !== run && shows(run, each));
}

function shows({ shown }: Read, { request }: Execution): boolean {
  return shown.has(signatureOf(request));
}

export function isEnd({ request }: Execution): boolean {
  return request.kind === "put" || request.kind === "delete";
}

function removes({ request }: Execution, { path }: Effect): boolean {
  return request.removes.some((prefix) => path.startsWith(prefix));
}

function effectAt({ request }: Execution, path: string): Effect | undefined {
  return request.effects.find((each) => each.path === path);
}
