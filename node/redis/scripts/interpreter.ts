import { encode } from "../../core/codec/codec.ts";
import type { ScriptOperation } from "../../core/coordinator/conditional/key-operations.ts";
import type { Interpreter, ScriptContext, ScriptResult } from "../../core/coordinator/conditional/scripts.ts";
import { checkArity, toKeyword, toOperationError } from "../commands/command.ts";
import { replyCodec, SCRIPT_COMMANDS, SCRIPTS_DISABLED } from "../commands/scripts.ts";
import { COMMANDS, extractKeys, lookupCommand, UNSUPPORTED_COMMANDS } from "../commands/table.ts";
import { BUCKETS, countValueBytes } from "../keyspace.ts";
import { RedisError, type Reply } from "../resp.ts";
import { parseDatabase, toTimeReply } from "../session.ts";
import { limitError, LuaSandbox } from "./sandbox.ts";

/** Runs Redis scripts for the core, and translates their commands to operations on their key. */

interface InterpreterOptions {
  readonly isEnabled: boolean;
  readonly maxValueBytes: number;
  readonly timeoutScale: number;
  /** Called with anything that is thrown other than a RedisError. This is a bug. */
  readonly onError: (error: unknown) => void;
}

const MAX_CPU_MS = 100;
const MAX_COMMANDS = 1_000;
/** Arguments and replies are copied outside the sandbox, where its memory limit does not apply. */
const MAX_COMMAND_BYTES = 8 * 1024 * 1024;

export class LuaInterpreter implements Interpreter {
  readonly #options: InterpreterOptions;
  /** Loaded on first use. */
  #sandbox: LuaSandbox | undefined;

  constructor(options: InterpreterOptions) {
    this.#options = options;
  }

  run(script: ScriptOperation, context: ScriptContext): ScriptResult {
    const { isEnabled, maxValueBytes, timeoutScale, onError } = this.#options;
    let [commands, bytes] = [0, 0];
    const call = (command: readonly Buffer[]): Reply => {
      if (++commands > MAX_COMMANDS) throw limitError(`${MAX_COMMANDS} commands`);
      const reply = catchCommandError(() => runCommand(command, script, context, maxValueBytes));
      bytes += countValueBytes([command, reply]);
      if (bytes > MAX_COMMAND_BYTES)
        throw limitError(`${MAX_COMMAND_BYTES} bytes in commands and their replies`);
      return reply;
    };
    let startMs = performance.now();
    const toResult = (reply: Reply, isAborted: boolean): ScriptResult => ({
      reply: encode(replyCodec, reply),
      isAborted,
      spentMs: performance.now() - startMs,
    });
    try {
      if (!isEnabled) throw SCRIPTS_DISABLED;
      this.#sandbox ??= new LuaSandbox(MAX_CPU_MS * timeoutScale);
      startMs = performance.now();
      const keys = context.key.length === 0 ? [] : [context.key];
      return toResult(this.#sandbox.run({ ...script, keys, call }), false);
    } catch (error) {
      if (!(error instanceof RedisError)) onError(error);
      const { code, message } = error instanceof RedisError ? error : INTERNAL_ERROR;
      return toResult(new RedisError(code, `${message}; nothing was changed`), true);
    }
  }
}

/** A script can handle the errors that Redis has too. Its author cannot have expected the others, so they abort it. */
function catchCommandError(run: () => Reply): Reply {
  try {
    const reply = run();
    if (reply instanceof RedisError) throw reply;
    return reply;
  } catch (error) {
    if (error instanceof RedisError && (error.code === "ERR" || error.code === "WRONGTYPE")) return error;
    throw error;
  }
}

function runCommand(
  [first, ...args]: readonly Buffer[],
  { access }: ScriptOperation,
  { bucket, key, nowMs, apply }: ScriptContext,
  maxValueBytes: number,
): Reply {
  if (first === undefined)
    throw new RedisError("ERR", "Please specify at least one argument for this redis lib call");
  const name = toKeyword(first);
  if (name === "TIME") {
    checkArity(name, 1, args);
    return toTimeReply(nowMs);
  }
  if (name === "SELECT") {
    checkArity(name, 2, args);
    if (BUCKETS[parseDatabase(args[0]!) ?? -1]?.equals(bucket) === true) return "OK";
    throw new RedisError("UNSUPPORTED", "a script cannot select another database");
  }
  const command =
    COMMANDS.has(name) || UNSUPPORTED_COMMANDS.has(name) ? lookupCommand(name, args) : undefined;
  // HSCAN and SSCAN match their patterns asynchronously.
  if (command === undefined || "run" in command || name in SCRIPT_COMMANDS || name.endsWith("SCAN"))
    throw new RedisError("UNSUPPORTED", `${name} is not supported in a script`);
  const keys = extractKeys(command, args);
  if (keys === "all" || key.length === 0 || keys.some((each) => !each.equals(key)))
    throw new RedisError(
      "UNSUPPORTED",
      `a script can access only KEYS[1], but its ${name} names another key`,
    );
  const replies = command.toSteps(args, nowMs).map(({ operation, reply }) => {
    if (operation.kind === "put" && operation.value.length > maxValueBytes)
      throw limitError(`${maxValueBytes} bytes in a value`);
    const outcome = apply(operation);
    if (outcome === undefined) throw access === "read" ? READ_ONLY : FULL;
    return outcome.error === undefined
      ? reply(outcome, nowMs)
      : toOperationError(outcome.error, maxValueBytes);
  });
  return command.combine === undefined ? replies[0]! : (command.combine(replies, args) as Reply);
}

const READ_ONLY = new RedisError("ERR", "Write commands are not allowed from read-only scripts.");
const FULL = new RedisError(
  "OOM",
  "the script adds data, but the database has reached its quota or the disks are full: delete data",
);
const INTERNAL_ERROR = new RedisError("FAILED", "internal error: see the logs of the key's owners");
