import type {
  ClientKeyOperation,
  Outcome,
} from "../../../node/core/coordinator/conditional/key-operations.ts";
import type {
  BucketKey,
  Precondition,
  ReadResult,
  RequestError,
  RequestOptions,
  WriteResult,
} from "../../../node/core/coordinator/types.ts";
import type { DynamoNode } from "../../../node/core/node.ts";
import { entityTag } from "../../../node/core/version/context.ts";
import { execute } from "../../support/virtual/world/execute.ts";
import { simulatedHash } from "../../support/virtual/world/simulated-hash.ts";
import { type ScriptName, toScript } from "../../support/virtual/world/simulated-interpreter.ts";

/**
 * The requests of the conditional clients, each with its sequential specification. A value is a text: a number, a
 * word, or the fields of a hash as in `toText`.
 */

export interface Command {
  readonly name: string;
  /** Redis commands are never retried, and plain gets are not conditional. */
  readonly kind: "HTTP write" | "Redis" | "consistent get" | "majority get" | "sloppy get";
  send(node: DynamoNode, envelope: Envelope): Promise<Answer | RequestError>;
  /** What a single server would do if the key had this value. */
  specify(text: string | undefined): { readonly reply: string; readonly write?: Write | false };
}

interface Write {
  /** Undefined deletes the key. */
  readonly text: string | undefined;
  /** Undefined keeps the expiry, if there is one. */
  readonly ttlMs?: number;
}

export interface Envelope extends BucketKey {
  readonly requestId: string;
  readonly options: RequestOptions;
  readonly attempt: number;
  readonly firstSentMs: number | undefined;
}

/** A definite response. */
export interface Answer {
  readonly kind: "answer";
  readonly reply: string;
  readonly isChange: boolean;
  /** Of the value that the request wrote or read. */
  readonly expiresAtMs?: number | undefined;
  /** The value that the request wrote or read, and its ETag. */
  readonly tagged?: Tagged;
  /** Of the value that failed the condition. */
  readonly currentEtag?: string;
  /** Of a conditional put. */
  readonly fencingToken?: number | undefined;
  /** Of a get. */
  readonly context?: Uint8Array;
}

export interface Tagged {
  readonly text: string | undefined;
  readonly etag: string;
}

/** "absent" is `If-None-Match: *`, "present" is `If-Match: *`, and a value is `If-Match` with its ETag. */
export type Condition = "absent" | "present" | Tagged;

const NONE = "none";
const utf8 = new TextEncoder();
const decoder = new TextDecoder();

/** `ttlMs` is Infinity for no expiry, here and below. */
export function put(condition: Condition, text: string, ttlMs: number): Command {
  const body = { value: utf8.encode(text), contentType: "application/json", timeToLive: toTtl(ttlMs) };
  return httpWrite(`put ${text}`, condition, { text, ttlMs }, async (node, request) =>
    toWritten(await execute(node, { op: "put", ...request, ...body, context: undefined }), text),
  );
}

export function remove(condition: Condition): Command {
  return httpWrite("delete", condition, { text: undefined }, async (node, request) =>
    toWritten(await execute(node, { op: "delete", ...request, context: undefined }), undefined),
  );
}

/** A put without a condition. */
export function plainPut(text: string, context: Uint8Array, quorums: Partial<RequestOptions>): Command {
  const body = { value: utf8.encode(text), contentType: "application/json", context };
  return {
    name: `plain put ${text}`,
    kind: "HTTP write",
    async send(node, envelope): Promise<Answer | RequestError> {
      const result = await execute(node, {
        op: "put",
        ...envelope,
        ...body,
        options: { ...envelope.options, ...quorums },
      });
      return result.kind === "failed" ? result : { kind: "answer", reply: "written", isChange: true };
    },
    specify: () => ({ reply: "written", write: { text, ttlMs: Infinity } }),
  };
}

function httpWrite(
  name: string,
  condition: Condition,
  write: Write,
  send: (
    node: DynamoNode,
    request: Envelope & { precondition: Precondition },
  ) => Promise<Answer | RequestError>,
): Command {
  const precondition: Precondition =
    typeof condition === "object" ? { kind: "matches", etags: [condition.etag] } : { kind: condition };
  const holds = (text: string | undefined): boolean =>
    typeof condition === "object"
      ? text === condition.text
      : (text === undefined) === (condition === "absent");
  return {
    name: `${name} if ${typeof condition === "object" ? condition.text : condition}`,
    kind: "HTTP write",
    async send(node, envelope) {
      const result = await send(node, { ...envelope, precondition });
      if (result.kind !== "failed" || result.code !== "precondition_failed") return result;
      return { kind: "answer", reply: "412", isChange: false, currentEtag: result.etag! };
    },
    specify: (text) => (holds(text) ? { reply: "written", write } : { reply: "412" }),
  };
}

