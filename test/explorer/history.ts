import { isConditional, type OperationName, operationOf, type Workload } from "./workloads.ts";

/**
 * What a history is, and the enumeration of all that have a given length. A history has one key and at most one fault,
 * whose two sides are West and East. Only the last attempt of a request is acknowledged. The others run too, even after
 * it, but their responses are lost.
 */

export const [WEST, EAST] = [0, 1];

/** In a "partition", both sides acknowledge writes. In "node", West is one node that is cut off or has crashed. */
export const FAULTS = ["none", "node", "partition"] as const;
export type Fault = (typeof FAULTS)[number];

export interface Request {
  readonly name: string;
  readonly op: OperationName;
  readonly attempts: number;
  /** Where its context is from, if not from a get just before it: from a response, or from a get just after an attempt. */
  readonly source?: { readonly of: Request; readonly afterAttempt?: number };
  /** How far its client's clock is ahead. */
  readonly clockMs?: number;
}

export type Step = { readonly atMs: number } & (
  | { readonly kind: "split"; readonly fault: Fault }
  | { readonly kind: "heal" | "wait" }
  /** The client dates a request and reads its context, but no attempt arrives yet. */
  | { readonly kind: "send"; readonly request: Request; readonly side: number }
  | Run
);

export interface Run {
  readonly kind: "run";
  readonly atMs: number;
  readonly request: Request;
  readonly side: number;
  readonly attempt: number;
  /** Set only in the histories without retries that the oracle compares with. */
  readonly role?: Role;
}

/**
 * What takes the place of an attempt:
 *
 * - "once" is the only run of the request, and "aside" is the same on a third side, from which it is replicated at once;
 * - "copy" replicates the record that this run has left, and "skip" does nothing;
 * - "before" and "after" are another request with the same content, whose stamp is 1 ms earlier or later. "anew" is one
 *   with the current time.
 */
export type Role = "once" | "aside" | "copy" | "skip" | (typeof OTHER_REQUESTS)[number];

export const OTHER_REQUESTS = ["before", "after", "anew"] as const;

export function isOtherRequest(role: Role | undefined): boolean {
  return OTHER_REQUESTS.some((each) => each === role);
}

export type History = readonly Step[];

export const START_MS = 1_700_000_000_000;
export const STEP_MS = 100;
export const WAIT_MS = 20_000;
/** Both are beyond the length of a history, and within what a node accepts. */
const CLOCK_ERRORS_MS = [-2_000, 950];

export function timeAfter(history: History): number {
  const last = history.at(-1);
  return (last?.atMs ?? START_MS) + (last?.kind === "wait" ? WAIT_MS : STEP_MS);
}

export function runsOf(history: History, request?: Request): Run[] {
  return history.filter(
    (step): step is Run => step.kind === "run" && (request === undefined || step.request === request),
  );
}

export function requestsOf(history: History): Request[] {
  return [...new Set(history.flatMap((step) => ("request" in step ? step.request : [])))];
}

export function retriedIn(history: History): Request[] {
  return requestsOf(history).filter(({ attempts }) => attempts > 1);
}

export function faultOf(history: History): Fault {
  return history.find((step) => step.kind === "split")?.fault ?? "none";
}

export function isAcknowledged({ request, attempt }: Run): boolean {
  return attempt === request.attempts;
}

/** Whether a first attempt arrives after its client has given it up. Only a wait outlasts a timeout. */
export function isLate(history: History, { request, attempt, atMs }: Run): boolean {
  const sent = history.find((step) => "request" in step && step.request === request)!;
  return attempt === 1 && atMs - sent.atMs >= WAIT_MS;
}

/** The steps from the beginning of the fault to its end. */
export function duringFault(history: History): History {
  const [start, end] = [indexOf(history, "split"), indexOf(history, "heal")];
  return start < 0 ? [] : history.slice(start + 1, end < 0 ? undefined : end);
}

function indexOf(history: History, kind: Step["kind"]): number {
  return history.findIndex((step) => step.kind === kind);
}

/** Whether the client reads before it sends this kind of request. */
export function readsFirst(request: Pick<Request, "op">): boolean {
  const { sends } = operationOf(request);
  return sends === "context" || sends === "etag";
}

