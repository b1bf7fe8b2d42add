import {
  type Candidate,
  duringFault,
  EAST,
  faultOf,
  type History,
  isAcknowledged,
  isLate,
  isOtherRequest,
  OTHER_REQUESTS,
  type Request,
  requestsOf,
  retriedIn,
  type Role,
  type Run,
  runsOf,
  START_MS,
  type Step,
  STEP_MS,
  WEST,
} from "./history.ts";
import type { Observation, Player, Values } from "./play.ts";
import { isConditional, operationOf, valueOf } from "./workloads.ts";

/**
 * Judges a history with retries by what its clients have seen. It knows nothing of how retries are recognized. It plays
 * the same requests *without* retries in every way that could explain the history, and compares the results.
 */

/**
 * For a history:
 *
 * - "once": it has the results of one in which each request runs once, between its sending and its response.
 * - "twice": it has only those of one in which attempts are separate requests. That never explains a conditional write, or a
 *   write with a context in a bucket of values.
 * - "staleInFault": a write with a context counts once when the fault is over. Until then, each side has shown its own run.
 * - "renewalKept": it would be "twice", but the renewal of one run has also extended the other.
 * - "neither": nothing explains it.
 * - "ranLate": a first attempt has not been refused, although its timeout had passed.
 * - "countedTwice": a counter has the amount of one request twice.
 * - "undone": a node that has returned with earlier attempts has undone a write of a value that began after their retries.
 *
 * For a write after the fault:
 *
 * - "sound": it has the same effect as on a new key with the value that a get shows. If it has an older context, it removes
 *   no value that its client cannot know, brings none back, and undoes no later delete.
 * - "unsound": otherwise.
 */
export const VERDICTS = [
  "once",
  "twice",
  "staleInFault",
  "renewalKept",
  "neither",
  "ranLate",
  "countedTwice",
  "undone",
  "sound",
  "unsound",
] as const;
export type Verdict = (typeof VERDICTS)[number];

export async function judge(player: Player, { history, probe }: Candidate): Promise<Verdict> {
  if (probe !== undefined) return (await isSound(player, history, probe)) ? "sound" : "unsound";
  const seen = await player.play(history);
  if (hasRunLate(history, seen)) return "ranLate";
  if (player.bucket === "values.doc" && hasCountedTwice(history, seen)) return "countedTwice";
  if (player.bucket !== "values.doc" && isLaterWriteUndone(player, history, seen)) return "undone";
  const results = summarize(seen);
  const matches = (reference: Observation): boolean => summarize(reference) === results;
  if (await isExplained(player, history, "once", matches)) return "once";
  if (await isExplained(player, history, "twice", matches)) return "twice";
  if (player.bucket === "values.doc") return "neither";
  if (await hasKeptRenewal(player, history, seen)) return "renewalKept";
  if (player.bucket === "values.lww") return "neither";
  return (await isStaleInFault(player, history, seen)) ? "staleInFault" : "neither";
}

function summarize(observation: Observation): string {
  return `${summarizeFault(observation)} ${observation.reads.join("|")}`;
}

function summarizeFault({ readsInFault, responses }: Observation): string {
  const errors = [...responses.values()].map((result) => (result.kind === "failed" ? result.code : ""));
  return `${readsInFault.join("|")} ${errors.join()}`;
}

/** Whether any history without retries passes the test. A fault may also have had no effect, so each is tried without it too. */
async function isExplained(
  player: Player,
  history: History,
  runs: "once" | "twice",
  test: (reference: Observation) => boolean,
  mayRunTwice = (request: Request): boolean => isOverwrite(player, request),
): Promise<boolean> {
  for (const ignoresFault of faultOf(history) === "none" ? [false] : [false, true]) {
    const hasSides = faultOf(history) !== "none" && !ignoresFault;
    let references = [history];
    for (const request of retriedIn(history)) {
      const isTwice = runs === "twice" && mayRunTwice(request);
      references = references.flatMap((each) => withoutRetry(each, request, { hasSides, isTwice }));
    }
    for (const reference of references) {
      if (runs === "twice" && !runsOf(reference).some(({ role }) => isOtherRequest(role))) continue;
      if (test(await player.play(reference, { ignoresFault }))) return true;
    }
  }
  return false;
}

function isOverwrite({ bucket }: Player, request: Request): boolean {
  const { sends } = operationOf(request);
  return sends === undefined || (sends !== "etag" && bucket === "values.lww");
}

