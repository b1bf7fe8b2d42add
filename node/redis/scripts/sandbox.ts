import { hash } from "node:crypto";
import { readFileSync } from "node:fs";
import { decodeReplyBuffer, encodeArgs, encodeReply, type ReplyValue } from "lua-redis-wasm";
import { RedisError, type Reply, ScriptError } from "../resp.ts";
import { addMetering } from "./metering.ts";
import { PATCHED_TABLES, PRELUDE } from "./prelude.ts";

/**
 * Runs untrusted Lua 5.1 on the WebAssembly module of lua-redis-wasm. The interpreter is written in C, so assume that
 * a script can take it over. Three things hold even then:
 *
 * - It reaches only the imports below. The package's own loader is not used, because it adds files, a clock and `exit`.
 * - It ends, because the module is metered (metering.ts), and cannot catch what an import throws.
 * - It leaves nothing behind, because all of the memory is reset before the next script.
 */

export interface LuaScript {
  readonly source: Uint8Array;
  readonly keys: readonly Uint8Array[];
  readonly args: readonly Uint8Array[];
  /** For `math.random`, below 2^31. */
  readonly seed: number;
  /** Executes `redis.call`. An error that it returns is the command's reply, and one that it throws ends the script. */
  readonly call: (command: readonly Buffer[]) => Reply;
}

/** Enough to compare and replace a value of 1 MiB. Resetting it is most of the time of a short script. */
const MEMORY_BYTES = 8 * 1024 * 1024;
const MAX_REPLY_BYTES = 2 * 1024 * 1024;
const MAX_STEPS = 10_000_000;
/** One step can copy megabytes, so the time is checked often. */
const STEPS_PER_CHECK = 250;
/** Lua cannot pass more. */
const MAX_CALL_ARGUMENTS = 8_000;

/** The module's own stack of 64 KiB silently overflows into its data, for example on 700 nested JSON arrays. */
const STACK_BYTES = 512 * 1024;
/** Must stay unused at the end of the stack. It is larger than any frame, so that an overflow cannot skip it. */
const STACK_GUARD = Buffer.alloc(16 * 1024);
/** The offset of the field `readonly` in Redis's `struct Table`. */
const READONLY_OFFSET = 8;

/** Addresses and lengths are in bytes. A `result` is the address at which an address and a length are stored. */
interface LuaExports {
  readonly memory: { readonly buffer: ArrayBuffer };
  readonly fuel: { value: number };
  readonly __indirect_function_table: { get(index: number): (a: number, b: number) => void };
  __wasm_call_ctors(): void;
  set_compat(flags: number): void;
  init(): void;
  alloc(length: number): number;
  eval_with_args(result: number, ...sourceArgumentsAndKeyCount: number[]): void;
  setThrew(threw: number, value: number): void;
  emscripten_stack_get_current(): number;
  _emscripten_stack_restore(address: number): void;
}

/** TypeScript declares it only for browsers. */
declare const WebAssembly: {
  Module: { new (bytes: Uint8Array): object; imports(module: object): { name: string }[] };
  Instance: new (module: object, imports: object) => { exports: LuaExports };
  RuntimeError: new () => Error;
};

/** Emscripten implements C's `longjmp`, and so Lua's errors, by an exception of the host. */
const LONGJMP = new Error("longjmp");

export class LuaSandbox {
  readonly #maxCpuMs: number;
  readonly #lua: LuaExports;
  readonly #memory: Buffer;
  /** The start of the memory before any script. The rest is zero. */
  readonly #snapshot: Buffer;
  /** The stack grows down toward this address. */
  readonly #stackEnd: number;
  #running: { call: LuaScript["call"]; steps: number; checkAtMs: number; cpuDeadlineMs: number } | undefined;

