import type { Answer, Command } from "../workload/conditional-commands.ts";
import {
  type Attempt,
  isBinding,
  type Request,
  type Response,
  settledAt,
  toAnswer,
  uncertainUntil,
} from "../workload/conditional-history.ts";
import type { Finding } from "./key-history.ts";
import { checkLinearizable, MISMATCH, type Operation, type Value } from "./linearizability.ts";

/** C1 to C3: judges the history of a key whose writes are all conditional, from requests and responses alone. */

export interface Rules {
  /** Bounds the cluster time of a request that got no response. */
  readonly clocks: { minSince(sinceMs: number): number; readonly maxMs: number };
  /** By how much a node may have lengthened a TTL, because it distrusted the clocks. */
  readonly ttlMarginMs: number;
  readonly rollbacks?: readonly Rollback[];
  /** C10: whether a plain get with a majority as `pr` is linearizable too, as in a Redis database. */
  readonly areGetsOrdered?: boolean;
  onTooLarge(): void;
}

/** A disaster may have set the key back to this value, at some point between these times. */
export interface Rollback extends Pick<Operation, "startMs" | "endMs"> {
  readonly value: Value | undefined;
}

export function checkConditionalRequests(requests: readonly Request[], rules: Rules): Finding | undefined {
  const disagreement = requests.map(findDisagreement).find((each) => each !== undefined);
  if (disagreement !== undefined) return disagreement;
  const texts = new Map<string, string | undefined>([["none", undefined]]);
  for (const { response } of requests.flatMap(({ attempts }) => attempts)) {
    const tagged = toAnswer(response?.result)?.tagged;
    if (tagged === undefined) continue;
    const { etag, text } = tagged;
    if (texts.has(etag) && texts.get(etag) !== text)
      return { kind: "etag_reused", detail: `${etag} names ${texts.get(etag)} and ${text}` };
    texts.set(etag, text);
  }
  const verdict = checkLinearizable([
    ...requests.flatMap((request) => toOperations(request, texts, rules)),
    ...(rules.rollbacks ?? []).map(toRollbackOperation),
  ]);
  if (verdict.kind === "too large") rules.onTooLarge();
  return verdict.kind === "not linearizable"
    ? { kind: "not_linearizable", detail: verdict.detail }
    : undefined;
}

/** C2: every attempt that gets an answer gets the first one. */
export function findDisagreement(request: Request): Finding | undefined {
  const answers = request.attempts
    .filter((attempt) => isBinding(attempt, request))
    .map(({ response }) => toAnswer(response!.result)!)
    .map(({ reply, tagged, expiresAtMs, fencingToken }) =>
      [reply, tagged?.etag, expiresAtMs, fencingToken].join(" "),
    );
  if (new Set(answers).size <= 1) return undefined;
  return { kind: "attempts_disagree", detail: `${request.id} got the answers ${answers.join(", ")}` };
}

/**
 * C8, C9: fencing tokens differ, and rise from one put to any that starts after it. The one exception needs both a
 * collection of the row between the two, at one of the virtual times `collectedMs`, and a cluster time behind the token.
 */
export function checkTokens(
  requests: readonly Request[],
  collectedMs: readonly number[],
): Finding | undefined {
  const grants = requests.flatMap(({ id, attempts }) =>
    attempts.flatMap(({ response }) => {
      const token = toAnswer(response?.result)?.fencingToken;
      return token === undefined ? [] : { ...response!, id, token, startMs: attempts[0]!.startMs };
    }),
  );
  for (const a of grants)
    for (const b of grants) {
      const isWrong =
        a.endMs < b.startMs ? b.token <= a.token : b.token === a.token && a.startMs <= b.startMs;
      if (a.id === b.id || !isWrong) continue;
      const wasCollected = collectedMs.some((atMs) => a.startMs <= atMs && atMs <= b.endMs);
      if (wasCollected && 1_000 * b.minClockMs <= a.token) continue;
      return { kind: "token_not_rising", detail: `${a.id} got ${a.token}, and then ${b.id} got ${b.token}` };
    }
  return undefined;
}

