import { mkdtempSync, readFileSync, rmSync, statSync, writeFileSync } from "node:fs";
import os from "node:os";
import path from "node:path";
import { expect } from "chai";
import { adminToken } from "../../../../common/api/credentials.ts";
import { ScriptedServer } from "../../../support/clients/scripted-server.ts";
import { FakeClock } from "../../fake-clock.ts";
import { until } from "../../../support/until.ts";
import { cli, type CliRun } from "../../../support/clients/run-cli.ts";

const KEY = Buffer.alloc(32, 7);
const IDS = [1, 2, 3].map((n) => `00000000-0000-4000-8000-00000000000${n}`);

describe("dynamokv ring bootstrap", () => {
  const clock = new FakeClock();
  const servers: ScriptedServer[] = [];
  let scratch = "";
  let args: string[];

  beforeEach(() => {
    scratch = mkdtempSync(path.join(os.tmpdir(), "dynamokv-cli-"));
    const secret = path.join(scratch, "secret");
    writeFileSync(secret, `${KEY.toString("base64")}\n`);
    args = ["ring", "bootstrap", "--cluster-id", "shop", "--secret-file", secret];
  });

  afterEach(async () => {
    rmSync(scratch, { recursive: true });
    await Promise.all(servers.splice(0).map((server) => server.stop()));
  });

  /** Starts a node without a ring that has discovered `count` nodes, including itself. */
  async function startNodeKnowing(count: number): Promise<ScriptedServer> {
    const members = IDS.slice(0, count).map((id, i) => ({
      id,
      name: `node-${i + 1}`,
      address: "",
      clientAddress: `10.0.0.${i + 1}:8080`,
      reachable: true,
    }));
    const server = await ScriptedServer.start(({ target, method }) => {
      const respond = (body: unknown, code = 200) => ({ status: code, body: JSON.stringify(body) });
      if (method === "POST") return respond({ clusterId: "shop", epoch: 1, hash: "abcdef0123" });
      if (target.endsWith("/ring")) return respond({ error: { code: "no_ring", message: "none" } }, 404);
      return respond(target.endsWith("/members") ? { members } : { node: members[0] });
    });
    servers.push(server);
    return server;
  }

  /** Lets the command poll the members three times, then advances the clock past its deadline. */
  async function runOutOfTime(server: ScriptedServer, command: readonly string[]): Promise<CliRun> {
    server.requests.length = 0;
    const run = cli([...command, "--timeout-ms", "600000"]);
    await until(() => server.requests.filter(({ target }) => target.endsWith("/members")).length > 2);
    clock.skip(600_000);
    return run;
  }

  it("includes all discovered nodes and prints the replica count", async () => {
    const server = await startNodeKnowing(3);
    const run = await cli([...args, "--admin", server.endpoint]);
    expect(run).to.deep.equal({
      code: 0,
      out: "bootstrapped ring shop: 3 nodes, 3 replicas per key\n",
      err: "",
    });
    const request = server.requests.at(-1)!;
    expect(request.target).to.equal("/admin/v1/ring/bootstrap");
    expect(request.headers.authorization).to.equal(`Bearer ${adminToken(KEY)}`);
    const expected = { clusterId: "shop", members: IDS, partitions: 256, replicas: 3 };
    expect(JSON.parse(request.body.toString())).to.deep.equal(expected);
  });

  it("generates a new cluster ID if none is given", async () => {
    const server = await startNodeKnowing(3);
    const withoutId = args.filter((arg) => arg !== "--cluster-id" && arg !== "shop");
    const generated = new Set<string>();
    for (let i = 0; i < 2; i++) {
      expect(await cli([...withoutId, "--admin", server.endpoint])).to.include({ code: 0 });
      const { clusterId } = JSON.parse(server.requests.at(-1)!.body.toString()) as { clusterId: string };
      generated.add(clusterId);
    }
    expect([...generated].join(" ")).to.match(/^dynamokv-[0-9a-f]{8} dynamokv-[0-9a-f]{8}$/);
  });

  it("accepts nodes by name and waits for one that has not been discovered yet", async () => {
    const server = await startNodeKnowing(3);
    const command = [...args, "--admin", server.endpoint, "--replicas", "2", "--members"];
    expect((await cli([...command, "node-1,node-3"])).code).to.equal(0);
    expect(JSON.parse(server.requests.at(-1)!.body.toString())).to.deep.include({
      members: [IDS[0], IDS[2]],
    });
    const missing = await runOutOfTime(server, [...command, "node-1,node-4"]);
    expect(missing.err).to.include("unknown node node-4");
  });

  it("rejects fewer nodes than replicas and suggests a fix", async () => {
    const server = await startNodeKnowing(1);
    const run = await runOutOfTime(server, [...args, "--admin", server.endpoint]);
    expect(run.code).to.equal(2);
    expect(run.err).to.include(
      "3 replicas require 3 nodes, but only node-1 was found. Start the other nodes, or pass --replicas 1.",
    );
    expect(server.requests.some(({ method }) => method === "POST")).to.equal(false);
    const alone = await cli([...args, "--admin", server.endpoint, "--replicas", "1"]);
    expect(alone.out).to.equal("bootstrapped ring shop: 1 node, 1 replica per key\n");
  });

  it("secret new creates a file readable only by its owner, and never overwrites one", async () => {
    const file = path.join(scratch, "new-secret");
    expect((await cli(["secret", "new", file])).code).to.equal(0);
    const text = readFileSync(file, "utf8");
    expect(text).to.match(/^1 [A-Za-z0-9+/]{43}=\n$/);
    expect(statSync(file).mode & 0o777).to.equal(0o600);
    expect((await cli(["secret", "new", file])).code).to.equal(2);
    expect(readFileSync(file, "utf8")).to.equal(text);
  });
});