  /** Loads the interpreter. `maxCpuMs` limits each script, including its commands. */
  constructor(maxCpuMs: number) {
    this.#maxCpuMs = maxCpuMs;
    const lua = (this.#lua = this.#instantiate());
    this.#memory = Buffer.from(lua.memory.buffer);
    lua.__wasm_call_ctors();
    // As in Redis 7.2, there is neither `os` nor `print`.
    lua.set_compat(0);
    lua.init();
    const flags = PATCHED_TABLES.map(
      (table) =>
        Number(this.#evaluate(`return tonumber(tostring(${table}):match("0x%x+"))`)) + READONLY_OFFSET,
    );
    for (const address of flags) this.#memory[address] = 0;
    const failure = this.#evaluate(PRELUDE);
    if (failure instanceof RedisError) throw new Error(`the Lua prelude failed: ${failure.message}`);
    for (const address of flags) this.#memory[address] = 1;
    this.#evaluate("collectgarbage()");
    this.#stackEnd = lua.alloc(STACK_BYTES);
    this.#memory.fill(0, this.#stackEnd, this.#stackEnd + STACK_BYTES);
    // The stack is the last allocation, and only the allocator's own bookkeeping follows it.
    this.#snapshot = Buffer.from(this.#memory.subarray(0, this.#stackEnd + STACK_BYTES + 128 * 1024));
  }

  /** Returns the reply, which may be a Lua error. Throws a RedisError if the script exceeds a limit or is unsupported. */
  run({ source, keys, args, seed, call }: LuaScript): Reply {
    this.#memory.fill(0, this.#snapshot.length).set(this.#snapshot);
    this.#lua._emscripten_stack_restore((this.#stackEnd + STACK_BYTES) & ~15);
    this.#lua.fuel.value = 0;
    const checkAtMs = performance.now() + this.#maxCpuMs;
    this.#running = { call, steps: 0, checkAtMs, cpuDeadlineMs: cpuMs() + this.#maxCpuMs };
    try {
      const reply = this.#evaluate(`return __run(${seed})`, [...keys, ...args, source], keys.length);
      if (!STACK_GUARD.equals(this.#view(this.#stackEnd, STACK_GUARD.length))) throw CRASHED;
      return reply;
    } catch (error) {
      // A RangeError is an overflow of the host's stack, or an address outside the memory.
      const isCrash =
        error instanceof WebAssembly.RuntimeError || error instanceof RangeError || error === LONGJMP;
      throw isCrash ? CRASHED : error;
    } finally {
      this.#running = undefined;
    }
  }

  #instantiate(): LuaExports {
    const original = readFileSync(new URL("redis_lua.wasm", import.meta.resolve("lua-redis-wasm")));
    const names = WebAssembly.Module.imports(new WebAssembly.Module(original)).map(({ name }) => name);
    const call = (result: number, address: number, length: number): void => {
      const reply = this.#running!.call(decodeCommand(this.#view(address, length)));
      this.#return(result, encodeReply(toLua(reply)));
    };
    const env = {
      ...Object.fromEntries(names.map((name) => [name, () => fail(CRASHED)])),
      // No file can be opened, so this import is free for another use. Adding one would renumber all functions.
      fd_close: () => this.#refuel(),
      emscripten_resize_heap: () => fail(OUT_OF_MEMORY),
      host_redis_call: call,
      host_redis_pcall: call,
      host_redis_props: (result: number) => void this.#view(result, 8).fill(0),
      host_sha1hex: (result: number, address: number, length: number) =>
        this.#return(result, Buffer.from(hash("sha1", this.#view(address, length)))),
      host_redis_log: (isLimit: number, address: number, length: number) => {
        const text = this.#view(address, length).toString("latin1", 0, 200);
        throw isLimit ? limitError(text) : new RedisError("UNSUPPORTED", text);
      },
      _emscripten_throw_longjmp: () => fail(LONGJMP),
      invoke_vii: (index: number, a: number, b: number) => {
        const stack = this.#lua.emscripten_stack_get_current();
        try {
          this.#lua.__indirect_function_table.get(index)(a, b);
        } catch (error) {
          if (error !== LONGJMP) throw error;
          this.#lua._emscripten_stack_restore(stack);
          this.#lua.setThrew(1, 0);
        }
      },
    };
    const metered = addMetering(original, {
      memoryBytes: MEMORY_BYTES,
      refuelImport: names.indexOf("fd_close"),
    });
    return new WebAssembly.Instance(new WebAssembly.Module(metered), { env, wasi_snapshot_preview1: env })
      .exports;
  }

  #refuel(): number {
    if (this.#running !== undefined && (this.#running.steps += STEPS_PER_CHECK) > MAX_STEPS)
      throw limitError(`${MAX_STEPS} steps`);
    this.#checkTime();
    return STEPS_PER_CHECK;
  }

  /**
   * Only CPU time counts, so that a script does not fail because its node was throttled. That clock is slow to read, so
   * it is read only when the limit could have been reached.
   */
  #checkTime(): void {
    const running = this.#running;
    if (running === undefined || performance.now() < running.checkAtMs) return;
    const remainingMs = running.cpuDeadlineMs - cpuMs();
    if (remainingMs <= 0) throw limitError(`${this.#maxCpuMs} ms`);
    running.checkAtMs = performance.now() + remainingMs;
  }

  #evaluate(source: string, args: Uint8Array[] = [], keyCount = 0): Reply {
    const result = this.#lua.alloc(8);
    this.#lua.eval_with_args(
      result,
      ...this.#copyIn(Buffer.from(source)),
      ...this.#copyIn(encodeArgs(args)),
      keyCount,
    );
    const reply = this.#view(this.#memory.readUInt32LE(result), this.#memory.readUInt32LE(result + 4));
    if (reply.length > MAX_REPLY_BYTES) throw limitError(`${MAX_REPLY_BYTES} bytes in its reply`);
    try {
      return fromLua(decodeReplyBuffer(reply));
    } catch {
      throw CRASHED;
    }
  }

