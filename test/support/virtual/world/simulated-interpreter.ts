import { decodeUtf8, encodeUtf8 } from "../../../../node/core/codec/bytes.ts";
import type { ScriptOperation } from "../../../../node/core/coordinator/conditional/key-operations.ts";
import type { Interpreter, ScriptContext } from "../../../../node/core/coordinator/conditional/scripts.ts";

/** Scripts as TypeScript functions. One that returns undefined is aborted. A TTL of "Infinity" means no expiry. */
const SCRIPTS = {
  get: (key) => get(key) ?? "none",
  /** Unlike an increment, this loses an update unless the script is atomic. */
  add: (key, amount) => {
    const sum = String(Number(get(key) ?? 0) + Number(amount));
    return set(key, sum, undefined) && sum;
  },
  acquire: (key, token, ttlMs) => (get(key) === undefined ? set(key, token, ttlMs) && "true" : "false"),
  extend: (key, token, ttlMs) =>
    get(key) === token
      ? key.apply({ kind: "expire", type: undefined, timeToLive: toTtl(ttlMs), conditions: [] }) && "true"
      : "false",
  release: (key, token) => (get(key) === token ? key.apply({ kind: "delete" }) && "true" : "false"),
  setAndAbort: (key, text) => void set(key, text, undefined),
} satisfies Record<string, (key: ScriptContext, ...args: string[]) => string | undefined>;

export type ScriptName = keyof typeof SCRIPTS;

/** The script takes no virtual time, but its user is charged `spentMs`. */
export function toScript(name: ScriptName, args: readonly (string | number)[], spentMs = 0): ScriptOperation {
  const encoded = [spentMs, ...args].map((each) => encodeUtf8(String(each)));
  return { kind: "script", source: encodeUtf8(name), args: encoded, seed: 0, access: "write", user: "" };
}

export const simulatedInterpreter: Interpreter = {
  run({ source, args }, context) {
    const [spentMs, first, second] = args.map((each) => decodeUtf8(each));
    const reply = SCRIPTS[decodeUtf8(source) as ScriptName](context, first!, second!);
    return {
      reply: encodeUtf8(reply ?? "aborted"),
      isAborted: reply === undefined,
      spentMs: Number(spentMs),
    };
  },
};

function get({ apply }: ScriptContext): string | undefined {
  const { before } = apply({ kind: "read", type: "string" })!;
  return before && decodeUtf8(before.value);
}

function set({ apply }: ScriptContext, text: string, ttlMs: string | undefined): object | undefined {
  const expiry = { timeToLive: toTtl(ttlMs), keepsExpiry: ttlMs === undefined };
  return apply({ kind: "put", type: undefined, value: encodeUtf8(text), condition: "always", ...expiry });
}

function toTtl(ttlMs = "Infinity"): { ttlMs: number } | undefined {
  return ttlMs === "Infinity" ? undefined : { ttlMs: Number(ttlMs) };
}