/** The histories in which one attempt of the request runs, and each later one does nothing, replicates it, or is a request of its own. */
function withoutRetry(
  history: History,
  request: Request,
  { hasSides, isTwice }: { readonly hasSides: boolean; readonly isTwice: boolean },
): History[] {
  // A first attempt that is refused explains nothing.
  const refused = runsOf(history, request).find((run) => isLate(history, run));
  const runs = runsOf(history, request).filter((run) => run !== refused);
  const assign = (roles: readonly Role[]): History =>
    history.map((step) =>
      step === refused
        ? { ...step, role: "skip" }
        : runs.includes(step as Run)
          ? { ...step, role: roles[runs.indexOf(step as Run)]! }
          : step,
    );
  const later: Role[] = ["skip", ...(hasSides ? ["copy" as const] : []), ...(isTwice ? OTHER_REQUESTS : [])];
  const acknowledged = runs.findIndex(isAcknowledged);
  const ways: Role[][] = hasSides ? [runs.map((_, i) => (i === 0 ? "aside" : "copy"))] : [];
  for (let first = 0; first <= acknowledged; first++) {
    let partial: Role[][] = [[...runs.slice(0, first).map((): Role => "skip"), "once"]];
    for (let i = first + 1; i < runs.length; i++)
      partial = partial.flatMap((roles) => later.map((role) => [...roles, role]));
    ways.push(...partial);
  }
  // A node that is cut off cannot be the only one that has an acknowledged write.
  const cutOff = hasSides && faultOf(history) === "node" ? runsOf(duringFault(history)) : [];
  const isStored = (roles: readonly Role[]): boolean =>
    runs.some((run, i) => roles[i] !== "skip" && !(run.side === WEST && cutOff.includes(run)));
  const histories = ways.filter(isStored).map(assign);
  if (hasSides) return histories;

  // Without sides, the request can also run between any two steps.
  const skipped = assign(runs.map(() => "skip"));
  const sent = history.findIndex((step) => "request" in step && step.request === request);
  for (let i = sent + 1; i <= history.indexOf(runs[acknowledged]!); i++) {
    const atMs = history[i]!.atMs - (history[i]!.atMs % STEP_MS === 0 ? 40 : 20);
    histories.push(skipped.toSpliced(i, 0, { ...runs[0]!, attempt: 0, role: "once", atMs }));
  }
  return histories;
}

function hasRunLate(history: History, { steps }: Observation): boolean {
  return runsOf(history).some((run) => {
    const result = steps[history.indexOf(run)]!.result!;
    return isLate(history, run) && (result.kind !== "failed" || result.code !== "stamp_refused");
  });
}

/** Whether some counter is no sum of the amounts of distinct requests. */
function hasCountedTwice(history: History, { steps }: Observation): boolean {
  let sums = [0];
  for (const request of new Set(runsOf(history).map((run) => run.request))) {
    const operation = operationOf(request).update?.(request.name);
    if (operation === undefined || !("by" in operation)) continue;
    const amount = Number(operation.op === "take" ? -operation.by : operation.by);
    sums = sums.flatMap((sum) => [sum, sum + amount]);
  }
  return steps.some(({ values }) => !sums.includes(Number(/"n":(-?\d+)/.exec(values.join())?.[1] ?? 0)));
}

/** Whether East has ended with a write that began after all retries, and that is undone once the node is back. */
function isLaterWriteUndone({ bucket }: Player, history: History, { steps }: Observation): boolean {
  if (faultOf(history) !== "node") return false;
  const last = runsOf(duringFault(history)).findLast(({ side }) => side === EAST);
  if (last === undefined || last.request.attempts > 1 || last.request.op === "renew") return false;
  const [index, healed] = [history.indexOf(last), history.findIndex(({ kind }) => kind === "heal")];
  const rest = history.slice(index + 1);
  if (runsOf(rest).some(isAcknowledged) || rest.some(({ kind }) => kind === "wait")) return false;
  // A sibling may still go, if the node knows that a client has replaced it.
  const [before, after] = [steps[index]!.values, steps[healed]!.values];
  const written = valueOf(bucket, last.request.name);
  return (
    after.some((value) => !before.includes(value)) || (before.includes(written) && !after.includes(written))
  );
}

/** Whether the history is explained if no run of a retried put expires, provided that a renewal has found its value. */
async function hasKeptRenewal(player: Player, history: History, seen: Observation): Promise<boolean> {
  const renewed = seen.steps.flatMap(({ result, values }) => (result?.kind === "renewed" ? values : []));
  const permanent = withRequests(history, (request) => {
    if (request.attempts === 1 || !renewed.includes(valueOf(player.bucket, request.name))) return undefined;
    return { ...request, op: operationOf(request).sends === undefined ? "put" : "save" };
  });
  return (
    permanent !== undefined &&
    isExplained(player, permanent, "twice", (each) => summarize(each) === summarize(seen))
  );
}