  #return(result: number, bytes: Uint8Array): void {
    this.#checkTime();
    const [address, length] = this.#copyIn(bytes);
    this.#memory.writeUInt32LE(address, result);
    this.#memory.writeUInt32LE(length, result + 4);
  }

  #copyIn(bytes: Uint8Array): [address: number, length: number] {
    const address = this.#lua.alloc(bytes.length);
    this.#memory.set(bytes, address);
    return [address, bytes.length];
  }

  #view(address: number, length: number): Buffer {
    return Buffer.from(this.#memory.buffer, address, length);
  }
}

export function limitError(limit: string): RedisError {
  return new RedisError("TOOLARGE", `the script exceeds the limit of ${limit}`);
}

const OUT_OF_MEMORY = limitError(`${MEMORY_BYTES} bytes of memory`);
const CRASHED = new RedisError(
  "TOOLARGE",
  "the script crashed its interpreter, probably by nesting too deeply",
);

function fail(error: Error): never {
  throw error;
}

function cpuMs(): number {
  const { user, system } = process.threadCpuUsage();
  return (user + system) / 1_000;
}

/** The inverse of `encodeArgs`. It copies, because a stored value outlives the script's memory. */
function decodeCommand(bytes: Buffer): Buffer[] {
  const length = bytes.readUInt32LE(0);
  if (length > MAX_CALL_ARGUMENTS) throw limitError(`${MAX_CALL_ARGUMENTS} arguments of a command`);
  let end = 4;
  return Array.from({ length }, () => {
    const start = end + 4;
    end = start + bytes.readUInt32LE(end);
    return Buffer.from(bytes.subarray(start, end));
  });
}

/** Scripts see replies as in RESP2. */
function toLua(reply: Reply): ReplyValue {
  if (typeof reply === "string") return { ok: Buffer.from(reply) };
  if (reply === null || typeof reply !== "object") return reply;
  if (reply instanceof RedisError) return { err: Buffer.from(reply.line) };
  if (reply instanceof Uint8Array) return Buffer.from(reply.buffer, reply.byteOffset, reply.length);
  return ((reply instanceof Map ? [...reply].flat() : [...reply]) as Reply[]).map(toLua);
}

/** Far more than the prelude allows, and far less than would overflow the stack of the node that sends the reply. */
const MAX_DECODED_DEPTH = 64;

function fromLua(value: ReplyValue, depth = 0): Reply {
  if (typeof value === "boolean" || depth > MAX_DECODED_DEPTH) throw CRASHED;
  if (value === null || typeof value !== "object" || value instanceof Uint8Array) return value;
  if (Array.isArray(value)) return value.map((item) => fromLua(item, depth + 1));
  // A line break would let the script forge the reply to the next command.
  if ("ok" in value) return value.ok.toString("latin1").replaceAll(/[\r\n]/g, " ");
  if (!("err" in value)) throw CRASHED;
  return new ScriptError((value.code ? `${value.code.toString()} ` : "") + value.err.toString("latin1"));
}