/** A history that is to be judged. `probe` is one more write, after the fault is over. */
export interface Candidate {
  readonly history: History;
  readonly probe?: Run;
}

/**
 * Yields every history with this fault in which one or two requests are retried. Each attempt and each early "send" is
 * one of its `steps`. So is the end of the fault if an attempt follows it.
 */
export function* retriedHistories(workload: Workload, fault: Fault, steps: number): Generator<Candidate> {
  yield* extend([], steps);

  function* extend(history: History, left: number): Generator<Candidate> {
    const isComplete = retriedIn(history).length > 0 && dueRuns(history).length === 0;
    if (isComplete && fault === "none") yield { history };
    if (isComplete && indexOf(history, "heal") >= 0) {
      yield { history };
      for (const probe of probesOf(history, workload, left)) yield { history, probe };
      return;
    }
    for (const step of nextSteps(history, workload, fault, left))
      yield* extend([...history, step], left - costOf(step, history));
  }
}

function costOf(step: Step, history: History): number {
  if (step.kind === "heal") return Number(dueRuns(history).length > 0);
  return step.kind === "send" || (step.kind === "run" && step.attempt < 3) ? 1 : 0;
}

/** The attempts that have not run yet. */
function dueRuns(history: History): Run[] {
  const atMs = timeAfter(history);
  return retriedIn(history).flatMap((request) => {
    const done = runsOf(history, request).map(({ attempt }) => attempt);
    const due = [1, 2, 3].filter((attempt) => attempt <= request.attempts && !done.includes(attempt));
    return due.map((attempt): Run => ({ kind: "run", atMs, request, side: WEST, attempt }));
  });
}

/** The steps that can follow, as long as `left` more are enough to finish all requests. */
function nextSteps(history: History, workload: Workload, fault: Fault, left: number): Step[] {
  const atMs = timeAfter(history);
  const mayWait = workload.extra === "expiry" && indexOf(history, "wait") < 0 && hasTtl(history);
  const waits: Step[] = mayWait ? [{ kind: "wait", atMs }] : [];
  if (fault !== "none" && indexOf(history, "split") < 0) {
    const requests = left > 2 ? newRequests(history, workload, 1) : [];
    return [{ kind: "split", atMs, fault }, ...requests.map((request) => firstRun(request, atMs))];
  }

  const isApart = fault !== "none" && indexOf(history, "heal") < 0;
  const [retried, due] = [retriedIn(history), dueRuns(history)];
  const spare = left - due.filter(({ attempt }) => attempt < 3).length;
  const steps: Extract<Step, { request: Request }>[] = [...due];
  if (isApart || fault === "none") {
    const create = (attempts: number) => newRequests(history, workload, attempts, fault === "none");
    if (spare >= (retried.length > 0 ? 1 : 3)) steps.push(...create(1).map((each) => firstRun(each, atMs)));
    const attempts = workload.extra === "third attempt" && retried.length === 0 ? 3 : 2;
    // A renewal has no ID. Conditional requests need a majority, so their attempts always find each other.
    const isRetriable = (each: Request): boolean => each.op !== "renew" && !(isApart && isConditional(each));
    for (const request of spare >= 2 && retried.length < 2 ? create(attempts).filter(isRetriable) : []) {
      steps.push(firstRun(request, atMs), { ...firstRun(request, atMs), attempt: 2 });
      if (spare >= 3) steps.push({ kind: "send", atMs, request, side: WEST });
    }
  }
  const placed = isApart ? steps.flatMap((step) => [step, { ...step, side: EAST }]) : steps;
  const mayHeal = isApart && retried.length > 0 && (due.length === 0 || spare >= 1);
  return [
    ...placed.filter((step) => isDistinct(history, step, isApart ? fault : "none")),
    ...(mayHeal ? [{ kind: "heal", atMs } as const] : []),
    ...waits,
  ];
}

function hasTtl(history: History): boolean {
  return runsOf(history).some(({ request }) => operationOf(request).expires);
}

