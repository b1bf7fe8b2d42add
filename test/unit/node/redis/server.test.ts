import { hash } from "node:crypto";
import { once } from "node:events";
import type { Socket } from "node:net";
import { connect as secure } from "node:tls";
import { expect } from "chai";
import { clusterPassword } from "../../../../common/api/credentials.ts";
import { Access } from "../../../../node/core/auth/acl.ts";
import { certificate } from "../../../certificates.ts";
import { FakeClock } from "../../fake-clock.ts";
import { until } from "../../until.ts";
import { CLUSTER_KEY } from "../http/http-harness.ts";
import { failed } from "../http/memory-key-value-service.ts";
import { encoded, RedisHarness, type RedisSocket } from "./redis-harness.ts";

describe("the port for Redis clients", () => {
  const clock = new FakeClock();
  let harness: RedisHarness;

  async function start(options: ConstructorParameters<typeof RedisHarness>[0] = {}): Promise<void> {
    harness = new RedisHarness(options);
    await harness.start();
  }

  /** Waits until the client has received as many bytes as `text` has, then compares them. */
  async function expectText(client: RedisSocket, text: string): Promise<void> {
    await until(text.slice(0, 80), () => client.text.length >= text.length);
    expect(client.text).to.equal(text);
  }

  function expectNothingHeld(): Promise<void> {
    return until("all bytes are released", () => harness.heldBytes === 0);
  }

  afterEach(() => harness.stop());

  describe("answers all that has come", () => {
    beforeEach(() => start());

    const commands = Array.from({ length: 1_000 }, (_, i) => ["SET", `key-${i}`, "v"]);

    it("before a client that has closed its end", async () => {
      const client = await harness.connect();
      client.send(...commands);
      client.socket.end();
      await expectText(client, "+OK\r\n".repeat(1_000));
      await until("the connection is closed", () => client.isClosed);
    });

    it("before the node stops, and also what comes meanwhile", async () => {
      const client = await harness.connect();
      let open = (): void => undefined;
      harness.http.service.gate = new Promise((resolve) => (open = resolve));
      client.send(...commands.slice(0, 2));
      await until("a put has begun", () => harness.http.service.puts.length > 0);
      const stopped = harness.server.stop(600_000);
      const last = encoded(["SET", "last", Buffer.alloc(40_000, "v")]);
      client.socket.write(last.subarray(0, 30_000));
      await until("a part of the last command has come", () => harness.heldBytes > 20_000);
      open();
      await expectText(client, "+OK\r\n".repeat(2));
      client.socket.write(last.subarray(30_000));
      await expectText(client, "+OK\r\n".repeat(3));
      await until("the connection is closed", () => client.isClosed);
      client.socket.end();
      await stopped;
    });

    it("before QUIT, and then hears that the client closes its end", async () => {
      const client = await harness.connect();
      client.send(...commands.slice(0, 63), ["QUIT"], ...commands);
      await expectText(client, "+OK\r\n".repeat(64));
      client.socket.end();
      await until("the connection is gone", () => harness.server.connections === 0);
    });
  });

  it("sends away those who asked for it before a stop, also if they come back", async () => {
    clock.freeze();
    await start({ address: "demo:6379" });
    const ask = ["CLIENT", "MAINT_NOTIFICATIONS", "ON", "moving-endpoint-type", "internal-fqdn"];
    const moving = /\+OK\r\n>4\r\n\$6\r\nMOVING\r\n:\d+\r\n:1\r\n\$9\r\ndemo:6379\r\n$/;
    const [asking, silent, old] = [await harness.connect(), await harness.connect(), await harness.connect()];
    asking.send(["HELLO", "3"], ask);
    silent.send(["HELLO", "3"]);
    old.send(ask);
    await until("both have asked", () => asking.text.endsWith("+OK\r\n") && old.text !== "");
    // A client gets no MOVING in its first second, even if the node is draining.
    await clock.advance(1_000);
    harness.server.drain(2_000);
    await clock.advance(790);
    expect(asking.text, "load balancers need time to notice").to.not.include("MOVING");
    while (!moving.test(asking.text)) await clock.advance(10);
    const back = await harness.connect();
    back.send(["HELLO", "3"], ask);
    while (!moving.test(back.text)) await clock.advance(10);
    expect(asking.text).to.match(moving);
    expect(silent.text + old.text).to.not.include("MOVING");
  });

  it("promises no MOVING without an address", async () => {
    await start();
    const client = await harness.connect();
    client.send(["CLIENT", "MAINT_NOTIFICATIONS", "ON"]);
    await until("the refusal", () => /^-ERR .*DYNAMOKV_REDIS_ADDRESS/.test(client.text));
  });

  it("runs what waited in a transaction in its order, whatever comes behind it", async () => {
    await start();
    const client = await harness.connect();
    const sets = Array.from({ length: 500 }, (_, i) => ["SET", `key-${i}`, "v"]);
    const get = ["GET", "key-499"];
    client.send(["MULTI"], ["SELECT", "3"], ...sets, ["EXEC"], get, ["SELECT", "0"], get);
    const queued = "+QUEUED\r\n".repeat(501);
    await expectText(client, `+OK\r\n${queued}*501\r\n${"+OK\r\n".repeat(501)}$1\r\nv\r\n+OK\r\n$-1\r\n`);
  });

  it("counts only owners, for reads and for writes", async () => {
    await start();
    const client = await harness.connect();
    client.send(["SET", "a", "v"], ["DEL", "a"]);
    await expectText(client, "+OK\r\n:1\r\n");
    const { puts, gets, deletes } = harness.http.service;
    for (const [first] of [puts, gets, deletes]) expect(first!.options).to.include({ pr: 2, pw: 2 });
  });

  it("sends a client away after an error, but only if the node is cut off", async () => {
    await start({ address: "demo:6379" });
    const client = await harness.connect();
    harness.http.service.failure = failed("quorum_unreachable", "no owner");
    client.send(["HELLO", "3"], ["CLIENT", "MAINT_NOTIFICATIONS", "ON"], ["GET", "a"]);
    client.send(["GET", "a"]);
    await until("both errors", () => client.text.split("-LOADING").length === 3);
    expect(client.text).to.not.include("MOVING");
    harness.isCutOff = true;
    client.send(["GET", "a"]);
    await until("MOVING", () => client.text.includes("MOVING"));
    const back = await harness.connect();
    back.send(["HELLO", "3"], ["CLIENT", "MAINT_NOTIFICATIONS", "ON"]);
    await until("MOVING without another error", () => back.text.includes("MOVING"));
  });

  it("makes one write of a SET and the EXPIRE behind it, also in a long pipeline", async () => {
    await start();
    const client = await harness.connect();
    const pairs = Array.from({ length: 100 }, (_, i) => [
      ["SET", `k${i}`, "v"],
      ["EXPIRE", `k${i}`, "60"],
    ]);
    client.send(["PING"], ...pairs.flat());
    await expectText(client, `+PONG\r\n${"+OK\r\n:1\r\n".repeat(100)}`);
    expect(harness.http.service.puts.map(({ timeToLive }) => timeToLive?.ttlMs)).to.deep.equal(
      pairs.map(() => 60_000),
    );
  });

  it("gives each key of an MSET the life of its own EXPIRE", async () => {
    await start();
    const client = await harness.connect();
    client.send(
      ["MULTI"],
      ["MSET", "a", "1", "b", "2", "c", "3"],
      ["PEXPIRE", "c", "7"],
      ["EXPIRE", "a", "5"],
      ["EXEC"],
    );
    await expectText(client, `+OK\r\n${"+QUEUED\r\n".repeat(3)}*3\r\n+OK\r\n:1\r\n:1\r\n`);
    expect(harness.http.service.puts.map(({ timeToLive }) => timeToLive?.ttlMs)).to.deep.equal([
      5_000,
      undefined,
      7,
    ]);
  });

  it("refuses a transaction without an end", async () => {
    await start();
    const client = await harness.connect();
    const value = Buffer.alloc(1024 * 1024, "v");
    client.send(["MULTI"], ...Array.from({ length: 17 }, () => ["SET", "a", value]), ["EXEC"]);
    await until("EXEC is answered", () => client.text.includes("EXECABORT"));
    expect(client.text).to.include("-TOOLARGE a MULTI has at most");
    expect(harness.http.service.puts).to.have.length(0);
  });

  it("takes a long command as the first one of a client that may come without a user", async () => {
    await start();
    const client = await harness.connect();
    client.send(["MSET", ...Array.from({ length: 40 }, (_, i) => String(i).repeat(500))]);
    await expectText(client, "+OK\r\n");
    expect(harness.http.anonymousRequests).to.equal(1);
  });

  it("lets a user empty all databases only if he may write in each", async () => {
    await start();
    const password = "a password of this test, and long enough";
    const passwords = [{ sha256: hash("sha256", password, "hex") }];
    const some = { passwords, buckets: [{ name: "redis.3", can: ["write"] }] } as const;
    const all = { passwords, buckets: [{ name: "redis.*", can: ["write"] }] } as const;
    harness.http.access = new Access({ anonymous: "none", users: { some, all } });
    const client = await harness.connect();
    client.send(["AUTH", "some", password], ["SELECT", "3"], ["FLUSHDB"], ["FLUSHALL"]);
    client.send(["AUTH", "all", password], ["FLUSHALL"]);
    await expectText(
      client,
      `${"+OK\r\n".repeat(3)}-NOPERM this user may not write in database 0\r\n${"+OK\r\n".repeat(2)}`,
    );
  });

  it("empties all databases in one walk", async () => {
    await start();
    const client = await harness.connect();
    client.send(
      ["SET", "a", "v"],
      ["SELECT", "15"],
      ["SET", "b", "v"],
      ["FLUSHALL"],
      ["GET", "b"],
      ["SELECT", "0"],
      ["GET", "a"],
    );
    await expectText(client, `${"+OK\r\n".repeat(4)}$-1\r\n+OK\r\n$-1\r\n`);
    expect(harness.http.service.pages).to.have.length(1);
  });

  it("asks again whether the cluster's secret is still good", async () => {
    await start();
    const client = await harness.connect();
    client.send(["AUTH", "cluster", clusterPassword(CLUSTER_KEY)], ["GET", "a"]);
    await expectText(client, "+OK\r\n$-1\r\n");
    harness.http.clusterKeys = [];
    harness.http.nowMs += 61_000;
    client.send(["GET", "a"]);
    await until("the answer", () => client.text.includes("-WRONGPASS"));
  });

  it("takes no password that is short enough to be guessed", async () => {
    await start();
    const shop = { passwords: [{ sha256: hash("sha256", "secret", "hex") }], buckets: [] };
    harness.http.access = new Access({ anonymous: "none", users: { shop } });
    const client = await harness.connect();
    client.send(["AUTH", "shop", "secret"]);
    await until("the answer", () => client.text !== "");
    expect(client.text).to.match(/^-WRONGPASS/);
  });

  it("lets no crowd of strangers close the idle connection of a user", async () => {
    await start({ maxConnections: 8 });
    harness.http.access = new Access({ anonymous: "none", users: {} });
    const user = await harness.connect();
    user.send(["AUTH", "cluster", clusterPassword(CLUSTER_KEY)]);
    await expectText(user, "+OK\r\n");
    const strangers = await Promise.all(Array.from({ length: 20 }, () => harness.connect()));
    await until("13 have gone", () => [user, ...strangers].filter(({ isClosed }) => isClosed).length === 13);
    expect(user.isClosed).to.equal(false);
  });

  it("counts a long transaction against its budget, and does not wait for ever for its end", async () => {
    await start();
    const client = await harness.connect();
    client.send(["MULTI"], ["SET", "a", Buffer.alloc(500_000)], ["PING"]);
    await expectText(client, "+OK\r\n+QUEUED\r\n+QUEUED\r\n");
    expect(harness.heldBytes).to.be.above(500_000);
    harness.server.look(performance.now() + 61_000);
    await until("the connection is gone", () => harness.server.connections === 0);
    await expectNothingHeld();
  });

  it("counts empty arguments against its budget", async () => {
    await start();
    const client = await harness.connect();
    client.socket.write(`*100000\r\n${"$0\r\n\r\n".repeat(10_000)}`);
    await until("they count", () => harness.heldBytes > 1_000_000);
  });

  describe("holds no bytes", () => {
    const value = Buffer.alloc(200_000, "v");

    beforeEach(() => start());

    it("of answers that have left, nor of failed commands", async () => {
      const client = await harness.connect();
      client.send(["MSET", "a", value, "b", value], ["MGET", "a", "b"], ["DEL", "a", "b"], ["KEYS", "*"]);
      await until("all are answered", () => client.text.endsWith("\r\n:2\r\n*0\r\n"));
      harness.http.service.failure = failed("quorum_unreachable", "no owner");
      client.send(["MSET", ...Array.from({ length: 80 }, (_, i) => String(i).repeat(500))]);
      await until("the failure", () => client.text.includes("-LOADING"));
      await expectNothingHeld();
    });

    it("of clients that have gone, in the middle of a command or before its answer", async () => {
      let open = (): void => undefined;
      const client = await harness.connect();
      client.send(["SET", "a", value]);
      await expectText(client, "+OK\r\n");
      harness.http.service.gate = new Promise((resolve) => (open = resolve));
      client.send(["GET", "a"], ["GET", "b"], ["PING"]);
      client.socket.write(encoded(["SET", "a", value]).subarray(0, 150_000));
      await until("the half command counts", () => harness.heldBytes > 100_000);
      client.socket.destroy();
      open();
      await until("the connection is gone", () => harness.server.connections === 0);
      await expectNothingHeld();
    });
  });

  it("counts what waits for EXEC, and empty arguments", async () => {
    await start();
    const [waiting, empty] = [await harness.connect(), await harness.connect()];
    waiting.send(["MULTI"], ["SET", "a", Buffer.alloc(500_000)], ["PING"]);
    await expectText(waiting, "+OK\r\n+QUEUED\r\n+QUEUED\r\n");
    expect(harness.heldBytes).to.be.above(500_000);
    waiting.send(["COMMAND"]);
    await until("COMMAND is refused", () => waiting.text.includes("-UNSUPPORTED"));
    await expectNothingHeld();
    empty.socket.write(`*20000\r\n${"$0\r\n\r\n".repeat(10_000)}`);
    await until("the arguments count", () => harness.heldBytes >= 1_000_000);
  });

  it("awaits the rest of long commands only while it has room", async () => {
    await start({ maxInflightBytes: 1024 * 1024 });
    const command = encoded(["SET", "a", Buffer.alloc(900_000, "v")]);
    const clients = await Promise.all(Array.from({ length: 10 }, () => harness.connect()));
    for (const { socket } of clients) socket.write(command.subarray(0, 800_000));
    await until("the budget is used up", () => harness.heldBytes > 900_000);
    expect(harness.heldBytes).to.be.below(3 * 1024 * 1024);
    await until("slow clients have gone", () => {
      harness.server.look(performance.now() + 6_000);
      return harness.server.connections === 0;
    });
    expect(harness.observed).to.include("refused too_slow");
    await expectNothingHeld();
  });

  describe("closes the connection", () => {
    it("of a client that takes no answers, also with TLS", async () => {
      harness = new RedisHarness();
      const pair = certificate("first");
      await harness.start(pair);
      const client = await harness.connect((socket) => secure({ socket, ca: pair.ca, servername: "localhost" }));
      await once(client.socket, "secureConnect");
      client.send(["SET", "a", Buffer.alloc(1024 * 1024, "v")]);
      await expectText(client, "+OK\r\n");
      client.socket.pause();
      for (let i = 0; i < 20; i++) client.send(["GET", "a"]);
      await until("answers wait", () => harness.heldBytes > 1024 * 1024);
      harness.server.look(performance.now() + 1_000);
      expect(harness.server.connections).to.equal(1);
      harness.server.look(performance.now() + 61_000);
      await until("the connection is gone", () => harness.server.connections === 0);
      await expectNothingHeld();
    });

    it("of a stranger, however much he talks", async () => {
      await start();
      harness.http.access = new Access({ anonymous: "none", users: {} });
      const client = await harness.connect();
      client.send(["PING"]);
      await until("the answer", () => client.text.startsWith("-NOAUTH"));
      const connectedMs = performance.now();
      await new Promise((resolve) => setTimeout(resolve, 100));
      client.send(["PING"]);
      await until("the answer", () => client.text.split("\n").length === 3);
      harness.server.look(connectedMs + 10_050);
      await until("the connection is gone", () => harness.server.connections === 0);
    });
  });

  it("lets others have their turn beside a long pipeline that waits for nothing", async () => {
    await start();
    const client = await harness.connect();
    const commands = 600;
    // Make each command take a quarter of a millisecond on any machine.
    harness.onAnswer = () => {
      for (const endMs = performance.now() + 0.25; performance.now() < endMs;);
    };
    client.socket.write("*1\r\n$4\r\nPING\r\n".repeat(commands));
    let most = 0;
    for (let before = 0; before < commands; before = harness.observed.length) {
      await new Promise((resolve) => setImmediate(resolve));
      most = Math.max(most, harness.observed.length - before);
    }
    expect(most, "commands in one turn").to.be.below(300);
  });

  for (const command of ["PING", "COMMAND"])
    it(`counts the answers to ${command} that a client does not take, and then reads no more`, async () => {
      await start({ maxInflightBytes: 1024 * 1024 });
      // Simulate a full kernel send buffer.
      const connected = once(harness.server.listener.server, "connection") as Promise<[Socket]>;
      const client = await harness.connect();
      const [served] = await connected;
      served.cork();
      const count = command === "PING" ? 3_000 : 300;
      client.send(...Array.from({ length: count }, () => [command]));
      await until("memory is short", () => harness.http.admission.isTight);
      await new Promise((resolve) => setTimeout(resolve, 50));
      expect(harness.observed.length).to.be.below(command === "PING" ? 2_000 : 200);
      served.uncork();
      await until("the others are answered", () => harness.observed.length === count);
      await until("all bytes are released", () => harness.heldBytes === 0);
    });

  it("closes the connection of a stranger with many commands, also with empty ones", async () => {
    await start();
    harness.http.access = new Access({ anonymous: "none", users: {} });
    for (const [command, answers] of [
      ["*1\r\n$4\r\nPING\r\n", 33],
      ["*0\r\n", 1],
    ] as const) {
      const client = await harness.connect();
      client.socket.write(command.repeat(1_000));
      await until("the connection is closed", () => client.isClosed);
      expect(client.text.trim().split("\n")).to.have.lengthOf(answers);
    }
  });

  it("closes the connection of a stranger who fills the node's budget with a command in tiny pieces", async () => {
    await start();
    harness.http.access = new Access({ anonymous: "none", users: {} });
    const client = await harness.connect((socket) => socket.setNoDelay(true));
    client.socket.write("*1\r\n$16000\r\n");
    for (let i = 0; i < 15_000 && !client.isClosed; i++) {
      client.socket.write("x");
      await new Promise((resolve) => setImmediate(resolve));
    }
    expect(client.text).to.include("too much without a user");
    await until("all bytes are released", () => harness.heldBytes === 0);
  });
});
