import { expect } from "chai";
import { LuaSandbox } from "../../../../../node/redis/scripts/sandbox.ts";
import { fuzzSandbox, PROBE, run } from "./hostile-scripts.ts";

const [STEPS, MEMORY, CRASH] = [/^aborted: .* steps/, /^aborted: .* of memory/, /^aborted: .* crashed/];
const UNSUPPORTED = /^aborted: UNSUPPORTED/;
const LOOP = "function() while true do end end";

const HOSTILE: readonly (readonly [source: string, result: RegExp])[] = [
  ["while true do end", STEPS],
  [`while true do pcall(${LOOP}) end`, STEPS],
  [`xpcall(error, ${LOOP})`, STEPS],
  [`coroutine.resume(coroutine.create(${LOOP}))`, STEPS],
  [`error(setmetatable({}, {__tostring = ${LOOP}}))`, STEPS],
  ['string.find(("a"):rep(99), (".-"):rep(20) .. "b")', STEPS],
  ['string.rep("", 2^31 - 1)', STEPS],
  ['pcall(function() local s = "x" while true do s = s .. s end end)', MEMORY],
  ["local t while true do t = {t, 1, 2, 3, 4, 5, 6, 7} end", MEMORY],
  ["local t = {} t[1] = t return t", /^aborted: .* nested tables/],
  ["local t = {} for i = 1, 15 do t = {t, t, t} end return t", /^aborted: .* elements/],
  ['local s = ("x"):rep(1e3):rep(720) return {s, s, s}', /^aborted: .* bytes/],
  ['return #cjson.decode(("["):rep(700) .. ("]"):rep(700))', /^:1$/],
  ['cjson.decode_max_depth(1e9) cjson.decode(("["):rep(1e5))', /^aborted: .* crashed|^-ERR .* nested/],
  ['string.find(("a"):rep(2e5), ("a?"):rep(2e5))', CRASH],
  ['local function f() string.gsub("a", ".", f) end f()', /^-ERR .*stack overflow/],
  ["local function f() f() end f()", /^-ERR .*stack overflow/],
  ['cjson.encode_number_precision(2) collectgarbage("setpause", 1) math.randomseed(7) return 1', /^:1$/],
  ["x = 1", /readonly table/],
  ["string.upper = nil", /readonly table/],
  ["rawset(redis, 'call', 1)", /readonly table/],
  ['pcall(function() getmetatable("").__index = {} end) return 1', /^:1$/],
  ["return type(loadstring(string.dump(function() end)))", /nil$/],
  ['return {ok = "a\\r\\n+b"}', /^\+a {2}\+b$/],
  ...["os", "io", "debug", "require", "dofile", "loadfile", "print"].map(
    (name) => [`return ${name}`, /nonexistent global/] as const,
  ),
  ['pcall(string.format, "%x", 2^40)', UNSUPPORTED],
  ['tonumber("ffffffffff", 16)', UNSUPPORTED],
  ['struct.pack(">i8", 2^40)', UNSUPPORTED],
  ['struct.pack(">dI4", 1, 2^40)', UNSUPPORTED],
  ['string.format("%d", 1/0)', UNSUPPORTED],
  ["math.random(1e12)", UNSUPPORTED],
  ["redis.set_repl(redis.REPL_NONE)", UNSUPPORTED],
  ['pcall(redis.acl_check_cmd, "get", "k")', UNSUPPORTED],
  ['return {err = "A b\\r\\n+c"}', /^-A b {2}\+c$/],
  ["redis.setresp(3)", UNSUPPORTED],
  ["return {{double = 1.5}}", UNSUPPORTED],
];

describe("the Lua sandbox", () => {
  let sandbox: LuaSandbox;
  let pristine: string;

  before(() => {
    // Without a time limit, no result depends on the machine.
    sandbox = new LuaSandbox(Infinity);
    pristine = run(sandbox, PROBE);
    expect(pristine).to.include("[[12345.678]]");
  });

  for (const [source, result] of HOSTILE)
    it(`contains: ${source}`, () => {
      expect(run(sandbox, source)).to.match(result);
      expect(run(sandbox, PROBE)).to.equal(pristine);
    });

  it("stops a script whose steps are slow", () => {
    const hashing = 'local s = ("x"):rep(1e3):rep(1e3) while true do redis.sha1hex(s) end';
    expect(run(new LuaSandbox(50), hashing)).to.match(/^aborted: .* 50 ms/);
  });

  it("draws the same random numbers for the same seed", () => {
    const [a, b, c] = [1, 1, 2].map((seed) => run(sandbox, "return math.random(1e9)", seed));
    expect(a).to.equal(b).and.not.equal(c);
  });

  it("keeps all digits of a timestamp", () => {
    expect(run(sandbox, "return redis.call(1700000000000123, 0.1, 10/2)")).to.equal(
      "*3 $16 1700000000000123 $3 0.1 $1 5",
    );
    expect(run(sandbox, 'return ("%s%%%d"):format(1, 1700000000000.7)')).to.equal("$15 1%1700000000000");
  });

  it("contains 100 random hostile scripts", () => fuzzSandbox(100));
});
