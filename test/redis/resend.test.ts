import { expect } from "chai";
import { failed } from "../support/api/cluster-service.ts";
import { RedisHarness } from "../support/api/redis-harness.ts";
import { Program, PYTHON, readExample } from "./harness/programs.ts";

describe("redis: redis-py with the guide's retry settings, when an overloaded node fails one command", () => {
  let harness: RedisHarness;

  beforeEach(async () => {
    harness = new RedisHarness({ keyTimeoutMs: 20_000 });
    await harness.start();
    let failures = 1;
    harness.http.service.failure = (_, { key = [] }) =>
      Buffer.from(key).toString() === "busy" && failures-- > 0 ? failed("overloaded", "too busy") : undefined;
  });
  afterEach(() => harness.stop());

  /** Returns how the pipeline `p` ended, and the counter `n`. */
  function run(commands: string, isTransaction = false): Promise<string> {
    const source = `${readExample("Python")}
import redis
client = redis.from_url("redis://127.0.0.1:${harness.port}", retry=retry, socket_timeout=60)
p = client.pipeline(transaction=${isTransaction ? "True" : "False"})
${commands}
try:
    p.execute()
    print("succeeded", end=" ")
except redis.ResponseError as error:
    print("UNCERTAIN" if "UNCERTAIN" in str(error) else error, end=" ")
print(client.incrby("n", 0))`;
    return new Program({ argv: [PYTHON, "-c", source] }).output();
  }

  const MANY_SETS = "[p.set(f'k{i}', 'v' * 100) for i in range(300)]";

  for (const [name, commands, isTransaction] of [
    ["before the failure", "p.incr('n').get('busy')", false],
    ["after the failure", "p.get('busy').incr('n')", false],
    ["in a transaction", "p.incr('n').set('busy', 1)", true],
    [
      "in a script",
      `client.register_script("return redis.call('INCR', KEYS[1])")(['n'], client=p); p.get('busy')`,
      false,
    ],
    ["long before the failure", `p.incr('n'); ${MANY_SETS}; p.get('busy')`, false],
  ] as const)
    it(`applies an INCR ${name} once`, async () => {
      expect(await run(commands, isTransaction)).to.equal("UNCERTAIN 1");
    });

  it("applies an INCR long after the failure once, in the second attempt", async () => {
    expect(await run(`p.get('busy'); ${MANY_SETS}; p.incr('n')`)).to.equal("succeeded 1");
  });

  for (const [name, command] of [
    ["value", "set('k', 'v' * 17_000_000)"],
    ["list of keys", "mget(range(100_001))"],
  ])
    it(`applies an INCR once if a later ${name} is too large to be read`, async () => {
      expect(await run(`p.incr('n').${command}.incr('n')`)).to.match(/TOOLARGE .* 2$/);
    });

  it("resends a pipeline that is safe to repeat", async () => {
    expect(await run("p.set('n', 7).set('busy', 1).get('n')")).to.equal("succeeded 7");
  });
});
