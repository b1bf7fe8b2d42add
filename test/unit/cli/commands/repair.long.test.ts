import { once } from "node:events";
import { mkdtempSync, rmSync, writeFileSync } from "node:fs";
import http from "node:http";
import net from "node:net";
import os from "node:os";
import path from "node:path";
import { expect } from "chai";
import { adminToken } from "../../../../common/api/credentials.ts";
import type { AdminExchange, AdminRepair } from "../../../../common/api/replicas.ts";
import { type ScriptedResponse, ScriptedServer } from "../../../support/clients/scripted-server.ts";
import { cli } from "../../../support/clients/run-cli.ts";

const KEY = Buffer.alloc(32, 7);
const SELF = "11111111-1111-4111-8111-111111111111";
const PEER = "22222222-2222-4222-8222-222222222222";

function exchange(overrides: Partial<AdminExchange>): AdminExchange {
  return {
    peer: PEER,
    status: "repaired",
    reason: "",
    partitionsCompared: 256,
    partitionsDiffering: 2,
    leavesDiffering: 2,
    rowsCompared: 7,
    rowsDiffering: 3,
    recordsPulled: 2,
    recordsPushed: 1,
    bytesSent: 400,
    bytesReceived: 600,
    partitionsSynced: 256,
    partitionsUnreadable: 0,
    durationMs: 1_010,
    ...overrides,
  };
}

const json = (body: unknown, status = 200): ScriptedResponse => ({
  status,
  headers: { "Content-Type": "application/json" },
  body: JSON.stringify(body),
});

describe("dynamokv repair", () => {
  const servers: ScriptedServer[] = [];
  let scratch = "";
  let secret: string[] = [];

  beforeEach(() => {
    scratch = mkdtempSync(path.join(os.tmpdir(), "dynamokv-repair-"));
    writeFileSync(path.join(scratch, "secret"), `1 ${KEY.toString("base64")}\n`);
    secret = ["--secret-file", path.join(scratch, "secret")];
  });
  afterEach(async () => {
    rmSync(scratch, { recursive: true });
    await Promise.all(servers.splice(0).map((server) => server.stop()));
  });

  async function node(...responses: ScriptedResponse[]): Promise<ScriptedServer> {
    const members = [
      { id: SELF, name: "node-1" },
      { id: PEER, name: "node-2" },
    ];
    const server = await ScriptedServer.start(({ method }) =>
      method === "GET" ? json({ node: members[0], members }) : responses.shift()!,
    );
    servers.push(server);
    return server;
  }

  const repaired = (...exchanges: AdminExchange[]): AdminRepair => ({
    exchanges,
    recordsMoved: 3,
    bytesMoved: 1_000,
  });

  it("sends each node the admin token", async () => {
    const server = await node(json(repaired(exchange({}))));
    const run = await cli(["repair", "--admin", server.endpoint, ...secret]);
    expect(run).to.include({ code: 0, err: "repairing node-1\n" });
    const post = server.requests.find(({ method }) => method === "POST")!;
    expect(post.headers.authorization).to.equal(`Bearer ${adminToken(KEY)}`);
    const [, row] = run.out.split("\n");
    expect(row).to.match(/^node-1 +node-2 +Repaired +3 +2 +1 +1000 B +-$/);
  });

  it("fails with the reason if an exchange fails, and still repairs the other nodes", async () => {
    const failedExchange = exchange({ status: "failed", reason: "this node is not connected to it" });
    const nodes = [await node(json(repaired(failedExchange))), await node(json(repaired(exchange({}))))];
    const admins = nodes.map(({ endpoint }) => endpoint).join(",");
    const run = await cli(["repair", "--admin", admins, ...secret]);
    expect(run.code).to.equal(1);
    expect(run.out).to.include("Failed").and.include("not connected").and.include("Repaired");
  });

  it("applies the normal timeout to an unresponsive node", async () => {
    // The command resets the connection when it gives up.
    const unresponsive = net
      .createServer((socket) => socket.on("error", () => undefined))
      .listen(0, "127.0.0.1");
    await once(unresponsive, "listening");
    const endpoint = `http://127.0.0.1:${(unresponsive.address() as net.AddressInfo).port}`;
    const run = await cli(["repair", "--timeout-ms", "100", "--admin", endpoint, ...secret]);
    expect(run.code).to.equal(1);
    expect(run.out).to.include("Failed");
    unresponsive.close();
  });

  it("repairs a node again if its peer deferred, after that peer has had its turn", async () => {
    const first = await node(
      json(repaired(exchange({ status: "deferred" }))),
      json(repaired(exchange({ status: "in_sync" }))),
    );
    const second = await node(json(repaired(exchange({}))));
    const run = await cli(["repair", "--admin", `${first.endpoint},${second.endpoint}`, ...secret]);
    expect(run.code).to.equal(0);
    expect(run.out).to.match(/Deferred.*\n.*Repaired.*\n.*InSync/);
  });

  it("waits for a repair while the node responds to other requests, and no longer", async () => {
    let checks = 0;
    const server = http.createServer(({ method }, response) => {
      if (method === "GET" && ++checks <= 2)
        response.end(JSON.stringify({ node: { id: SELF, name: "node-1" } }));
      else if (method === "GET") response.destroy();
    });
    await once(server.listen(0, "127.0.0.1"), "listening");
    const endpoint = `http://127.0.0.1:${(server.address() as net.AddressInfo).port}`;
    const run = await cli(["repair", "-o", "json", "--admin", endpoint, ...secret]);
    expect([run.code, run.err]).to.deep.equal([1, "repairing node-1\n"]);
    expect(checks).to.be.at.least(5);
    // This waits for the command to close the repair's connection.
    await once(server.close(), "close");
  });

  it("fails if a node is already running a repair, also with JSON output", async () => {
    const busy = { error: { code: "busy", message: "a repair is already running", requestId: "r" } };
    const server = await node(json(busy, 409));
    const run = await cli(["repair", "--output", "json", "--admin", server.endpoint, ...secret]);
    expect(run.code).to.equal(1);
    const { nodes } = JSON.parse(run.out) as { nodes: { error?: string }[] };
    expect(nodes[0]!.error).to.include("a repair is already running");
  });

  it("sends no request without the cluster secret", async () => {
    const server = await node(json(repaired()));
    const run = await cli([
      "repair",
      "--admin",
      server.endpoint,
      "--secret-file",
      path.join(scratch, "none"),
    ]);
    expect([run.code, server.requests.length]).to.deep.equal([2, 0]);
  });
});