function toRollbackOperation({ value, ...times }: Rollback): Operation {
  const clocks = { minClockMs: -Infinity, maxClockMs: Infinity };
  return { ...times, ...clocks, label: "rollback", kind: "uncertain", step: () => value };
}

/** `texts` has the value for each ETag that some response has explained. */
function toOperations(request: Request, texts: Map<string, string | undefined>, rules: Rules): Operation[] {
  const { id, command, attempts } = request;
  const label = `${id} (${command.name})`;
  const startMs = attempts[0]?.startMs ?? Infinity;
  const answered = attempts
    .filter((each): each is Required<Attempt> => each.response?.result.kind === "answer")
    .sort((a, b) => a.response.endMs - b.response.endMs);
  const toOperation = ({ result, ...times }: Response): Operation => {
    const answer = toAnswer(result)!;
    const isPlain = command.kind === "majority get" || command.kind === "sloppy get";
    const isOrdered = command.kind === "majority get" && rules.areGetsOrdered === true;
    return {
      ...times,
      label: `${label}: ${answer.reply}`,
      kind: isOrdered ? "ordered get" : isPlain ? command.kind : answer.isChange ? "write" : "read",
      startMs,
      endMs: answer.isChange ? Math.min(times.endMs, settledAt(attempts)) : times.endMs,
      step: (value) => step(command, answer, value, times, rules),
    };
  };
  const binding = answered.find((each) => isBinding(each, request));
  const main = binding && toOperation(binding.response);
  const operations = main === undefined ? [] : [main];
  for (const attempt of answered) {
    const own = main !== undefined && isBinding(attempt, request) ? main : toOperation(attempt.response);
    if (own !== main) operations.push(own);
    const { result, ...times } = attempt.response;
    const { currentEtag } = toAnswer(result)!;
    if (currentEtag === undefined) continue;
    const fits = (text: string | undefined): boolean =>
      texts.has(currentEtag) ? text === texts.get(currentEtag) : text !== undefined;
    operations.push({
      ...times,
      label: `${label}: now ${currentEtag}`,
      kind: "read",
      startMs,
      follows: own,
      step: (value) => (fits(value?.text) ? value : MISMATCH),
    });
  }
  const endMs = uncertainUntil(attempts);
  if (main !== undefined || endMs === undefined || command.kind.endsWith("get")) return operations;
  const times = { minClockMs: rules.clocks.minSince(startMs), maxClockMs: rules.clocks.maxMs };
  const uncertain = (value: Value | undefined) => step(command, undefined, value, times, rules);
  return [...operations, { ...times, label, kind: "uncertain", startMs, endMs, step: uncertain }];
}

function step(
  command: Command,
  answer: Answer | undefined,
  value: Value | undefined,
  { minClockMs, maxClockMs }: Pick<Operation, "minClockMs" | "maxClockMs">,
  { ttlMarginMs }: Rules,
): ReturnType<Operation["step"]> {
  const { reply, write } = command.specify(value?.text);
  if (answer !== undefined && answer.reply !== reply) return MISMATCH;
  let next = value;
  if (write) {
    const { text, ttlMs } = write;
    const expiry =
      ttlMs === undefined
        ? (value ?? { minExpiryMs: Infinity, maxExpiryMs: Infinity })
        : { minExpiryMs: minClockMs + ttlMs, maxExpiryMs: maxClockMs + ttlMs + ttlMarginMs };
    next = text === undefined ? undefined : { ...expiry, text };
  }
  const expiryMs = answer?.expiresAtMs;
  if (next === undefined || expiryMs === undefined) return next;
  if (expiryMs < next.minExpiryMs || expiryMs > next.maxExpiryMs) return MISMATCH;
  return write ? { text: next.text, minExpiryMs: expiryMs, maxExpiryMs: expiryMs } : next;
}
