import { readFileSync } from "node:fs";
import { expect } from "chai";
import { Redis } from "ioredis";
import type { AdminTop } from "../../common/api/top.ts";
import { signalNodes, terminateNodes } from "../support/real/node-signals.ts";
import { until } from "../support/until.ts";
import {
  type CommandRun,
  dynamokv,
  expectCode,
  LocalClusterHarness,
} from "../support/real/local-cluster-harness.ts";

describe("cluster: finding hot keys and failed requests", () => {
  const harness = new LocalClusterHarness();
  const nodes = harness.nodes(3);
  const first = nodes[0]!;
  const passwords = new Map<string, string>();
  const SECRET_KEY = "session-f3a9";

  before(async () => {
    expectCode(await harness.up(), 0);
    for (const [user, ...flags] of [
      ["shop", "--write", "sessions"],
      ["oncall", "--admin-permission", "read", "--read", "redis.0"],
    ] as const) {
      const { out } = expectCode(await harness.cli(3, ["user", "add", user, ...flags]), 0);
      passwords.set(user, /PASSWORD=(\S+)/.exec(out)![1]!);
    }
  });
  after(() => harness.remove());

  const as = (user: string, ...args: string[]): Promise<CommandRun> =>
    dynamokv([...args, "--admin", `http://${first.admin}`], {
      env: { DYNAMOKV_USER: user, DYNAMOKV_PASSWORD: passwords.get(user)! },
    });

  async function put(node: number, query = "", headers = {}): Promise<number> {
    const authorization = `Basic ${btoa(`shop:${passwords.get("shop")}`)}`;
    const init = { method: "PUT", body: "value", headers: { authorization, ...headers } };
    const response = await fetch(`http://${nodes[node]!.client}/v1/kv/sessions/${SECRET_KEY}${query}`, init);
    await response.arrayBuffer();
    return response.status;
  }

  /** Runs `command` while one key gets two puts over HTTP for each Redis GET of another. */
  async function underLoad(command: Promise<CommandRun>): Promise<CommandRun> {
    const redis = new Redis(`redis://${nodes[2]!.redis}`);
    const done = new AbortController();
    void command.finally(() => done.abort());
    while (!done.signal.aborted) await Promise.all([put(0), put(1), redis.get("a b")]);
    redis.disconnect();
    return expectCode(await command, 0);
  }

  async function position(): Promise<string> {
    return /Position: +(\w+)/.exec((await harness.cli(1, ["locate", "sessions", SECRET_KEY])).out)![1]!;
  }

  it("adds up the requests of all nodes and both protocols by key, bucket and user", async () => {
    const { out } = await underLoad(harness.cli(3, ["top", "--seconds", "2", "--output", "json"]));
    const { keys, buckets, users, missingNodes } = JSON.parse(out) as AdminTop;
    expect(keys.map(({ bucket, key }) => `${bucket}/${key}`)).to.deep.equal([
      `sessions/${SECRET_KEY}`,
      "redis.0/a%20b",
    ]);
    expect(keys[0]).to.include({ reads: 0, bytes: 5 * keys[0]!.writes, position: await position() });
    expect(keys[0]!.owners).to.have.members(["node-1", "node-2", "node-3"]);
    expect(buckets.map(({ bucket }) => bucket)).to.deep.equal(["sessions", "redis.0"]);
    expect(users.map(({ user }) => user)).to.deep.equal(["shop", ""]);
    expect(missingNodes).to.deep.equal([]);
  });

  it("requires an administrator, and shows only the keys that they may read", async () => {
    expect((await as("shop", "top", "--seconds", "1")).err).to.include("lacks the admin permission");
    const { out } = await underLoad(as("oncall", "top", "--seconds", "2", "--by", "key"));
    expect(out)
      .to.include(`(position ${await position()})`)
      .and.to.match(/^redis\.0 +a b /m);
    expect(out).not.to.include(SECRET_KEY);
    expect(readFileSync(first.logFile, "utf8")).to.include("GET /admin/v1/top by oncall");
  });

  it("logs a failed request with its trace ID and the nodes that did not respond, but not its key", async () => {
    const traceId = "4bf92f3577b34da6a3ce929d0e0e4736";
    const headers = { traceparent: `00-${traceId}-00f067aa0ba902b7-01`, "X-Dynamo-Request-Id": "r1" };
    await signalNodes(nodes.slice(1), "SIGSTOP");
    try {
      expect(await put(0, "?timeout_ms=1000", headers)).to.equal(503);
      const lines = (): string[] => readFileSync(first.logFile, "utf8").split("\n");
      const line = await until("the log line", () => lines().find((each) => each.includes(traceId)) ?? false);
      const fields = JSON.parse(line) as Record<string, unknown>;
      const expected = {
        event: "request_failed",
        requestId: "r1",
        user: "shop",
        operation: "put",
        bucket: "sessions",
      };
      expect(fields).to.include({ ...expected, coordinator: "node-1", position: await position() });
      expect(fields["unresponsive"]).to.have.members(["node-2", "node-3"]);
      expect(lines().join()).not.to.include(SECRET_KEY);
    } finally {
      await signalNodes(nodes.slice(1), "SIGCONT");
    }
  });

  it("names the nodes that did not report", async () => {
    await terminateNodes(nodes.slice(2), "SIGKILL");
    const { err } = expectCode(await harness.cli(1, ["top", "--seconds", "1"]), 0);
    expect(err).to.match(/no report from .*node-3/);
  });
});
