import { expect } from "chai";
import { failed } from "../../../support/api/cluster-service.ts";
import { RedisHarness, type RedisSocket } from "../../../support/api/redis-harness.ts";
import { until } from "../../../support/until.ts";

describe("a Redis pipeline in which a command fails", () => {
  let harness: RedisHarness;
  let client: RedisSocket;

  beforeEach(async () => {
    harness = new RedisHarness({ keyTimeoutMs: 20_000 });
    await harness.start();
    client = await harness.connect();
    harness.http.service.failure = (_, { key = [] }) =>
      Buffer.from(key).toString().startsWith("down") ? failed("overloaded", "too busy") : undefined;
  });
  afterEach(() => harness.stop());

  /** Sends one pipeline, and returns its distinct error codes. */
  async function errorsOf(...lines: string[]): Promise<string[]> {
    client.text = "";
    client.send(...lines.map((line) => line.split(" ")), ["PING"]);
    await until("all replies", () => client.text.endsWith("+PONG\r\n"));
    return [...new Set(client.text.match(/(?<=^-)\w+/gm))];
  }

  const manySets = Array.from({ length: 300 }, (_, i) => `SET k${i} v`);

  for (const lines of [
    ["INCR n", "GET down"],
    ["GET down", "INCR n"],
    ["INCR n", "INCR down"],
    ["HINCRBY h f 1", "SET down v"],
    ["SET k v NX", "GET down"],
    ["SET a v", "RENAME a b", "GET down"],
    ["GET k", "DEL k", "GET down"],
    ["EVAL redis.call('INCR',KEYS[1]);error('no') 1 n", "GET down"],
    ["MULTI", "INCR n", "SET down v", "EXEC"],
    ["MULTI", "SET down v", "INCR n", "EXEC"],
    ["MULTI", "INCR n", "EXEC", "GET down"],
    ["GET down", "MULTI", "INCR n", "EXEC"],
    ["INCR n", "AUTH nobody wrong"],
  ])
    it(`invites no resend of ${lines.join(", ")}`, async () => {
      expect((await errorsOf(...lines)).filter((code) => code !== "ERR")).to.deep.equal(["UNCERTAIN"]);
    });

  for (const lines of [
    ["SET a v", "HSET h f v", "EXPIRE h 60", "GET a", "GET down"],
    ["GET down", "INCR down1", "INCR down2"],
    ["MULTI", "GET down", "INCR down", "EXEC"],
    ["EVAL_RO return(1) 1 a", "EVAL return(1) 0", "GET down"],
  ])
    it(`still invites a resend of ${lines.join(", ")}`, async () => {
      expect(await errorsOf(...lines)).to.deep.equal(["LOADING"]);
    });

  it("invites no resend long after the unrepeatable command has had its reply", async () => {
    expect(await errorsOf("INCR n", ...manySets, "GET down")).to.deep.equal(["UNCERTAIN"]);
  });

  it("invites no resend if the rest of a large pipeline of redis-py arrives late", async () => {
    await errorsOf("CLIENT SETINFO LIB-NAME redis-py", "INCR n", ...manySets);
    expect(await errorsOf("GET down")).to.deep.equal(["UNCERTAIN"]);
  });

  it("runs no unrepeatable command or transaction once it has invited a resend", async () => {
    const errors = await errorsOf("GET down", ...manySets, "INCR n", "MULTI", "INCR n", "EXEC");
    expect(errors).to.deep.equal(["LOADING", "EXECABORT"]);
    expect(harness.conditionalWrites).to.not.include("increment");
    await errorsOf();
    expect(await errorsOf("INCR n")).to.deep.equal([]);
    expect(client.text).to.match(/^:1\r/);
  });

  it("does not affect the next pipeline", async () => {
    await errorsOf("INCR n", "GET down");
    expect(await errorsOf("GET down")).to.deep.equal(["LOADING"]);
  });
});
