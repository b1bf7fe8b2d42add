import { randomInt } from "node:crypto";
import { type Codec, decode, list, text } from "../../core/codec/codec.ts";
import type { ScriptOperation } from "../../core/coordinator/conditional/key-operations.ts";
import type { Keyspace } from "../keyspace.ts";
import { type ErrorCode, RedisError, type Reply, ScriptError } from "../resp.ts";
import {
  type Command,
  mapConcurrently,
  parseInteger,
  type Step,
  syntaxError,
  toKeyword,
  wrongArityError,
} from "./command.ts";

/** EVAL and its relatives, on the node that receives them. An owner of the key runs the script (scripts/interpreter.ts). */

const MAX_SOURCE_BYTES = 64 * 1024;
/** More would not fit in the script's memory, which holds them twice. */
const MAX_ARGUMENT_BYTES = 3 * 1024 * 1024;
/** Each may cause a query to all nodes. */
const MAX_EXISTS_ARGUMENTS = 256;
const EMPTY = Buffer.alloc(0);

export const SCRIPT_COMMANDS: Readonly<Record<string, Command>> = {
  EVAL: evaluate("source", "write"),
  EVAL_RO: evaluate("source", "read"),
  EVALSHA: evaluate("sha1", "write"),
  EVALSHA_RO: evaluate("sha1", "read"),
  // With "all", an EVALSHA waits for the SCRIPT LOAD before it.
  SCRIPT: { arity: -2, keys: "all", permissions: ["read"], run: manageScripts },
};

export const SCRIPTS_DISABLED = new RedisError(
  "UNSUPPORTED",
  "scripts are turned off by DYNAMOKV_REDIS_SCRIPTS=false",
);
/** django-cacheops passes its prefix, which is empty by default, as the key. */
const EMPTY_KEY = new RedisError(
  "UNSUPPORTED",
  "a script can access only KEYS[1], which is empty here: it cannot be a prefix of several keys, because nothing is atomic across keys",
);
const NO_SCRIPT = new RedisError("NOSCRIPT", "No matching script. Please use EVAL.");

function evaluate(given: "source" | "sha1", access: "read" | "write"): Command {
  return {
    arity: -3,
    keys: { first: 0, last: 0, step: 0 },
    findKeys,
    permissions: access === "read" ? ["read"] : ["read", "write"],
    toSteps: (args) => {
      const keys = findKeys(args);
      if (keys[0]?.length === 0) throw EMPTY_KEY;
      const source = given === "source" ? checkSource(args[0]!) : EMPTY;
      const operation = toOperation(source, args.slice(2 + keys.length), keys.length === 0 ? "read" : access);
      const step = {
        key: keys[0] ?? EMPTY,
        operation,
        reply: scriptReply,
        isNonIdempotent: operation.access === "write",
      };
      return [given === "source" ? step : { ...step, sha1: toSha1(args[0]!) }];
    },
  };
}

function findKeys(args: readonly Buffer[]): readonly Buffer[] {
  const count = Number(parseInteger(args[1]));
  if (count < 0) throw new RedisError("ERR", "Number of keys can't be negative");
  if (count > args.length - 2)
    throw new RedisError("ERR", "Number of keys can't be greater than number of args");
  if (count > 1)
    throw new RedisError(
      "UNSUPPORTED",
      `a script can have one key, not ${count}: nothing is atomic across keys`,
    );
  return args.slice(2, 2 + count);
}

function checkSource(source: Buffer): Buffer {
  if (source.toString("latin1", 0, 5) === "#!lua")
    throw new RedisError("UNSUPPORTED", "a script cannot begin with #!lua: remove that line");
  if (source.length <= MAX_SOURCE_BYTES) return source;
  throw new RedisError("TOOLARGE", `the script exceeds the limit of ${MAX_SOURCE_BYTES} bytes of source`);
}

/** `Keyspace.apply` fills in the user. */
function toOperation(source: Buffer, args: readonly Buffer[], access: "read" | "write"): ScriptOperation {
  if (args.reduce((sum, { length }) => sum + length, 0) > MAX_ARGUMENT_BYTES)
    throw new RedisError(
      "TOOLARGE",
      `the script exceeds the limit of ${MAX_ARGUMENT_BYTES} bytes of arguments`,
    );
  return { kind: "script", source, args, seed: randomInt(2 ** 31), access, user: "" };
}

function toSha1(argument: Buffer): string {
  return toKeyword(argument).toLowerCase();
}

