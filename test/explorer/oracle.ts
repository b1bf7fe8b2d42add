import {
  type Candidate,
  duringFault,
  EAST,
  faultOf,
  type History,
  isAcknowledged,
  type Request,
  retriedIn,
  type Role,
  type Run,
  runsOf,
  START_MS,
  type Step,
  STEP_MS,
  WEST,
} from "./history.ts";
import { contextOf, type Observation, type Player, type Values } from "./play.ts";
import { operationOf, valueOf } from "./workloads.ts";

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
 * - "extraSibling": it would be one of those, but a retried conditional put beside a sibling has returned no context, so the
 *   client's next put leaves one sibling more.
 * - "replacedByBoth": on a key with both plain writes and contexts, a write counts once, but has replaced what both of
 *   its runs have found.
 * - "neither": nothing explains it.
 * - "countedTwice": a counter has the amount of one request twice.
 * - "undone": a node that has returned with earlier attempts has undone a write of a value that began after their retries.
 *
 * For a write after the fault:
 *
 * - "sound": it has the same effect as on a new key with the value that a get shows. If it has an older context, it removes
 *   no value that its client cannot know, and undoes no later delete.
 * - "unsound": otherwise.
 */
export const VERDICTS = [
  "once",
  "twice",
  "extraSibling",
  "replacedByBoth",
  "neither",
  "countedTwice",
  "undone",
  "sound",
  "unsound",
] as const;
export type Verdict = (typeof VERDICTS)[number];

export async function judge(player: Player, { history, probe }: Candidate): Promise<Verdict> {
  if (probe !== undefined) return (await isSound(player, history, probe)) ? "sound" : "unsound";
  const seen = await player.play(history);
  if (player.bucket === "values.doc" && hasCountedTwice(history, seen)) return "countedTwice";
  if (player.bucket !== "values.doc" && isLaterWriteUndone(history, seen)) return "undone";
  const results = summarize(seen);
  const matches = (reference: Observation): boolean => summarize(reference) === results;
  if (await isExplained(player, history, "once", matches)) return "once";
  if (await isExplained(player, history, "twice", matches)) return "twice";
  if (player.bucket !== "values") return "neither";
  if (await hasExtraSibling(player, history, seen)) return "extraSibling";
  return (await isReplacedByBoth(player, history, seen)) ? "replacedByBoth" : "neither";
}

function summarize({ reads, responses }: Pick<Observation, "reads" | "responses">): string {
  const errors = [...responses.values()].map((result) => (result.kind === "failed" ? result.code : ""));
  return `${reads.join("|")} ${errors.join()}`;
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
      if (runs === "twice" && !runsOf(reference).some(({ role }) => role === "again" || role === "anew"))
        continue;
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
  const runs = runsOf(history, request);
  const assign = (roles: readonly Role[]): History =>
    history.map((step) =>
      runs.includes(step as Run) ? { ...step, role: roles[runs.indexOf(step as Run)]! } : step,
    );
  const later: Role[] = [
    "skip",
    ...(hasSides ? ["copy" as const] : []),
    ...(isTwice ? (["again", "anew"] as const) : []),
  ];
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

/** Whether East has ended with a write that began after all retries, and shows something else once the node is back. */
function isLaterWriteUndone(history: History, { steps }: Observation): boolean {
  if (faultOf(history) !== "node") return false;
  const last = runsOf(duringFault(history)).findLast(({ side }) => side === EAST);
  if (last === undefined || last.request.attempts > 1 || last.request.op === "renew") return false;
  const [index, healed] = [history.indexOf(last), history.findIndex(({ kind }) => kind === "heal")];
  const rest = history.slice(index + 1);
  if (runsOf(rest).some(isAcknowledged) || rest.some(({ kind }) => kind === "wait")) return false;
  return steps[index]!.values.join() !== steps[healed]!.values.join();
}

/** Whether the history is explained if the puts that have got no context from a conditional put send `none`. */
async function hasExtraSibling(player: Player, history: History, seen: Observation): Promise<boolean> {
  const lacksContext = ({ source }: Request): boolean =>
    source?.of.op === "swap" &&
    source.afterAttempt === undefined &&
    contextOf(seen.responses.get(source.of)!).length === 0;
  const changed = new Map<Request, Request>();
  for (const request of seen.responses.keys()) {
    const { name, attempts, source } = request;
    if (lacksContext(request)) changed.set(request, { name, attempts, op: "insert" });
    else if (source && changed.has(source.of))
      changed.set(request, { ...request, source: { ...source, of: changed.get(source.of)! } });
  }
  if (changed.size === 0) return false;
  const inserts = history.map((step): Step =>
    "request" in step ? { ...step, request: changed.get(step.request) ?? step.request } : step,
  );
  return isExplained(player, inserts, "once", (reference) => summarize(reference) === summarize(seen));
}

/**
 * Whether, across a network partition, the values of the retried writes are as if each had run once, and all other values
 * are as if they had run twice.
 */
async function isReplacedByBoth(player: Player, history: History, seen: Observation): Promise<boolean> {
  const sends = new Set(runsOf(history).map(({ request }) => operationOf(request).sends));
  if (faultOf(history) !== "partition" || !sends.has(undefined) || !sends.has("context")) return false;
  const retried = retriedIn(history).map(({ name }) => valueOf(player.bucket, name));
  const matchesIn = (isRetried: boolean) => {
    const select = ({ reads, responses }: Observation): string =>
      summarize({
        responses,
        reads: reads.map((each) => each.filter((value) => retried.includes(value) === isRetried)),
      });
    return (reference: Observation): boolean => select(reference) === select(seen);
  };
  return (
    (await isExplained(player, history, "once", matchesIn(true))) &&
    (await isExplained(player, history, "twice", matchesIn(false), ({ op }) => op !== "swap"))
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
  const known = runsOf(history)
    .filter((run) => source !== undefined && canSee(history, source, run))
    .map((run) => valueOf(player.bucket, run.request.name));
  const saved = valueOf(player.bucket, request.name);
  if (player.bucket === "values")
    return [...before.filter((value) => !known.includes(value)), saved].every((value) =>
      after.includes(value),
    );
  const deletes = history.filter((step) => "request" in step && step.request.op === "delete");
  if (after.join() !== saved) return deletes.length > 0 && after.join() === before.join();
  const isLater = (request: Request): boolean =>
    history.find((step) => "request" in step && step.request === request)!.atMs > source!.atMs;
  return known.includes(before.join()) || !runsOf(deletes).some((run) => isLater(run.request));
}

/** The run after which a context was read. That of a retry which has found an earlier run covers nothing after that run. */
function findSource(history: History, { of, afterAttempt }: NonNullable<Request["source"]>): Run {
  const runs = runsOf(history, of);
  const run = runs.find(({ attempt }) => attempt === (afterAttempt ?? of.attempts))!;
  return afterAttempt === undefined ? runs.find((earlier) => canSee(history, run, earlier))! : run;
}

function canSee(history: History, reader: Run, run: Run): boolean {
  const apart = duringFault(history);
  return (
    run.atMs <= reader.atMs && (run.side === reader.side || !apart.includes(run) || !apart.includes(reader))
  );
}
