import { setTimeout as pause } from "node:timers/promises";
import { expect } from "chai";
import { until } from "../../until.ts";
import { failed } from "../http/memory-key-value-service.ts";
import { RedisHarness, type RedisSocket } from "./redis-harness.ts";
import { FakeClock } from "../../fake-clock.ts";

const MIB = 1024 * 1024;

describe("commands that wait at the port for Redis clients", () => {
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

  function shut(): void {
    harness.http.service.gate = new Promise((resolve) => (open = resolve));
  }

  const times = <T>(count: number, make: (i: number) => T): T[] =>
    Array.from({ length: count }, (_, i) => make(i));
  const sets = (count: number, value: string | Buffer = "v") =>
    times(count, (i) => ["SET", `k${i}`, value, "EX", "60"]);
  const underWay = (): number => harness.http.admission.load().requests;

  /** The node starts all the commands of one chunk before it does anything else. */
  async function expectUnderWay(count: number): Promise<void> {
    await until(`${count} commands`, () => underWay() >= count);
    expect(underWay()).to.equal(count);
  }

  async function storeLongValue(): Promise<void> {
    client.send(["SET", "long", Buffer.alloc(MIB / 4, "v")]);
    await until("the value is stored", () => client.text === "+OK\r\n");
    client.text = "";
  }

  it("are 64 writes of a new connection", async () => {
    shut();
    client.send(...sets(300));
    await expectUnderWay(64);
    open();
  });

  it("are 64 reads of one connection", async () => {
    shut();
    client.send(...times(300, (i) => ["GET", `k${i}`]));
    await expectUnderWay(64);
    open();
  });

  it("are 64 commands of a transaction", async () => {
    shut();
    client.send(["MULTI"], ...sets(300), ["EXEC"]);
    await expectUnderWay(64);
    open();
    await until("all are written", () => client.text.endsWith(`*300\r\n${"+OK\r\n".repeat(300)}`));
  });

  it("leave room for others if their values are long", async () => {
    shut();
    client.send(...sets(20, Buffer.alloc(MIB / 2)));
    await expectUnderWay(4);
    await pause(100);
    expect(harness.heldBytes).to.be.below(3 * MIB);
    open();
    await until("all are written", () => client.text === "+OK\r\n".repeat(20));
  });

  it("read again if there was no room for a value", async () => {
    await storeLongValue();
    const others = harness.http.admission.openReservation();
    others.grow(7.5 * MIB);
    client.send(["STRLEN", "long"]);
    await until("the first read", () => harness.http.service.gets.length > 0);
    others.release();
    await until("the answer", () => client.text !== "");
    expect(client.text).to.equal(`:${MIB / 4}\r\n`);
  });

  it("keep nothing of a transaction that is not in its answer", async () => {
    await storeLongValue();
    client.send(["MULTI"], ...times(40, () => ["STRLEN", "long"]), ["EXEC"]);
    await until("the answer", () => client.text.includes("*40\r\n"));
    expect(client.text).to.not.include("-");
  });

  it("do not wait for the room that the answer of their transaction takes", async () => {
    await storeLongValue();
    client.send(["MULTI"], ...times(40, () => ["GET", "long"]), ["SET", "long", "short"], ["EXEC"]);
    await until("the answer", () => client.text.endsWith("fewer keys\r\n+OK\r\n"));
    expect(client.text).to.not.include("-LOADING");
    await until("all bytes are released", () => harness.heldBytes === 0);
  });

  it("send their client away if they fail just before the node knows that it is cut off", async () => {
    await harness.stop();
    harness = new RedisHarness({ address: "demo:6379" });
    await harness.start();
    client = await harness.connect();
    harness.http.service.failure = failed("quorum_unreachable", "no owner");
    client.send(["HELLO", "3"], ["CLIENT", "MAINT_NOTIFICATIONS", "ON"], ["SET", "a", "v"]);
    await until("the error", () => client.text.includes("-LOADING"));
    harness.isCutOff = true;
    await until("MOVING", () => client.text.includes("MOVING"));
  });

  it("count as trouble if one of a transaction fails", async () => {
    harness.http.service.failure = failed("overloaded", "too much");
    client.send(["MULTI"], ["PING"], ["SET", "a", "v"], ["EXEC"]);
    await until("the answer", () => client.text.includes("-LOADING"));
    expect(harness.observed).to.include("exec loading");
  });

  it("do not begin long after their connection was lost", async () => {
    shut();
    client.send(["GET", "a"], ["SET", "a", "old"]);
    await expectUnderWay(1);
    client.socket.resetAndDestroy();
    await until("the connection is gone", () => harness.server.connections === 0);
    clock.skip(1_100);
    open();
    await until("both have ended", () => harness.observed.length === 2);
    expect(harness.http.service.puts).to.have.length(0);
  });

  it("do not create a key by SET with XX and GET, and are in doubt with GET", async () => {
    client.send(["SET", "a", "v"], ["SET", "a", "w", "XX", "GET"], ["SET", "a", "w", "NX", "GET"]);
    client.send(["SET", "a", "w", "NX"]);
    await until("all are answered", () => harness.observed.length === 4);
    expect(harness.changes).to.deep.equal(["update", "create", "create"]);
    expect(harness.observed).to.deep.equal(["set ok", "set uncertain", "set uncertain", "set loading"]);
  });

  it("show redis-py alone that their answer is coming", async () => {
    const [old, other] = [await harness.connect(), await harness.connect()];
    const asks = ["CLIENT", "MAINT_NOTIFICATIONS", "ON"];
    const named = (library: string): string[] => ["CLIENT", "SETINFO", "LIB-NAME", library];
    shut();
    client.send(["HELLO", "3"], named("redis-py"), asks, ["FLUSHDB"]);
    old.send(["HELLO", "3"], named("redis-py"), ["FLUSHDB"]);
    other.send(["HELLO", "3"], named("ioredis"), asks, ["FLUSHDB"]);
    await expectUnderWay(3);
    for (const laterMs of [-10_000, 3_000]) harness.server.look(performance.now() + laterMs);
    open();
    await until("three flushes", () => harness.observed.filter((each) => each === "flushdb ok").length === 3);
    await until("the answer", () =>
      client.text.endsWith("ADDRESS to which it could send clients\r\n>1\r\n$7\r\nWORKING\r\n+OK\r\n"),
    );
    expect(old.text + other.text).to.not.include("WORKING");
  });

  it("give a client its whole time to take an answer that took long", async () => {
    await storeLongValue();
    client.socket.pause();
    shut();
    client.send(["MGET", ...times(25, () => "long")]);
    await expectUnderWay(16);
    await pause(100);
    const answeredMs = performance.now();
    open();
    await until("the answer", () => harness.observed.includes("mget ok"));
    // The reply puts the node under memory pressure, so its client has 5 s.
    harness.server.look(answeredMs + 4_950);
    expect(harness.observed).to.not.include("refused too_slow");
  });
});
