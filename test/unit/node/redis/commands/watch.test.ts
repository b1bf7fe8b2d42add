import { expect } from "chai";
import { failed } from "../../../../support/api/cluster-service.ts";
import { RedisHarness, type RedisSocket } from "../../../../support/api/redis-harness.ts";
import { until } from "../../../../support/until.ts";

// test/e2e/redis-comparison.test.ts compares with Redis which commands abort a transaction.
describe("WATCH", () => {
  let harness: RedisHarness;
  let client: RedisSocket;

  beforeEach(async () => {
    harness = new RedisHarness({ keyTimeoutMs: 20_000 });
    await harness.start();
    client = await harness.connect();
  });
  afterEach(() => harness.stop());

  /** Sends one pipeline. Returns the lines of the replies, without the lengths of strings or the messages of errors. */
  async function send(pipeline: string, socket = client): Promise<string> {
    socket.text = "";
    socket.send(...pipeline.split(", ").map((line) => line.split(" ")), ["ECHO", "end"]);
    await until("all replies", () => socket.text.endsWith("end\r\n"));
    const lines = socket.text.split("\r\n").filter((line) => !/^\$\d/.test(line));
    return lines
      .slice(0, -2)
      .map((line) => line.split(" ")[0])
      .join(" ");
  }

  it("aborts with a null array, and runs the commands around the transaction", async () => {
    const replies = await send("WATCH k, INCR k, MULTI, INCR k, EXEC, INCR k, MULTI, INCR k, EXEC");
    expect(replies).to.equal("+OK :1 +OK +QUEUED *-1 :2 +OK +QUEUED *1 :3");
  });

  it("aborts with a null in RESP3", async () => {
    await send("HELLO 3");
    expect(await send("WATCH k, INCR k, MULTI, EXEC")).to.equal("+OK :1 +OK _");
  });

  it("discards what a script of an aborted transaction would write", async () => {
    const transaction = "MULTI, EVAL return(redis.call('INCR',KEYS[1])) 1 k, EXEC";
    expect(await send(`WATCH k, INCR k, ${transaction}, GET k`)).to.equal("+OK :1 +OK +QUEUED *-1 1");
    expect(await send(`WATCH k, ${transaction}`)).to.equal("+OK +OK +QUEUED *1 :2");
  });

  it("returns a value that is too large for the owners' log", async () => {
    const value = "v".repeat(10_000);
    expect(await send(`SET k ${value}, WATCH k, MULTI, GETDEL k, EXEC`)).to.equal(
      `+OK +OK +OK +QUEUED *1 ${value}`,
    );
  });

  it("has the owners agree on reads of the key, whatever the read quorum is", async () => {
    expect(await send("SET k v, WATCH k, GET k")).to.equal("+OK +OK v");
    expect(harness.conditionalWrites.at(-1)).to.equal("read");
  });

  it("ends with RESET", async () => {
    expect(await send("WATCH k, INCR k, RESET, MULTI, INCR k, EXEC")).to.match(/\*1 :2$/);
  });

  it("stays with its database", async () => {
    expect(await send("WATCH k, SELECT 1, INCR k, MULTI, EXEC")).to.match(/\*0$/);
    expect(await send("WATCH k, INCR k, SELECT 0, MULTI, EXEC")).to.match(/\*-1$/);
  });

  for (const start of [
    "WATCH k other, MULTI",
    "WATCH k, WATCH other, MULTI",
    "WATCH k, SELECT 1, WATCH k, SELECT 0, MULTI",
    "WATCH other, MULTI",
    "SELECT 1, WATCH k, SELECT 0, MULTI",
    "WATCH k, MULTI, GET other",
    "WATCH k, MULTI, DEL k other",
    "WATCH k, MULTI, RENAME k k",
    "WATCH k, MULTI, FLUSHDB",
    "WATCH k, MULTI, SELECT 1",
  ])
    it(`refuses the transaction after ${start}`, async () => {
      expect(await send(`${start}, SET k v, EXEC, EXISTS k`)).to.match(/-UNSUPPORTED .*-EXECABORT :0$/);
    });

  it("fails if an earlier WATCH of its pipeline has, since it would guard nothing", async () => {
    expect(await send("WATCH k other, WATCH k")).to.equal("-UNSUPPORTED -UNSUPPORTED");
  });

  it("does not affect a transaction that is sent after its refusal has arrived", async () => {
    expect(await send("WATCH k other")).to.equal("-UNSUPPORTED");
    expect(await send("MULTI, SET k v, EXEC")).to.equal("+OK +QUEUED *1 +OK");
  });

  it("fails the transaction that was sent with it if the version cannot be read", async () => {
    let failures = 1;
    harness.http.service.failure = () => (failures-- > 0 ? failed("overloaded", "too busy") : undefined);
    expect(await send("WATCH k, MULTI, SET k v, EXEC, EXISTS k")).to.equal(
      "-LOADING +OK +QUEUED -EXECABORT :0",
    );
  });

  for (const [failure, reply] of [
    [failed("overloaded", "too busy"), "-EXECABORT"],
    [failed("read_only", "the disk is full"), "-EXECABORT"],
    [failed("coordinator_lost", "no response", true), "-UNCERTAIN"],
  ] as const)
    it(`invites no resend of an EXEC that fails with ${failure.code}`, async () => {
      await send("WATCH k");
      harness.http.service.failure = failure;
      expect(await send("MULTI, SET k v, EXEC")).to.equal(`+OK +QUEUED ${reply}`);
    });

  it("keeps its connection open during a shutdown until EXEC", async () => {
    await send("WATCH k");
    harness.server.shedConnections();
    expect(await send("GET k")).to.equal("$-1");
    expect(await send("MULTI, SET k v, EXEC")).to.equal("+OK +QUEUED *1 +OK");
    await until("the connection closes", () => client.isClosed);
  });
});
