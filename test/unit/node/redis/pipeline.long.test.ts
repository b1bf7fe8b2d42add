import { setTimeout as pause } from "node:timers/promises";
import { expect } from "chai";
import { until } from "../../../support/until.ts";
import { failed } from "../../../support/api/cluster-service.ts";
import { RedisHarness, type RedisSocket } from "../../../support/api/redis-harness.ts";
import { FakeClock } from "../../fake-clock.ts";

const MIB = 1024 * 1024;

describe("pipelined Redis commands", () => {
  const clock = new FakeClock();
  let harness: RedisHarness;
  let client: RedisSocket;
  let open: () => void;

  beforeEach(async () => {
    harness = new RedisHarness({ maxInflightBytes: 8 * MIB });
    await harness.start();
    client = await harness.connect();
  });
  afterEach(() => harness.stop());

  function blockStore(): void {
    harness.http.service.gate = new Promise((resolve) => (open = resolve));
  }

  const times = <T>(count: number, make: (i: number) => T): T[] =>
    Array.from({ length: count }, (_, i) => make(i));
  const sets = (count: number, value: string | Buffer = "v") =>
    times(count, (i) => ["SET", `k${i}`, value, "EX", "60"]);
  const inFlight = (): number => harness.http.admission.load().requests;

  /** The node starts all the commands of one chunk before it does anything else. */
  async function expectInFlight(count: number): Promise<void> {
    await until(`${count} commands`, () => inFlight() >= count);
    expect(inFlight()).to.equal(count);
  }

  async function storeLongValue(): Promise<void> {
    client.send(["SET", "long", Buffer.alloc(MIB / 4, "v")]);
    await until("the value is stored", () => client.text === "+OK\r\n");
    client.text = "";
  }

  it("are limited to 64 writes in flight on a new connection", async () => {
    blockStore();
    client.send(...sets(300));
    await expectInFlight(64);
    open();
  });

  it("are limited to 64 reads in flight per connection", async () => {
    blockStore();
    client.send(...times(300, (i) => ["GET", `k${i}`]));
    await expectInFlight(64);
    open();
  });

  it("are limited to 64 in flight within a transaction", async () => {
    blockStore();
    client.send(["MULTI"], ...sets(300), ["EXEC"]);
    await expectInFlight(64);
    open();
    await until("all are written", () => client.text.endsWith(`*300\r\n${"+OK\r\n".repeat(300)}`));
  });

  it("leave memory for other clients if their values are large", async () => {
    blockStore();
    client.send(...sets(20, Buffer.alloc(MIB / 2)));
    await expectInFlight(4);
    await pause(100);
    expect(harness.inflightBytes).to.be.below(3 * MIB);
    open();
    await until("all are written", () => client.text === "+OK\r\n".repeat(20));
  });

  it("retry a read that failed for lack of memory", async () => {
    await storeLongValue();
    const others = harness.http.admission.openReservation("");
    others.grow(7.5 * MIB);
    client.send(["STRLEN", "long"]);
    await until("the first read", () => harness.http.service.gets.length > 0);
    others.release();
    await until("the reply", () => client.text !== "");
    expect(client.text).to.equal(`:${MIB / 4}\r\n`);
  });

  it("release values in a transaction that are not part of its reply", async () => {
    await storeLongValue();
    client.send(["MULTI"], ...times(40, () => ["STRLEN", "long"]), ["EXEC"]);
    await until("the reply", () => client.text.includes("*40\r\n"));
    expect(client.text).to.not.include("-");
  });

  it("do not wait for memory that their own transaction's reply holds", async () => {
    await storeLongValue();
    client.send(["MULTI"], ...times(40, () => ["GET", "long"]), ["SET", "long", "short"], ["EXEC"]);
    await until("the reply", () => client.text.endsWith("fewer keys\r\n+OK\r\n"));
    expect(client.text).to.not.include("-LOADING");
    await until("all bytes are released", () => harness.inflightBytes === 0);
  });

  it("trigger MOVING if they fail just before the node detects that it is isolated", async () => {
    await harness.stop();
    harness = new RedisHarness({ address: "demo:6379" });
    await harness.start();
    client = await harness.connect();
    harness.http.service.failure = failed("quorum_unreachable", "no owner");
    client.send(["HELLO", "3"], ["CLIENT", "MAINT_NOTIFICATIONS", "ON"], ["SET", "a", "v"]);
    await until("the error", () => client.text.includes("-LOADING"));
    harness.isIsolated = true;
    await until("MOVING", () => client.text.includes("MOVING"));
  });

  it("count as a failed EXEC if one in a transaction fails", async () => {
    harness.http.service.failure = failed("overloaded", "too much");
    client.send(["MULTI"], ["PING"], ["SET", "a", "v"], ["EXEC"]);
    await until("the reply", () => client.text.includes("-LOADING"));
    expect(harness.observed).to.include("exec loading");
  });

  it("do not start long after their connection was lost", async () => {
    blockStore();
    client.send(["GET", "a"], ["SET", "a", "old"]);
    await expectInFlight(1);
    client.socket.resetAndDestroy();
    await until("the connection is gone", () => harness.server.connections === 0);
    clock.skip(1_100);
    open();
    await until("both have finished", () => harness.observed.length === 2);
    expect(harness.conditionalWrites).to.be.empty;
  });

  it("report UNCERTAIN only if a retry of their batch would be unsafe", async () => {
    harness.http.service.failure = failed("coordinator_lost", "no response", true);
    client.send(["SET", "a", "w", "NX", "GET"], ["SET", "b", "w", "NX"], ["INCR", "c"], ["EXPIRE", "c", "1"]);
    client.send(["SET", "d", "new", "IFEQ", "old"], ["SET", "e", "me", "IFEQ", "me"], ["DELIFEQ", "f", "me"]);
    await until("all have replies", () => harness.observed.length === 7);
    expect(harness.observed).to.have.members([
      "set uncertain",
      "set loading",
      "delifeq loading",
      "set uncertain",
      "set loading",
      "incr uncertain",
      "expire uncertain",
    ]);
  });

  it("report UNCERTAIN for a transaction that replaces the value that it read", async () => {
    harness.http.service.failure = failed("coordinator_lost", "no response", true);
    client.send(["MULTI"], ["GET", "a"], ["DEL", "a"], ["EXEC"]);
    await until("two errors", () => client.text.match(/^-/gm)?.length === 2);
    client.send(["MULTI"], ["SET", "b", "v"], ["GET", "b"], ["EXEC"]);
    await until("four errors", () => client.text.match(/^-/gm)?.length === 4);
    expect(client.text.match(/^-\w+/gm)).to.deep.equal(["-UNCERTAIN", "-UNCERTAIN", "-LOADING", "-LOADING"]);
  });

  it("send keepalives only to redis-py clients that support push messages", async () => {
    const [old, other] = [await harness.connect(), await harness.connect()];
    const subscribe = ["CLIENT", "MAINT_NOTIFICATIONS", "ON"];
    const setLibrary = (library: string): string[] => ["CLIENT", "SETINFO", "LIB-NAME", library];
    blockStore();
    client.send(["HELLO", "3"], setLibrary("redis-py"), subscribe, ["FLUSHDB"]);
    old.send(["HELLO", "3"], setLibrary("redis-py"), ["FLUSHDB"]);
    other.send(["HELLO", "3"], setLibrary("ioredis"), subscribe, ["FLUSHDB"]);
    await expectInFlight(3);
    for (const laterMs of [-10_000, 3_000]) harness.server.checkConnections(performance.now() + laterMs);
    open();
    await until("three flushes", () => harness.observed.filter((each) => each === "flushdb ok").length === 3);
    await until("the reply", () =>
      client.text.endsWith("ADDRESS to be set on this node\r\n>1\r\n$7\r\nWORKING\r\n+OK\r\n"),
    );
    expect(old.text + other.text).to.not.include("WORKING");
  });

  it("give a client the full timeout to read a reply that was slow to produce", async () => {
    await storeLongValue();
    client.socket.pause();
    blockStore();
    client.send(["MGET", ...times(25, () => "long")]);
    await expectInFlight(16);
    await pause(100);
    const repliedMs = performance.now();
    open();
    await until("the reply", () => harness.observed.includes("mget ok"));
    // The reply puts the node under memory pressure, so its client has 5 s.
    harness.server.checkConnections(repliedMs + 4_950);
    expect(harness.observed).to.not.include("rejected too_slow");
  });
});