function scriptReply({ reply }: { readonly reply?: Uint8Array }): Reply {
  return decode(replyCodec, reply!);
}

/** Gives each EVALSHA its source. A step whose script no node has becomes its error. */
export function withSources(
  steps: readonly Step[],
  { node, user }: Keyspace,
): Promise<(Step | RedisError)[]> {
  const hashes = new Set(steps.flatMap(({ sha1 }) => sha1 ?? []));
  const sources = new Map([...hashes].map((sha1) => [sha1, node.scripts!.find(user, sha1)]));
  return Promise.all(
    steps.map(async (step) => {
      if (step.sha1 === undefined) return step;
      const source = await sources.get(step.sha1);
      return source === undefined ? NO_SCRIPT : { ...step, operation: { ...step.operation, source } };
    }),
  );
}

/** The compiler needs the same limits as a script, so it is called from one. */
const CHECK_SYNTAX = Buffer.from(`
  local _, problem = loadstring(ARGV[1], "@user_script")
  return problem and {err = "ERR Error compiling script (new function): " .. problem}`);

async function manageScripts(keyspace: Keyspace, [first, ...args]: readonly Buffer[]): Promise<Reply> {
  const [scripts, user, subcommand] = [keyspace.node.scripts!, keyspace.user, toKeyword(first)];
  switch (subcommand) {
    case "LOAD": {
      if (args.length !== 1) throw wrongArityError("SCRIPT|LOAD");
      const check = toOperation(CHECK_SYNTAX, [checkSource(args[0]!)], "read");
      const { outcomes } = await keyspace.apply(EMPTY, [check], false);
      return scriptReply(outcomes[0]!) ?? Buffer.from(scripts.add(user, args[0]!));
    }
    case "EXISTS":
      if (args.length === 0) throw wrongArityError("SCRIPT|EXISTS");
      if (args.length > MAX_EXISTS_ARGUMENTS)
        throw new RedisError(
          "TOOLARGE",
          `SCRIPT EXISTS exceeds the limit of ${MAX_EXISTS_ARGUMENTS} scripts: split it`,
        );
      return mapConcurrently(args, async (sha1) =>
        Number((await scripts.find(user, toSha1(sha1))) !== undefined),
      );
    case "FLUSH":
      if (args.length > 1 || !["", "SYNC", "ASYNC"].includes(toKeyword(args[0]))) throw syntaxError();
      await scripts.flush(user);
      return "OK";
    default:
      throw new RedisError(
        "UNSUPPORTED",
        `SCRIPT ${subcommand} is not supported: only LOAD, EXISTS and FLUSH are`,
      );
  }
}

const TAG = { nil: 0, integer: 1, bulk: 2, status: 3, scriptError: 4, error: 5, array: 6 };
const anyText = text(Infinity);

/** A script's reply, which has no maps or sets, between nodes and in the request log. */
export const replyCodec: Codec<Reply> = {
  write: (writer, reply) => {
    if (reply === null) writer.u8(TAG.nil);
    else if (typeof reply === "string") writer.u8(TAG.status).text(reply);
    else if (typeof reply !== "object") writer.u8(TAG.integer).text(String(reply));
    else if (reply instanceof Uint8Array) writer.u8(TAG.bulk).bytes(reply);
    else if (reply instanceof ScriptError) writer.u8(TAG.scriptError).text(reply.line);
    else if (reply instanceof RedisError) writer.u8(TAG.error).text(reply.code).text(reply.message);
    else arrayCodec.write(writer.u8(TAG.array), reply as readonly Reply[]);
  },
  read: (reader) => {
    const tag = reader.u8();
    if (tag === TAG.nil) return null;
    if (tag === TAG.status) return anyText.read(reader);
    if (tag === TAG.integer) return BigInt(anyText.read(reader));
    if (tag === TAG.bulk) return reader.bytes(Infinity);
    if (tag === TAG.scriptError) return new ScriptError(anyText.read(reader));
    if (tag === TAG.error) return new RedisError(anyText.read(reader) as ErrorCode, anyText.read(reader));
    return arrayCodec.read(reader);
  },
  maxBytes: (reply) => {
    if (Array.isArray(reply)) return 1 + arrayCodec.maxBytes(reply);
    if (reply instanceof RedisError) return 2 + anyText.maxBytes(reply.line);
    if (typeof reply === "string") return 1 + anyText.maxBytes(reply);
    return 24 + (reply instanceof Uint8Array ? reply.length : 0);
  },
};
const arrayCodec = list(replyCodec, Infinity);