/** Returns the history with the requests that `change` returns, or undefined if it returns none. */
function withRequests(
  history: History,
  change: (request: Request) => Request | undefined,
): History | undefined {
  const changed = new Map<Request, Request>();
  for (const request of requestsOf(history)) {
    const result = change(request) ?? request;
    const { source } = result;
    if (source && changed.has(source.of))
      changed.set(request, { ...result, source: { ...source, of: changed.get(source.of)! } });
    else if (result !== request) changed.set(request, result);
  }
  if (changed.size === 0) return undefined;
  return history.map((step): Step =>
    "request" in step ? { ...step, request: changed.get(step.request) ?? step.request } : step,
  );
}

/** Whether the reads after the fault are explained, and the responses during it are those of two separate requests. */
async function isStaleInFault(player: Player, history: History, seen: Observation): Promise<boolean> {
  if (retriedIn(history).every((request) => isOverwrite(player, request))) return false;
  const matchesAfter = ({ reads }: Observation): boolean => reads.join("|") === seen.reads.join("|");
  const matchesDuring = (each: Observation): boolean => summarizeFault(each) === summarizeFault(seen);
  return (
    ((await isExplained(player, history, "once", matchesAfter)) ||
      (await isExplained(player, history, "twice", matchesAfter))) &&
    (await isExplained(player, history, "twice", matchesDuring, (request) => !isConditional(request)))
  );
}

async function isSound(player: Player, history: History, probe: Run): Promise<boolean> {
  const { steps } = await player.play([...history, probe]);
  const [before, after] = steps.slice(-2).map(({ values }) => values) as [Values, Values];
  const { request } = probe;
  if (request.source === undefined && request.op !== "insert" && request.op !== "renew") {
    const restore: Request = { name: "restore", op: "put", attempts: 1 };
    const fresh = [...(before.length > 0 ? [{ ...probe, request: restore, atMs: START_MS }] : []), probe];
    const reference = await player.play(fresh, { bodies: new Map([[restore, before[0]!]]) });
    return after.join() === reference.steps.at(-1)!.values.join();
  }
  if (request.op === "renew") return after.join() === before.join();

  const source = request.source && findSource(history, request.source);
  const visible = runsOf(history).filter((run) => source !== undefined && canSee(history, source, run));
  const known = visible.map((run) => valueOf(player.bucket, run.request.name));
  const saved = valueOf(player.bucket, request.name);
  if (player.bucket === "values")
    return (
      [...before.filter((value) => !known.includes(value)), saved].every((value) => after.includes(value)) &&
      after.every((value) => value === saved || before.includes(value))
    );
  const deletes = runsOf(history).filter((run) => operationOf(run.request).method === "delete");
  if (after.join() !== saved) return deletes.length > 0 && after.join() === before.join();
  const sentMs = (run: Run): number =>
    history.find((step) => "request" in step && step.request === run.request)!.atMs;
  const stampOf = (run: Run): number => sentMs(run) + (run.request.clockMs ?? 0);
  // A conditional delete ends only what it has read. Any other is later than the context only if the clocks agree with that, also those of the writes that the context covers.
  const contextMs = Math.max(source!.atMs, ...visible.map(stampOf));
  const isLater = (run: Run): boolean => sentMs(run) > source!.atMs && stampOf(run) > contextMs;
  return known.includes(before.join()) || !deletes.some((run) => !isConditional(run.request) && isLater(run));
}

/** The run after which a context was read. That of a retry which has found other runs covers nothing after the last of them. */
function findSource(history: History, { of, afterAttempt }: NonNullable<Request["source"]>): Run {
  const runs = runsOf(history, of);
  const reader = runs.find(({ attempt }) => attempt === (afterAttempt ?? of.attempts))!;
  const hasRun = (run: Run): boolean => !runs.some((other) => other !== run && canSee(history, run, other));
  return afterAttempt === undefined
    ? runs.findLast((run) => hasRun(run) && canSee(history, reader, run))!
    : reader;
}

function canSee(history: History, reader: Run, run: Run): boolean {
  const apart = duringFault(history);
  return (
    run.atMs <= reader.atMs && (run.side === reader.side || !apart.includes(run) || !apart.includes(reader))
  );
}
