import {
  duringFault,
  faultOf,
  type History,
  readsFirst,
  type Request,
  type Run,
  runsOf,
  WAIT_MS,
  WEST,
} from "./history.ts";
import type { Player, Values } from "./play.ts";
import { isConditional, MAX_AGE_MS, operationOf, RENEWED_TTL_MS, TTL_MS, valueOf } from "./workloads.ts";

/** Writes a history in the format of test/scenarios (docs/contributing/testing.md). It expects what the explorer has seen. */
export async function toScenario(player: Player, history: History, title: string): Promise<string> {
  const seen = await player.play(history);
  const [fault, apart] = [faultOf(history), duringFault(history)];
  // A and B are a majority of the owners, which a condition needs.
  const majority = runsOf(apart).find(({ request }) => isConditional(request))?.side ?? WEST;
  const lines = [`# ${title}`, `bucket ${player.bucket}`];
  for (const [i, step] of history.entries()) {
    const { values, result } = seen.steps[i]!;
    if (step.kind === "split") lines.push(fault === "node" ? "drop A" : "partition C D");
    if (step.kind === "wait") lines.push(`wait ${WAIT_MS / 1_000}s`);
    if (step.kind === "heal") lines.push("heal");
    const isApart = apart.includes(step);
    if ("request" in step) {
      const { request, side } = step;
      const node = !isApart ? "A" : fault === "node" ? "AB"[side] : side === majority ? "A" : "C";
      // A side with one owner reads only that.
      const isAlone = isApart && (fault === "node" ? side === WEST : side !== majority);
      // After a wait, a node knows that it is cut off, and would refuse a write that needs another node.
      const hasNoticed = apart.some(({ kind, atMs }) => kind === "wait" && atMs < step.atMs);
      const cutOff = hasNoticed ? " r=1 w=1" : " r=1 timeout_ms=400";
      const quorum = !isApart ? " pw=3" : !isAlone ? "" : fault === "node" ? cutOff : " r=1";
      const get = (name: string, found: Values) =>
        `${node} ${name}#1 get${isAlone ? " r=1" : ""} -> ${format(found)}`;
      const isFirst = history.find((each) => "request" in each && each.request === request) === step;
      if (isFirst && readsFirst(request) && request.source === undefined) {
        const before = (await player.play([...history.slice(0, i), { ...step, kind: "send" }])).steps[i]!
          .values;
        lines.push(get(`before_${request.name}`, before));
      }
      if (step.kind === "run") {
        const code = result?.kind === "failed" ? result.code : undefined;
        const error = code && (code === "stamp_refused" || !quorum.endsWith("w=1")) ? ` -> ${code}` : "";
        const options = isConditional(request) ? "" : quorum;
        lines.push(`${node} ${formatRun(player, history, step)}${options}${error}`);
        const isSource = ({ request: { source } }: Run) =>
          source?.of === request && source.afterAttempt === step.attempt;
        if (runsOf(history).some(isSource)) lines.push(get(`after_${request.name}${step.attempt}`, values));
      }
    }
    const isAfterFault = fault === "none" || history.slice(0, i + 1).some(({ kind }) => kind === "heal");
    if (isAfterFault && (i === history.length - 1 || fault !== "none"))
      lines.push(`get -> ${format(values)}`);
  }
  if (runsOf(history).some(({ request }) => operationOf(request).expires))
    lines.push(`wait ${WAIT_MS / 1_000}s`, `get -> ${format(seen.reads.at(-1)!)}`);
  return lines.join("\n");
}

function format(values: Values): string {
  return values.length === 0 ? "key_not_found" : values.join(" ");
}

function formatRun({ bucket }: Player, history: History, { request, attempt }: Run): string {
  const { name, clockMs = 0 } = request;
  const { method, sends, expires, update } = operationOf(request);
  const words = [`${name}#${attempt}`, ...(update === undefined ? [method] : formatUpdate(request))];
  if (method === "put") words.push(valueOf(bucket, name));
  if (method === "renew") words.push(`ttl_s=${RENEWED_TTL_MS / 1_000}`);
  if (expires) words.push(`ttl_s=${TTL_MS / 1_000}`, `max_age_s=${MAX_AGE_MS / 1_000}`);
  if (sends !== undefined)
    words.push(`${sends === "etag" ? "if_match" : "context"}=${formatSource(request)}`);
  // A scenario dates a request by its first line, so a "send" moves that back, to between two earlier lines.
  const sent = history.find((step) => "request" in step && step.request === request)!;
  const earlyMs = runsOf(history, request)[0]!.atMs - sent.atMs;
  const shiftMs = clockMs - (earlyMs === 0 ? 0 : earlyMs - 50);
  if (shiftMs !== 0) words.push(`first_sent=${shiftMs > 0 ? "+" : ""}${shiftMs}ms`);
  return words.join(" ");
}

function formatUpdate(request: Request): string[] {
  const operation = operationOf(request).update!(request.name);
  const path = JSON.stringify(operation.path);
  if ("value" in operation) return ["set", path, operation.value];
  if ("by" in operation) return [operation.op, path, String(operation.by)];
  return operation.members === undefined
    ? ["unset", path]
    : [operation.op, path, JSON.stringify(operation.members)];
}

function formatSource(request: Request): string {
  const { name, source } = request;
  if (source === undefined) return readsFirst(request) ? `before_${name}#1` : "none";
  const { of, afterAttempt } = source;
  if (afterAttempt !== undefined) return `after_${of.name}${afterAttempt}#1`;
  return `${of.name}#${of.attempts}`;
}