function toWritten(result: WriteResult, text: string | undefined): Answer | RequestError {
  if (result.kind === "failed") return result;
  const { expiresAtMs = Infinity, etag, fencingToken } = result;
  return {
    kind: "answer",
    reply: "written",
    isChange: true,
    expiresAtMs,
    fencingToken,
    tagged: { text, etag: etag! },
  };
}

/** `pr` is a majority of the owners, or undefined for a sloppy read. */
export function get(mode: "consistent" | { readonly pr: number | undefined }): Command {
  const kind =
    mode === "consistent" ? "consistent get" : mode.pr === undefined ? "sloppy get" : "majority get";
  return {
    name: kind,
    kind,
    async send(node, { bucket, key, requestId, options }) {
      const how = mode === "consistent" ? { isConsistent: true } : { options: { ...options, ...mode } };
      const result = await execute(node, { op: "get", bucket, key, requestId, options, ...how });
      if (result.kind === "failed") return result;
      const tagged = toTagged(result);
      const expiresAtMs = result.siblings[0]?.lifetime.expiresAtMs;
      return {
        kind: "answer",
        reply: tagged.text ?? NONE,
        isChange: false,
        expiresAtMs,
        tagged,
        context: result.context!,
      };
    },
    specify: (text) => ({ reply: text ?? NONE }),
  };
}

/** Siblings are on separate lines. */
export function toTagged({ siblings }: Pick<Exclude<ReadResult, RequestError>, "siblings">): Tagged {
  const texts = siblings
    .map(({ value }) => decoder.decode(value))
    .map((text) => (text.startsWith("{") ? toText(toFields(text)) : text));
  return {
    text: texts.length === 0 ? undefined : texts.join("\n"),
    etag: entityTag(siblings, simulatedHash),
  };
}

/** `SET` without a condition. */
export function set(text: string, ttlMs: number): Command {
  return redis(`SET ${text}`, toSet(text, ttlMs, "always"), isApplied, () => ({
    reply: "true",
    write: { text, ttlMs },
  }));
}

/** `SET NX`, or `SET IFEQ` if a value is expected. */
export function setIf(expected: string | undefined, text: string, ttlMs: number): Command {
  const operation = toSet(text, ttlMs, expected === undefined ? "ifAbsent" : "always", expected);
  return redis(
    `SET ${text} ${expected === undefined ? "NX" : `IFEQ ${expected}`}`,
    operation,
    isApplied,
    (old) => ({
      reply: String(old === expected),
      write: old === expected && { text, ttlMs },
    }),
  );
}

export function getSet(text: string, ttlMs: number): Command {
  return redis(
    `SET ${text} GET`,
    { ...toSet(text, ttlMs, "always"), type: "string" },
    valueBefore,
    (old) => ({
      reply: old ?? NONE,
      write: { text, ttlMs },
    }),
  );
}

function toSet(text: string, ttlMs: number, condition: "always" | "ifAbsent", expected?: string) {
  const [value, ifEqual] = [utf8.encode(text), expected === undefined ? undefined : utf8.encode(expected)];
  const timeToLive = toTtl(ttlMs);
  return { kind: "put", type: undefined, value, condition, ifEqual, timeToLive, keepsExpiry: false } as const;
}

export function del(): Command {
  const existed = ({ before }: Outcome): string => String(before !== undefined);
  return redis("DEL", { kind: "delete" }, existed, (old) => ({
    reply: String(old !== undefined),
    write: old !== undefined && { text: undefined },
  }));
}

export function getDel(): Command {
  return redis("GETDEL", { kind: "take", type: "string", ifEqual: undefined }, valueBefore, (old) => ({
    reply: old ?? NONE,
    write: old !== undefined && { text: undefined },
  }));
}

export function delIfEq(expected: string): Command {
  const operation = { kind: "take", type: "string", ifEqual: utf8.encode(expected) } as const;
  return redis(`DELIFEQ ${expected}`, operation, isApplied, (old) => ({
    reply: String(old === expected),
    write: old === expected && { text: undefined },
  }));
}

export function expire(ttlMs: number): Command {
  const operation = { kind: "expire", type: undefined, timeToLive: toTtl(ttlMs), conditions: [] } as const;
  return redis(`PEXPIRE ${ttlMs}`, operation, isApplied, (text) => ({
    reply: String(text !== undefined),
    write: text !== undefined && { text, ttlMs },
  }));
}