/** Whether the step is possible during this fault, and can show something that no other history shows. */
function isDistinct(history: History, step: Extract<Step, { request: Request }>, fault: Fault): boolean {
  const { request, side } = step;
  if (step.kind === "send") return side === WEST || readsFirst(request);
  const last = history.at(-1);
  const followsSend = last?.kind === "send" && last.request === request;
  if (followsSend && (!readsFirst(request) || last.side === side)) return false;
  // Of three attempts, only the first two overtake each other.
  if (step.attempt === 3 && !runsOf(history, request).some(({ attempt }) => attempt === 2)) return false;
  if (fault === "none") return true;
  const runs = runsOf(duringFault(history));
  // Two attempts on one side find each other, and only one side has the majority for a condition.
  const isBeside = (other: Run): boolean => other.request === request && other.side === side;
  if (request.attempts === 2 && runs.some(isBeside)) return false;
  if (isConditional(request) && runs.some((other) => isConditional(other.request) && other.side !== side))
    return false;
  // The sides of a network partition are alike, so West begins.
  if (fault === "partition") return side === WEST || runs.length > 0;
  return isAcknowledged(step) ? side === EAST : side === WEST || step.attempt > 1;
}

function firstRun(request: Request, atMs: number): Run {
  return { kind: "run", atMs, request, side: WEST, attempt: 1 };
}

/** The next request in all its forms. With `hasOldContexts`, its context can be from around an earlier retry. */
function newRequests(
  history: History,
  { operations, extra }: Pick<Workload, "operations" | "extra">,
  attempts: number,
  hasOldContexts = false,
): Request[] {
  const earlier = requestsOf(history);
  const name = String.fromCharCode(97 + earlier.length);
  const sources = runsOf(hasOldContexts ? history : []).flatMap((run) => {
    const { request: of, attempt: afterAttempt } = run;
    return of.attempts === 1 ? [] : [{ of, afterAttempt }, ...(isAcknowledged(run) ? [{ of }] : [])];
  });
  const requests = operations.flatMap((op): Request[] => [
    { name, op, attempts },
    ...(op.startsWith("save") ? sources.map((source) => ({ name, op, attempts, source })) : []),
  ]);
  if (extra !== "clock" || earlier.some(({ clockMs }) => clockMs !== undefined)) return requests;
  return requests.flatMap((each) => [each, ...CLOCK_ERRORS_MS.map((clockMs) => ({ ...each, clockMs }))]);
}

/** The longest histories are followed only by one kind of update, or by a put with `none` or with the context of a retry. */
function probesOf(history: History, { bucket, operations }: Workload, left: number): Run[] {
  const isDocument = bucket === "values.doc";
  const puts: OperationName[] = isDocument ? [] : bucket === "values" ? ["save", "insert"] : ["save"];
  const all = [...new Set([...operations, ...puts])];
  const isAlwaysTried = ({ op, source }: Request): boolean =>
    isDocument
      ? op === operations[2]
      : op === "insert" || (source !== undefined && source.afterAttempt === undefined);
  return newRequests(history, { operations: all }, 1, true)
    .filter((request) => left > 0 || isAlwaysTried(request))
    .map((request) => firstRun(request, timeAfter(history)));
}

/** Yields every history of this many requests without a retry, with a network partition that begins and ends anywhere. */
export function* unretriedHistories(
  workload: Workload,
  steps: number,
  history: History = [],
): Generator<History> {
  const atMs = timeAfter(history);
  const next = (step: Step, cost: number) => unretriedHistories(workload, steps - cost, [...history, step]);
  const [isSplit, isHealed] = [indexOf(history, "split") >= 0, indexOf(history, "heal") >= 0];
  const sides = new Set(runsOf(duringFault(history)).map(({ side }) => side));
  if (isHealed) yield history;
  else if (!isSplit) yield* next({ kind: "split", atMs, fault: "partition" }, 0);
  else if (sides.size === 2) yield* next({ kind: "heal", atMs }, 0);
  for (const request of steps > 0 ? newRequests(history, workload, 1) : [])
    for (const side of sides.size > 0 && !isHealed ? [WEST, EAST] : [WEST])
      yield* next({ ...firstRun(request, atMs), side }, 1);
}
