import { hash } from "node:crypto";
import { once } from "node:events";
import type { Socket } from "node:net";
import { connect as secure } from "node:tls";
import { expect } from "chai";
import { clusterPassword } from "../../../../common/api/credentials.ts";
import { Access } from "../../../../node/core/auth/acl.ts";
import { certificate } from "../../../support/certificates.ts";
import { FakeClock } from "../../fake-clock.ts";
import { until } from "../../../support/until.ts";
import { CLUSTER_KEY } from "../../../support/api/http-harness.ts";
import { failed } from "../../../support/api/cluster-service.ts";
import { encodeCommand, RedisHarness, type RedisSocket } from "../../../support/api/redis-harness.ts";

describe("RedisServer", () => {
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

  function expectMemoryReleased(): Promise<unknown> {
    return until("all bytes are released", () => harness.inflightBytes === 0);
  }

  afterEach(() => harness.stop());

  describe("replies to every received command", () => {
    beforeEach(() => start());

    const commands = Array.from({ length: 1_000 }, (_, i) => ["SET", `key-${i}`, "v"]);

    it("when the client has half-closed", async () => {
      const client = await harness.connect();
      client.send(...commands);
      client.socket.end();
      await expectText(client, "+OK\r\n".repeat(1_000));
      await until("the connection is closed", () => client.isClosed);
    });

    it("on shutdown, including commands that arrive meanwhile", async () => {
      const client = await harness.connect();
      let open = (): void => undefined;
      harness.http.service.gate = new Promise((resolve) => (open = resolve));
      client.send(...commands.slice(0, 2));
      await until("a put has started", () => harness.conditionalWrites.length > 0);
      const stopped = harness.server.stop(600_000);
      const last = encodeCommand(["SET", "last", Buffer.alloc(40_000, "v")]);
      client.socket.write(last.subarray(0, 30_000));
      await until("part of the last command has arrived", () => harness.inflightBytes > 20_000);
      open();
      await expectText(client, "+OK\r\n".repeat(2));
      client.socket.write(last.subarray(30_000));
      await expectText(client, "+OK\r\n".repeat(3));
      await until("the connection is closed", () => client.isClosed);
      client.socket.end();
      await stopped;
    });

    it("up to QUIT, and then detects the client's close", async () => {
      const client = await harness.connect();
      client.send(...commands.slice(0, 63), ["QUIT"], ...commands);
      await expectText(client, "+OK\r\n".repeat(64));
      client.socket.end();
      await until("the connection is gone", () => harness.server.connections === 0);
    });
  });

  it("sends MOVING to subscribed clients before a stop, even if they reconnect", async () => {
    clock.freeze();
    await start({ address: "demo:6379" });
    const subscribe = ["CLIENT", "MAINT_NOTIFICATIONS", "ON", "moving-endpoint-type", "internal-fqdn"];
    const moving = /\+OK\r\n>4\r\n\$6\r\nMOVING\r\n:\d+\r\n:1\r\n\$9\r\ndemo:6379\r\n$/;
    const [subscribed, unsubscribed, resp2] = [
      await harness.connect(),
      await harness.connect(),
      await harness.connect(),
    ];
    subscribed.send(["HELLO", "3"], subscribe);
    unsubscribed.send(["HELLO", "3"]);
    resp2.send(subscribe);
    await until("both have subscribed", () => subscribed.text.endsWith("+OK\r\n") && resp2.text !== "");
    // A client gets no MOVING in its first second, even if the node is draining.
    await clock.advance(1_000);
    harness.server.drain(2_000);
    await clock.advance(790);
    expect(subscribed.text, "load balancers need time to notice").to.not.include("MOVING");
    while (!moving.test(subscribed.text)) await clock.advance(10);
    const reconnected = await harness.connect();
    reconnected.send(["HELLO", "3"], subscribe);
    while (!moving.test(reconnected.text)) await clock.advance(10);
    expect(subscribed.text).to.match(moving);
    expect(unsubscribed.text + resp2.text).to.not.include("MOVING");
  });

  it("rejects a subscription to MOVING if it has no address", async () => {
    await start();
    const client = await harness.connect();
    client.send(["CLIENT", "MAINT_NOTIFICATIONS", "ON"]);
    await until("the error", () => /^-ERR .*DYNAMOKV_REDIS_ADDRESS/.test(client.text));
  });

  it("runs a transaction's commands in order, before any that follow it", async () => {
    await start();
    const client = await harness.connect();
    const sets = Array.from({ length: 500 }, (_, i) => ["SET", `key-${i}`, "v"]);
    const get = ["GET", "key-499"];
    client.send(["MULTI"], ["SELECT", "3"], ...sets, ["EXEC"], get, ["SELECT", "0"], get);
    const queued = "+QUEUED\r\n".repeat(501);
    await expectText(client, `+OK\r\n${queued}*501\r\n${"+OK\r\n".repeat(501)}$1\r\nv\r\n+OK\r\n$-1\r\n`);
  });

  it("counts only owners toward read and write quorums", async () => {
    await start();
    const client = await harness.connect();
    client.send(["SET", "a", "v"], ["RENAME", "a", "b"]);
    await expectText(client, "+OK\r\n+OK\r\n");
    const { puts, gets, deletes } = harness.http.service;
    for (const [first] of [puts, gets, deletes]) expect(first!.options).to.include({ pr: 2, pw: 2 });
  });

  it("sends MOVING after an error only if the node is isolated", async () => {
    await start({ address: "demo:6379" });
    const client = await harness.connect();
    harness.http.service.failure = failed("quorum_unreachable", "no owner");
    client.send(["HELLO", "3"], ["CLIENT", "MAINT_NOTIFICATIONS", "ON"], ["GET", "a"]);
    client.send(["GET", "a"]);
    await until("both errors", () => client.text.split("-LOADING").length === 3);
    expect(client.text).to.not.include("MOVING");
    harness.isIsolated = true;
    client.send(["GET", "a"]);
    await until("MOVING", () => client.text.includes("MOVING"));
    const reconnected = await harness.connect();
    reconnected.send(["HELLO", "3"], ["CLIENT", "MAINT_NOTIFICATIONS", "ON"]);
    await until("MOVING without another error", () => reconnected.text.includes("MOVING"));
  });

  it("batches a SET with the following EXPIRE, even in a long pipeline", async () => {
    await start();
    const client = await harness.connect();
    const pairs = Array.from({ length: 100 }, (_, i) => [
      ["SET", `k${i}`, "v"],
      ["EXPIRE", `k${i}`, "60"],
    ]);
    client.send(["PING"], ...pairs.flat());
    await expectText(client, `+PONG\r\n${"+OK\r\n:1\r\n".repeat(100)}`);
    expect(harness.conditionalWrites).to.deep.equal(pairs.map(() => "put expire"));
  });

  it("batches the writes between two reads, which need no consensus outside a transaction", async () => {
    await start();
    const client = await harness.connect();
    client.send(
      ["SET", "a", "1"],
      ["GET", "a"],
      ["INCR", "a"],
      ["DEL", "a"],
      ["INCR", "a"],
      ["SETEX", "a", "9", "2"],
    );
    client.send(
      ["MULTI"],
      ["GET", "a"],
      ["EXEC"],
      ["GET", "a"],
      ["MULTI"],
      ["SETEX", "a", "9", "3"],
      ["EXEC"],
    );
    await until("all have replies", () => client.text.endsWith("*1\r\n+OK\r\n"));
    expect(client.text).to.match(/^\+OK\r\n\$1\r\n1\r\n:2\r\n:1\r\n:1\r\n\+OK\r\n/);
    expect(harness.conditionalWrites).to.deep.equal(["put", "increment delete increment put read", "put"]);
  });

  it("lets only a user who may read compare a value", async () => {
    await start();
    const password = "a password of this test, and long enough";
    const passwords = [{ sha256: hash("sha256", password, "hex") }];
    const writer = { passwords, buckets: [{ name: "redis.0", permissions: ["write"] }] } as const;
    harness.http.access = new Access({ anonymous: "none", users: { writer } });
    const client = await harness.connect();
    client.send(["AUTH", "writer", password], ["DELEX", "a"]);
    client.send(["SET", "a", "2", "ifeq", "1"], ["DELEX", "a", "IFEQ", "1"], ["DELIFEQ", "a", "1"]);
    await expectText(
      client,
      `+OK\r\n:0\r\n${"-NOPERM this user has no read permission in database 0\r\n".repeat(3)}`,
    );
  });

  it("reports a key that cannot be stored as missing, and rejects only writes to it", async () => {
    await start();
    const client = await harness.connect();
    const long = "k".repeat(1_025);
    client.send(["MGET", "", long], ["DEL", long], ["EXPIRE", "", "1"], ["INCR", long]);
    await expectText(
      client,
      "*2\r\n$-1\r\n$-1\r\n:0\r\n:0\r\n-TOOLARGE key length must be from 1 to 1024 bytes\r\n",
    );
  });

  it("accepts inline commands, and what standard tools send", async () => {
    await start();
    const client = await harness.connect();
    client.socket.write("PING\r\n\r\nCONFIG GET databases\r\nREADONLY\nSCRIPT FLUSH\r\nFUNCTION FLUSH\r\n");
    await expectText(client, `+PONG\r\n*2\r\n$9\r\ndatabases\r\n$2\r\n16\r\n${"+OK\r\n".repeat(3)}`);
  });

  it("reports the requested sections in INFO, and only the databases that the user may read", async () => {
    await start();
    const password = "a password of this test, and long enough";
    const passwords = [{ sha256: hash("sha256", password, "hex") }];
    const buckets = [
      { name: "redis.0", permissions: ["write"] },
      { name: "redis.3", permissions: ["read", "write"] },
    ] as const;
    harness.http.access = new Access({ anonymous: "none", users: { shop: { passwords, buckets } } });
    const client = await harness.connect();
    client.send(["AUTH", "shop", password], ["SET", "a", "1"], ["SELECT", "3"], ["SET", "a", "1"]);
    client.send(["SET", "b", "1", "EX", "60"]);
    await expectText(client, "+OK\r\n".repeat(5));
    client.send(["INFO", "stats", "KEYSPACE"]);
    await until("INFO has a reply", () => client.text.includes("keyspace_age_in_seconds"));
    expect(client.text.match(/^# .*|^db.*|^total_co.*/gm)).to.deep.equal([
      "# Stats",
      "total_connections_received:1",
      "total_commands_processed:5",
      "# Keyspace",
      "db3:keys=2,expires=1,avg_ttl=60000",
      "# DynamoKV",
    ]);
  });

  it("counts a hit or a miss in INFO for each key that a command reads", async () => {
    await start();
    const client = await harness.connect();
    client.send(["SET", "a", "1"], ["INCR", "a"], ["HSET", "h", "f", "1"], ["MGET", "a", "b"]);
    client.send(["HGET", "h", "other"], ["GETDEL", "a"], ["MULTI"], ["GET", "a"], ["EXEC"], ["PING"]);
    await until("all commands have replies", () => client.text.includes("PONG"));
    client.send(["INFO", "stats"]);
    await until("INFO has a reply", () => client.text.includes("# Stats"));
    expect(client.text).to.include("keyspace_hits:3\r\nkeyspace_misses:2\r\n");
  });

  it("runs no line of an HTTP request or of a binary protocol", async () => {
    await start();
    for (const head of [
      "POST / HTTP/1.1\r\n",
      "GET /a HTTP/1.0\r\n",
      "PUT a\r\nHost: b\r\n",
      "\0\u0001\r\n",
    ]) {
      const client = await harness.connect();
      client.socket.write(`${head}\r\nSET a v\r\n`);
      await until("the connection is closed", () => client.isClosed);
    }
    expect(harness.observed.filter((each) => each === "rejected not_redis")).to.have.length(4);
    expect(harness.conditionalWrites).to.be.empty;
  });

  it("closes an unused connection only if clients must authenticate", async () => {
    await start();
    await harness.connect();
    const client = await harness.connect();
    await until("both are accepted", () => harness.server.connections === 2);
    harness.server.checkConnections(performance.now() + 13_000);
    client.send(["PING"]);
    await expectText(client, "+PONG\r\n");
    harness.http.access = new Access({ anonymous: "none", users: {} });
    harness.server.checkConnections(performance.now() + 13_000);
    await until("both are closed", () => harness.server.connections === 0);
  });

  it("treats AUTH with only a password as the user default", async () => {
    await start();
    const password = "a password of this test, and long enough";
    const user = { passwords: [{ sha256: hash("sha256", password, "hex") }], buckets: [] };
    harness.http.access = new Access({ anonymous: "none", users: { default: user } });
    const client = await harness.connect();
    client.send(["AUTH", password], ["PING"]);
    await expectText(client, "+OK\r\n+PONG\r\n");
  });

  it("continues a flush beyond the time limit of other scans", async () => {
    await start();
    const client = await harness.connect();
    client.send(["MSET", ...Array.from({ length: 1_100 }, (_, i) => [`k${i}`, "v"]).flat()]);
    await expectText(client, "+OK\r\n");
    const { service } = harness.http;
    let open = (): void => undefined;
    service.gate = new Promise((resolve) => (open = resolve));
    client.send(["FLUSHDB"], ["DBSIZE"]);
    await until("the first page is requested", () => service.pages.length > 0);
    clock.skip(61_000);
    open();
    await expectText(client, "+OK\r\n+OK\r\n:0\r\n");
  });

  it("flushes a key that is written between the scan and its delete, by a node whose clock is ahead", async () => {
    await start();
    const client = await harness.connect();
    client.send(["SET", "k", "v"]);
    await expectText(client, "+OK\r\n");
    const { service } = harness.http;
    const { conditional } = service;
    service.conditional = async (request) => {
      const content = { value: Buffer.from("ahead"), contentType: "", timestampMs: harness.http.nowMs + 500 };
      expect(await service.put({ ...request, ...content, attempt: 1, context: undefined })).to.include({
        kind: "written",
      });
      return conditional(request);
    };
    client.send(["FLUSHDB"], ["EXISTS", "k"]);
    await expectText(client, "+OK\r\n+OK\r\n:0\r\n");
  });

  it("batches each key of an MSET with its own EXPIRE", async () => {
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
    expect(harness.conditionalWrites).to.deep.equal(["put expire", "put", "put expire"]);
  });

  it("rejects a transaction that exceeds the size limit", async () => {
    await start();
    const client = await harness.connect();
    const value = Buffer.alloc(1024 * 1024, "v");
    client.send(["MULTI"], ...Array.from({ length: 17 }, () => ["SET", "a", value]), ["EXEC"]);
    await until("the reply to EXEC", () => client.text.includes("EXECABORT"));
    expect(client.text).to.include("-TOOLARGE MULTI exceeds the limit");
    expect(harness.conditionalWrites).to.be.empty;
  });

  it("bounds the copies of a hash that one transaction reads", async () => {
    await start();
    const client = await harness.connect();
    const repeat = (count: number, ...command: string[]): string[][] =>
      Array.from({ length: count }, () => command);
    client.send(["HSET", "h", "f", "v"], ["MULTI"], ...repeat(17, "HKEYS", "h"), ["EXEC"]);
    await until("the reply to EXEC", () =>
      client.text.includes("-TOOLARGE MULTI exceeds the limit of 16 reads"),
    );
    expect(client.text.split("$1\r\nf\r\n")).to.have.length(17);
    await expectMemoryReleased();
  });

  describe("at the limits", () => {
    const times = <T>(count: number, make: (i: number) => T): T[] =>
      Array.from({ length: count }, (_, i) => make(i));

    it("runs a command on many keys in parts, in order with the commands around it", async () => {
      await start();
      const client = await harness.connect();
      const keys = [...times(1_100, () => ""), "a", "b"];
      client.send(["SET", "a", "1"], ["MGET", ...keys], ["INCR", "a"], ["DEL", "a", ...keys], ["INCR", "a"]);
      await expectText(
        client,
        `+OK\r\n*1102\r\n${"$-1\r\n".repeat(1_100)}$1\r\n1\r\n$-1\r\n:2\r\n:1\r\n:1\r\n`,
      );
      await expectMemoryReleased();
    });

    it("writes no part of an MSET whose last key is invalid", async () => {
      await start();
      const client = await harness.connect();
      client.send(["MSET", ...times(1_200, String), "", "v"]);
      await expectText(client, "-TOOLARGE key length must be from 1 to 1024 bytes\r\n");
      expect(harness.conditionalWrites).to.be.empty;
    });

    it("encodes a long reply like a short one", async () => {
      await start();
      const client = await harness.connect();
      const [short, long] = ["s".repeat(10_000), "l".repeat(20_000)];
      client.send(["HSET", "h", "s", short, "l", long], ["HMGET", "h", ...times(300, (i) => "sl-"[i % 3]!)]);
      await expectText(
        client,
        `:2\r\n*300\r\n${`$10000\r\n${short}\r\n$20000\r\n${long}\r\n$-1\r\n`.repeat(100)}`,
      );
    });

    const refused: [string, string[][], string][] = [
      ["a command on one key with 10,001 arguments", [["SADD", ...times(10_001, String)]], "10000 arguments"],
      ["a command on no key with 257", [["CONFIG", "GET", ...times(256, String)]], "256 arguments"],
      [
        "a transaction on 10,001 keys",
        [["MULTI"], ["PING"], ["MGET", ...times(10_000, String)]],
        "10000 commands",
      ],
      [
        "a reply that repeats one field to 20 MB",
        [
          ["HSET", "h", "f", "x".repeat(10_000)],
          ["HMGET", "h", ...times(2_000, () => "f")],
        ],
        "at most 16777216 bytes",
      ],
    ];
    for (const [name, commands, limit] of refused)
      it(`refuses ${name}`, async () => {
        await start();
        const client = await harness.connect();
        client.send(...commands);
        await until("the error", () => /-TOOLARGE.*\r\n/.test(client.text));
        expect(client.text).to.include(limit);
      });

    it("refuses to repeat a field beyond the memory that other requests have left", async () => {
      await start({ maxInflightBytes: 8_000_000 });
      const client = await harness.connect();
      harness.http.admission.openReservation("").grow(5_000_000);
      client.send(["HSET", "h", "f", "x".repeat(10_000)], ["HMGET", "h", ...times(1_000, () => "f")]);
      await expectText(
        client,
        ":1\r\n-LOADING not enough memory on this node for a reply of this size: request fewer keys\r\n",
      );
    });
  });

  it("replies with maps and sets in RESP3, and with arrays in RESP2", async () => {
    await start();
    const client = await harness.connect();
    const binary = Buffer.from([0xff]);
    const reads = [
      ["HGETALL", "h"],
      ["SMEMBERS", "s"],
    ];
    client.send(["HSET", "h", binary, "v"], ["SADD", "s", binary], ...reads, ["HELLO", "3"], ...reads);
    const [field, member] = ["$1\r\n\xff\r\n$1\r\nv\r\n", "$1\r\n\xff\r\n"];
    await until("the replies in RESP3", () => client.text.endsWith(`%1\r\n${field}~1\r\n${member}`));
    expect(client.text).to.include(`:1\r\n:1\r\n*2\r\n${field}*1\r\n${member}`);
  });

  it("accepts a large first command if anonymous access is allowed", async () => {
    await start();
    const client = await harness.connect();
    client.send(["MSET", ...Array.from({ length: 40 }, (_, i) => String(i).repeat(500))]);
    await expectText(client, "+OK\r\n");
    expect(harness.http.anonymousRequests).to.equal(1);
  });

  it("allows FLUSHALL only with write permission in every database", async () => {
    await start();
    const password = "a password of this test, and long enough";
    const passwords = [{ sha256: hash("sha256", password, "hex") }];
    const some = { passwords, buckets: [{ name: "redis.3", permissions: ["write"] }] } as const;
    const all = { passwords, buckets: [{ name: "redis.*", permissions: ["write"] }] } as const;
    harness.http.access = new Access({ anonymous: "none", users: { some, all } });
    const client = await harness.connect();
    client.send(["AUTH", "some", password], ["SELECT", "3"], ["FLUSHDB"], ["FLUSHALL"]);
    client.send(["AUTH", "all", password], ["FLUSHALL"]);
    await expectText(
      client,
      `${"+OK\r\n".repeat(3)}-NOPERM this user has no write permission in database ` +
        `0\r\n${"+OK\r\n".repeat(2)}`,
    );
  });

  it("runs nothing of a transaction that contains a forbidden command", async () => {
    await start();
    const password = "a password of this test, and long enough";
    const passwords = [{ sha256: hash("sha256", password, "hex") }];
    const shop = { passwords, buckets: [{ name: "redis.3", permissions: ["write"] }] } as const;
    harness.http.access = new Access({ anonymous: "none", users: { shop } });
    const client = await harness.connect();
    const set = ["SET", "a", "v"];
    client.send(["AUTH", "shop", password], ["MULTI"], ["SELECT", "3"], set, ["SELECT", "4"], set, ["EXEC"]);
    await expectText(
      client,
      `+OK\r\n+OK\r\n${"+QUEUED\r\n".repeat(3)}-NOPERM this user has no write permission in database 4\r\n` +
        "-EXECABORT Transaction discarded because of previous errors.\r\n",
    );
  });

  it("runs nothing of a transaction if MULTI, EXEC or DISCARD has arguments", async () => {
    await start();
    const client = await harness.connect();
    for (const name of ["MULTI", "DISCARD", "EXEC"])
      client.send(["MULTI"], ["SET", "a", "v"], [name, "x"], ["EXEC"]);
    await until("the last reply", () => client.text.endsWith("-ERR EXEC without MULTI\r\n"));
    expect(client.text.match(/^-EXECABORT/gm)).to.have.length(3);
    expect(harness.conditionalWrites).to.deep.equal([]);
  });

  it("flushes all databases without scanning other buckets", async () => {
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
    const scanned = harness.http.service.pages.map(({ bucket }) => String(bucket && Buffer.from(bucket)));
    expect(scanned).to.deep.equal(Array.from({ length: 16 }, (_, database) => `redis.${database}`));
  });

  it("rechecks the cluster password after the secret has changed", async () => {
    await start();
    const client = await harness.connect();
    client.send(["AUTH", "cluster", clusterPassword(CLUSTER_KEY)], ["GET", "a"]);
    await expectText(client, "+OK\r\n$-1\r\n");
    harness.http.clusterKeys = [];
    harness.http.nowMs += 61_000;
    client.send(["GET", "a"]);
    await until("the reply", () => client.text.includes("-WRONGPASS"));
  });

  it("rejects a password below the minimum length", async () => {
    await start();
    const shop = { passwords: [{ sha256: hash("sha256", "secret", "hex") }], buckets: [] };
    harness.http.access = new Access({ anonymous: "none", users: { shop } });
    const client = await harness.connect();
    client.send(["AUTH", "shop", "secret"]);
    await until("the reply", () => client.text !== "");
    expect(client.text).to.match(/^-WRONGPASS/);
  });

  it("audits every command that it rejects for missing or invalid credentials", async () => {
    await start();
    harness.http.access = new Access({ anonymous: "none", users: {} });
    const client = await harness.connect();
    client.send(["GET", "a"], ["HELLO", "3"], ["HELLO", "3", "AUTH", "eve", "wrong"], ["AUTH", "wrong"]);
    await until("the replies", () => client.text.split("\r\n").length > 4);
    const claimed = harness.http.failedAuthentications.map(({ claimedUser }) => claimedUser);
    expect(claimed).to.deep.equal([undefined, undefined, "eve", "default"]);
  });

  it("does not let unauthenticated connections evict a user's idle connection", async () => {
    await start({ maxConnections: 8 });
    harness.http.access = new Access({ anonymous: "none", users: {} });
    const user = await harness.connect();
    user.send(["AUTH", "cluster", clusterPassword(CLUSTER_KEY)]);
    await expectText(user, "+OK\r\n");
    const unauthenticated = await Promise.all(Array.from({ length: 20 }, () => harness.connect()));
    await until(
      "13 are closed",
      () => [user, ...unauthenticated].filter(({ isClosed }) => isClosed).length === 13,
    );
    expect(user.isClosed).to.equal(false);
  });

  it("charges a large transaction to the memory budget, and times it out", async () => {
    await start();
    const client = await harness.connect();
    client.send(["MULTI"], ["SET", "a", Buffer.alloc(500_000)], ["PING"]);
    await expectText(client, "+OK\r\n+QUEUED\r\n+QUEUED\r\n");
    expect(harness.inflightBytes).to.be.above(500_000);
    harness.server.checkConnections(performance.now() + 61_000);
    await until("the connection is gone", () => harness.server.connections === 0);
    await expectMemoryReleased();
  });

  it("charges empty arguments to the memory budget", async () => {
    await start();
    const client = await harness.connect();
    client.socket.write(`*100000\r\n${"$0\r\n\r\n".repeat(10_000)}`);
    await until("they are charged", () => harness.inflightBytes > 1_000_000);
  });

  it("replaces advice that only an HTTP client can follow", async () => {
    await start();
    const client = await harness.connect();
    harness.http.service.failure = failed("too_many_siblings", "101 siblings. Put it with the context.");
    client.send(["SET", "k", "v"]);
    await expectText(
      client,
      "-TOOLARGE 101 siblings: too many clients wrote it at once; DEL it and retry\r\n",
    );
  });

  describe("releases all memory", () => {
    const value = Buffer.alloc(200_000, "v");

    beforeEach(() => start());

    it("after replies are flushed and after commands fail", async () => {
      const client = await harness.connect();
      client.send(["MSET", "a", value, "b", value], ["MGET", "a", "b"], ["DEL", "a", "b"], ["KEYS", "*"]);
      await until("all have replies", () => client.text.endsWith("\r\n:2\r\n*0\r\n"));
      harness.http.service.failure = failed("quorum_unreachable", "no owner");
      client.send(["MSET", ...Array.from({ length: 80 }, (_, i) => String(i).repeat(500))]);
      await until("the failure", () => client.text.includes("-LOADING"));
      await expectMemoryReleased();
    });

    it("when a client disconnects mid-command or before its reply", async () => {
      let open = (): void => undefined;
      const client = await harness.connect();
      client.send(["SET", "a", value]);
      await expectText(client, "+OK\r\n");
      harness.http.service.gate = new Promise((resolve) => (open = resolve));
      client.send(["GET", "a"], ["GET", "b"], ["PING"]);
      client.socket.write(encodeCommand(["SET", "a", value]).subarray(0, 150_000));
      await until("the partial command is charged", () => harness.inflightBytes > 100_000);
      client.socket.destroy();
      open();
      await until("the connection is gone", () => harness.server.connections === 0);
      await expectMemoryReleased();
    });
  });

  it("charges queued commands until their transaction is aborted, and charges empty arguments", async () => {
    await start();
    const [waiting, empty] = [await harness.connect(), await harness.connect()];
    waiting.send(["MULTI"], ["SET", "a", Buffer.alloc(500_000)], ["PING"]);
    await expectText(waiting, "+OK\r\n+QUEUED\r\n+QUEUED\r\n");
    expect(harness.inflightBytes).to.be.above(500_000);
    waiting.send(["COMMAND"]);
    await until("COMMAND is rejected", () => waiting.text.includes("-UNSUPPORTED"));
    await expectMemoryReleased();
    empty.socket.write(`*20000\r\n${"$0\r\n\r\n".repeat(10_000)}`);
    await until("the arguments are charged", () => harness.inflightBytes >= 1_000_000);
  });

  it("buffers large incomplete commands only while it has memory", async () => {
    await start({ maxInflightBytes: 1024 * 1024 });
    const command = encodeCommand(["SET", "a", Buffer.alloc(900_000, "v")]);
    const clients = await Promise.all(Array.from({ length: 10 }, () => harness.connect()));
    for (const { socket } of clients) socket.write(command.subarray(0, 800_000));
    await until("the budget is used up", () => harness.inflightBytes > 900_000);
    expect(harness.inflightBytes).to.be.below(3 * 1024 * 1024);
    await until("slow clients are disconnected", () => {
      harness.server.checkConnections(performance.now() + 6_000);
      return harness.server.connections === 0;
    });
    expect(harness.observed).to.include("rejected too_slow");
    await expectMemoryReleased();
  });

  describe("closes the connection", () => {
    it("of a client that does not read its replies, including over TLS", async () => {
      harness = new RedisHarness();
      const pair = certificate("first");
      await harness.start(pair);
      const client = await harness.connect((socket) =>
        secure({ socket, ca: pair.ca, servername: "localhost" }),
      );
      await once(client.socket, "secureConnect");
      client.send(["SET", "a", Buffer.alloc(1024 * 1024, "v")]);
      await expectText(client, "+OK\r\n");
      client.socket.pause();
      for (let i = 0; i < 20; i++) client.send(["GET", "a"]);
      await until("replies are pending", () => harness.inflightBytes > 1024 * 1024);
      harness.server.checkConnections(performance.now() + 1_000);
      expect(harness.server.connections).to.equal(1);
      harness.server.checkConnections(performance.now() + 61_000);
      await until("the connection is gone", () => harness.server.connections === 0);
      await expectMemoryReleased();
    });

    it("of an unauthenticated client, even if it keeps sending", async () => {
      await start();
      harness.http.access = new Access({ anonymous: "none", users: {} });
      const client = await harness.connect();
      client.send(["PING"]);
      await until("the reply", () => client.text.startsWith("-NOAUTH"));
      const connectedMs = performance.now();
      await new Promise((resolve) => setTimeout(resolve, 100));
      client.send(["PING"]);
      await until("the reply", () => client.text.split("\n").length === 3);
      harness.server.checkConnections(connectedMs + 10_050);
      await until("the connection is gone", () => harness.server.connections === 0);
    });
  });

  it("yields to the event loop during a long pipeline of commands that need no I/O", async () => {
    await start();
    const client = await harness.connect();
    const commands = 600;
    // Make each command take a quarter of a millisecond on any machine.
    harness.onReply = () => {
      for (const endMs = performance.now() + 0.25; performance.now() < endMs;);
    };
    client.socket.write("*1\r\n$4\r\nPING\r\n".repeat(commands));
    let maxPerIteration = 0;
    for (let before = 0; before < commands; before = harness.observed.length) {
      await new Promise((resolve) => setImmediate(resolve));
      maxPerIteration = Math.max(maxPerIteration, harness.observed.length - before);
    }
    expect(maxPerIteration, "commands in one event loop iteration").to.be.below(300);
  });

  for (const command of ["PING", "COMMAND"])
    it(`charges unread replies to ${command}, and then stops reading`, async () => {
      await start({ maxInflightBytes: 1024 * 1024 });
      // Simulate a full kernel send buffer.
      const connected = once(harness.server.listener.server, "connection") as Promise<[Socket]>;
      const client = await harness.connect();
      const [serverSocket] = await connected;
      serverSocket.cork();
      const count = command === "PING" ? 3_000 : 300;
      client.send(...Array.from({ length: count }, () => [command]));
      await until("memory pressure", () => harness.http.admission.isUnderPressure);
      await new Promise((resolve) => setTimeout(resolve, 50));
      expect(harness.observed.length).to.be.below(command === "PING" ? 2_000 : 200);
      serverSocket.uncork();
      await until("the remaining replies", () => harness.observed.length === count);
      await until("all bytes are released", () => harness.inflightBytes === 0);
    });

  it("disconnects an unauthenticated client that sends many commands, or empty ones", async () => {
    await start();
    harness.http.access = new Access({ anonymous: "none", users: {} });
    for (const [command, replies] of [
      ["*1\r\n$4\r\nPING\r\n", 33],
      ["*0\r\n", 1],
    ] as const) {
      const client = await harness.connect();
      client.socket.write(command.repeat(1_000));
      await until("the connection is closed", () => client.isClosed);
      expect(client.text.trim().split("\n")).to.have.lengthOf(replies);
    }
  });

  it("disconnects an unauthenticated client that uses up memory by sending a command in tiny chunks", async () => {
    await start();
    harness.http.access = new Access({ anonymous: "none", users: {} });
    const client = await harness.connect((socket) => socket.setNoDelay(true));
    client.socket.write("*1\r\n$16000\r\n");
    for (let i = 0; i < 15_000 && !client.isClosed; i++) {
      client.socket.write("x");
      await new Promise((resolve) => setImmediate(resolve));
    }
    expect(client.text).to.include("too much input before authentication");
    await until("all bytes are released", () => harness.inflightBytes === 0);
  });
});
