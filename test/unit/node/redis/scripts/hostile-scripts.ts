import { expect } from "chai";
import * as fc from "fast-check";
import { encodeReply, RedisError, type Reply } from "../../../../../node/redis/resp.ts";
import { LuaSandbox } from "../../../../../node/redis/scripts/sandbox.ts";

/** Returns the reply in RESP with spaces for line ends, or the error that aborted the script. Every command is an echo. */
export function run(sandbox: LuaSandbox, source: string | Uint8Array, seed = 1): string {
  let reply: Reply;
  try {
    reply = sandbox.run({
      source: Buffer.from(source),
      keys: [Buffer.from("k")],
      args: [],
      seed,
      call: (args) => args,
    });
  } catch (error) {
    if (error instanceof RedisError) return `aborted: ${error.line}`;
    throw error;
  }
  const chunks = encodeReply(reply, 2).map((chunk) =>
    typeof chunk === "string" ? chunk : `<${chunk.length} bytes>`,
  );
  return chunks.join("").replaceAll("\r\n", " ").trim();
}

/** Reports the state that another script could have changed, including the addresses that the allocator hands out. */
export const PROBE = `
  local names = {}
  for name, value in pairs(_G) do
    names[#names + 1] = name .. tostring(value)
    if type(value) == "table" then for field, each in pairs(value) do names[#names + 1] = field .. tostring(each) end end
  end
  return {redis.sha1hex(table.concat(names)), tostring({}), gcinfo(), math.random(1e9), ("a"):upper(), redis.call("x"),
    cjson.encode(cjson.decode('[[12345.678]]')), collectgarbage("setpause", 200), #string.rep("x", 1e4)}`;

const VALUES = [
  ..."nil true 0 -1 1 2 64 200 1e4 1e6 2^31-1 -2^31 2^32 2^53 1/0 0/0 {} _G KEYS cjson.null a b a b".split(
    " ",
  ),
  ...[
    "",
    "%s%99d%q",
    "(a*)*.-.-b",
    "%b()%f[a]%1",
    ">!8i4c0s",
    "c2147483647",
    "\\221\\255\\255\\255\\255",
    "\\27Lua",
    "stop",
  ].map((text) => `"${text}"`),
  ...["a", "[", "(", "a?", "\\145", '{\\"a\\":'].flatMap((text) => [
    `("${text}"):rep(300)`,
    `("${text}"):rep(3e4)`,
  ]),
  "cycle",
  "nested",
  "trap",
  "again",
  "coroutine.create(again)",
  "function() collectgarbage() return a end",
];
const DECLARATIONS = `local a, b, again
  local cycle, nested = {}, {} cycle[1] = cycle for i = 1, 500 do nested = {nested} end
  local function hook() return again() end
  local trap = setmetatable({1, 2, 3}, {__index = hook, __tostring = hook, __lt = hook, __call = hook, __mode = "kv"})`;

/**
 * Calls every function that a script can reach with hostile arguments, in loops and recursively, and also damages the
 * source. No script may throw anything but a RedisError, or change what `PROBE` reports.
 */
export async function fuzzSandbox(numRuns: number): Promise<void> {
  const sandbox = new LuaSandbox(100);
  const expected = run(sandbox, PROBE);
  const functions = run(
    sandbox,
    `local names = {}
    for library, fields in pairs(_G) do
      for name, value in pairs(type(fields) == "table" and fields or {}) do
        if type(value) == "function" then names[#names + 1] = library .. "." .. name end
      end
    end
    return {ok = table.concat(names, " ")}`,
  )
    .slice(1)
    .split(" ");
  expect(functions).to.include.members(["cjson.decode", "_G.loadstring", "string.gsub"]);
  const call = fc
    .tuple(fc.constantFrom(...functions), fc.array(fc.constantFrom(...VALUES), { maxLength: 4 }))
    .map(([name, args]) => `b, a = a, select(2, pcall(${[name, ...args].join()})) or b`);
  const script = fc
    .tuple(
      fc.array(call, { minLength: 1, maxLength: 12 }),
      fc.constantFrom(1, 1, 1, 30),
      fc.constantFrom("a", "{a, b}", "error(a)"),
    )
    .map(([calls, times, result]) =>
      Buffer.from(
        `${DECLARATIONS} function again() ${calls.join("\n")} end for i = 1, ${times} do again() end return ${result}`,
      ),
    );
  const damaged = fc
    .tuple(script, fc.nat(), fc.nat(255))
    .map(([source, at, byte]) => Uint8Array.from(source).with(at % source.length, byte));
  await fc.assert(
    fc.property(fc.oneof({ arbitrary: script, weight: 9 }, { arbitrary: damaged, weight: 1 }), (source) => {
      run(sandbox, source);
      expect(run(sandbox, PROBE), Buffer.from(source).toString()).to.equal(expected);
    }),
    { numRuns },
  );
}