export function incrBy(amount: number): Command {
  const operation = { kind: "increment", type: "string", amount: String(amount) } as const;
  return redis(
    `INCRBY ${amount}`,
    operation,
    ({ after }) => decoder.decode(after?.value),
    (old) => {
      const text = String(Number(old ?? 0) + amount);
      return { reply: text, write: { text } };
    },
  );
}

/** `GET` inside `MULTI`. */
export function multiGet(): Command {
  return redis("GET", { kind: "read", type: "string" }, valueBefore, (text) => ({ reply: text ?? NONE }));
}

export function hIncrBy(amount: number): Command {
  const operation = { ...HASH, kind: "incrementField", name: "total", amount: String(amount) } as const;
  const reply = ({ elements }: Outcome): string => String(Number(elements.get("total") ?? 0) + amount);
  return redis(`HINCRBY ${amount}`, operation, reply, (old) => {
    const { text, sum } = addToField(old, "total", amount);
    return { reply: sum, write: { text } };
  });
}

/** `HSET`, or `HDEL` without a value. */
export function hSet(name: string, value: string | undefined): Command {
  const operation: ClientKeyOperation =
    value === undefined
      ? { kind: "removeElements", type: "hash", names: [name] }
      : { ...HASH, kind: "putElements", elements: [{ name, value }], isIfAbsent: false };
  const growth = ({ before, after }: Outcome): string => String((after?.size ?? 0) - (before?.size ?? 0));
  return redis(`HSET ${name} ${value}`, operation, growth, (old) => {
    const fields = toFields(old);
    const existed = fields.delete(name);
    if (value !== undefined) fields.set(name, value);
    const reply = String(Number(value !== undefined) - Number(existed));
    return { reply, write: (existed || value !== undefined) && { text: toText(fields) } };
  });
}

/** A script that must behave like the command `model`. Its user is charged `spentMs`, so that later ones wait. */
export function script(
  model: Pick<Command, "name" | "specify">,
  name: ScriptName,
  args: readonly (string | number)[],
  spentMs: number,
): Command {
  const operations = [toScript(name, args, spentMs)];
  return {
    name: `${model.name} by script`,
    kind: "Redis",
    async send(node, { bucket, key, requestId, options }) {
      const result = await execute(node, { op: "conditional", bucket, key, requestId, options, operations });
      if (result.kind === "failed") return result;
      const reply = decoder.decode(result.outcomes[0]!.reply);
      return { kind: "answer", reply, isChange: name !== "get" && reply !== "false" && reply !== "aborted" };
    },
    specify: model.specify,
  };
}

const HASH = { type: "hash", timeToLive: undefined } as const;

function redis(
  name: string,
  operation: ClientKeyOperation,
  toReply: (outcome: Outcome) => string,
  specify: Command["specify"],
): Command {
  return {
    name,
    kind: "Redis",
    async send(node, { bucket, key, requestId, options }) {
      const result = await execute(node, {
        op: "conditional",
        bucket,
        key,
        requestId,
        options,
        operations: [operation],
      });
      if (result.kind === "failed") return result;
      const outcome = result.outcomes[0]!;
      const isChange = outcome.isApplied && (outcome.before ?? outcome.after) !== undefined;
      const expiresAtMs = operation.kind === "read" ? outcome.before?.lifetime.expiresAtMs : undefined;
      return { kind: "answer", reply: outcome.error ?? toReply(outcome), isChange, expiresAtMs };
    },
    specify,
  };
}

function isApplied(outcome: Outcome): string {
  return String(outcome.isApplied);
}

function valueBefore({ before }: Outcome): string {
  return before === undefined ? NONE : decoder.decode(before.value);
}

function toTtl(ttlMs: number): { ttlMs: number } | undefined {
  return ttlMs === Infinity ? undefined : { ttlMs };
}

function toFields(text = "{}"): Map<string, string> {
  return new Map(Object.entries(JSON.parse(text) as object).map(([name, value]) => [name, String(value)]));
}

/** A JSON object with sorted names and strings as values. Undefined without fields. */
function toText(fields: Iterable<readonly [string, string]>): string | undefined {
  const sorted = [...fields].sort(([a], [b]) => (a < b ? -1 : 1));
  return sorted.length === 0 ? undefined : JSON.stringify(Object.fromEntries(sorted));
}

function addToField(old: string | undefined, name: string, amount: number) {
  const fields = toFields(old);
  const sum = String(Number(fields.get(name) ?? 0) + amount);
  return { sum, text: toText(fields.set(name, sum)) };
}
