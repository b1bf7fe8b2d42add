import { expect } from "chai";
import { until } from "../../../support/until.ts";
import { RedisHarness } from "../../../support/api/redis-harness.ts";

describe("the Redis commands that doctor lists", () => {
  let harness: RedisHarness;

  beforeEach(() => (harness = new RedisHarness({ keyTimeoutMs: 20_000 })).start());
  afterEach(() => harness.stop());

  it("are those that Redis would have run, also in a transaction", async () => {
    const members = Array.from({ length: 2_001 }, (_, i) => String(i));
    const refused = [
      ["HSET", "hash", ...members.flatMap((name) => [name, "v"])],
      ["LPUSH", "list", "v"],
      ["JSON.GET", "k"],
      ["MSETNX", "a", "1", "b", "2"],
      ["EVAL", "return 1", "2", "a", "b"],
      ["SCRIPT", "LOAD", "#!lua\nreturn 1"],
    ];
    const client = await harness.connect();
    client.send(...refused, ["MULTI"], ["SADD", "set", ...members], ["EXEC"]);
    client.send(
      ["SET", "k", "text"],
      ["INCR", "k"],
      ["HGET", "k", "field"],
      ["GET"],
      ["my-password"],
      ["PING"],
    );
    await until(() => client.text.endsWith("+PONG\r\n"));
    expect(harness.refused).to.have.members([...refused.map(([name]) => name), "SADD", "a command"]);
  });

  for (const [command, reason] of [
    [["EVAL", "return redis.call('DEL', KEYS[1] .. 'a')", "1", ""], /^-UNSUPPORTED .*several keys/],
    [["PUBLISH", "news", "v"], /^-UNSUPPORTED .*no publish\/subscribe.*change feed/],
    [["MONITOR"], /^-UNSUPPORTED .*dynamokv top/],
    [["SLOWLOG", "GET"], /^-UNSUPPORTED .*request_slow/],
  ] as const)
    it(`include ${command[0]}, whose error names the obstacle`, async () => {
      const client = await harness.connect();
      client.send(command);
      await until(() => client.text.endsWith("\r\n"));
      expect(client.text).to.match(reason);
    });

  it("include one that is too large to be read", async () => {
    (await harness.connect()).socket.write("*100001\r\n");
    await until(() => harness.refused.length === 1);
  });
});
