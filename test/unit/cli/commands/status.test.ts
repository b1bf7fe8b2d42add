import { expect } from "chai";
import type { AdminCluster, ClusterNode, ClusterHealth } from "../../../../common/api/cluster.ts";
import { ScriptedServer } from "../../../support/clients/scripted-server.ts";
import { SERVING_NODE } from "../../common/api/serving-node.ts";
import { cli } from "../../../support/clients/run-cli.ts";

const DOWN_NODE: ClusterNode = {
  ...SERVING_NODE,
  name: "node-2",
  id: "22222222-2222-4222-8222-222222222222",
  responded: false,
  status: "down",
  reason: "timeout",
  state: "",
  suspectedBy: ["node-1"],
  pendingHints: 61,
  report: null,
};
const HEALTHY: ClusterHealth = { status: "ok", summary: "Every key is served.", issues: [] };
const UNAVAILABLE: ClusterHealth = {
  status: "down",
  summary: "Nothing can be written.",
  issues: [
    {
      code: "write_quorum_lost",
      severity: "down",
      nodes: [],
      message: "Nothing can be written.",
      action: "Do this.",
    },
  ],
};

describe("dynamokv status and doctor", () => {
  const servers: ScriptedServer[] = [];
  afterEach(() => Promise.all(servers.splice(0).map((server) => server.stop())));

  /** `secretOf` returns the secret status that the node with the given ID reports. */
  async function nodeWith(
    overrides: Partial<AdminCluster>,
    secretOf = (_id: string) => ({ signingKeyId: 1, acceptedKeyIds: [1] }),
  ): Promise<ScriptedServer> {
    const cluster: AdminCluster = {
      reportedBy: "node-1",
      health: HEALTHY,
      clusterId: "c",
      ring: {
        generation: 0,
        epoch: 1,
        hash: "ab",
        partitions: 8,
        replicas: 3,
        members: 2,
        readQuorum: 2,
        writeQuorum: 2,
      },
      change: null,
      nodes: [SERVING_NODE, DOWN_NODE],
      ...overrides,
    };
    const lastExchange = {
      [DOWN_NODE.id]: {
        ageMs: 61_000,
        status: "failed",
        reason: "timeout",
        recordsMoved: 4,
        lastSyncAgeMs: null,
      },
    };
    const statusOf = (target: string) => ({
      node: SERVING_NODE,
      hints: { pending: { [DOWN_NODE.id]: 61 } },
      antiEntropy: { lastExchange },
      secret: secretOf(new URL(target, "http://node").searchParams.get("node") ?? ""),
    });
    const server = await ScriptedServer.start(({ target }) => ({
      status: 200,
      body: JSON.stringify(target.startsWith("/admin/v1/status") ? statusOf(target) : cluster),
    }));
    servers.push(server);
    return server;
  }

  it("status prints the overall health first and reflects it in the exit code", async () => {
    const healthy = await cli(["status", "--admin", (await nodeWith({})).endpoint]);
    expect(healthy.code).to.equal(0);
    expect(healthy.out).to.match(/^Healthy: Every key is served\.\n\nNODE +STATUS/);
    expect(healthy.out).to.match(
      /node-1 +Up +Serving .* 208 .* 41 GiB +0 +21 min +1\.0\.0\nnode-2 +Down \(timeout\) +- .* 61 +- +1\.0\.0\n$/,
    );
    const degraded = await nodeWith({ health: { ...HEALTHY, status: "degraded" } });
    expect((await cli(["status", "--admin", degraded.endpoint])).code).to.equal(1);
    const unavailable = await cli(["status", "--admin", (await nodeWith({ health: UNAVAILABLE })).endpoint]);
    expect(unavailable.code).to.equal(6);
    expect(unavailable.out).to.include("Action: Do this.\nRun `dynamokv doctor`");
  });

  it("status says how long a node has been down, and which nodes are not members", async () => {
    const downSince = new Date(Date.now() - 100_000).toISOString();
    const { endpoint } = await nodeWith({
      nodes: [
        { ...SERVING_NODE, membership: "none" },
        { ...DOWN_NODE, downSince },
      ],
    });
    expect((await cli(["status", "--admin", endpoint])).out).to.match(
      /node-1 +Up +Serving,NotMember .*\nnode-2 +Down \(timeout, \d+ min\) /,
    );
  });

  it("status --all shows each node's view, and exits with the worst", async () => {
    const stopped = await ScriptedServer.start(() => "hang_up");
    await stopped.stop();
    const first = await nodeWith({});
    const second = await nodeWith({ reportedBy: "node-2", health: UNAVAILABLE });
    const unjoined = await nodeWith({ ring: null, health: UNAVAILABLE });
    const all = (...admins: ScriptedServer[]) =>
      cli(["status", "--all", "--admin", admins.map(({ endpoint }) => endpoint).join()]);
    const { code, out } = await all(first, second, stopped);
    expect(code).to.equal(6);
    expect(out).to.match(/SEEN BY +node-1 +node-2\nnode-1 +- +Down\nnode-2 +Up +-\n/);
    expect(out).to.match(/\nnode-2 reports: Nothing can be written\.\n.* did not respond: .*cannot connect/);
    expect([(await all(first, stopped)).code, (await all(first, unjoined)).code]).to.deep.equal([1, 0]);
  });

  it("status tries the next node if one does not respond or is not in the ring", async () => {
    const stopped = await ScriptedServer.start(() => "hang_up");
    await stopped.stop();
    const nonMember = await nodeWith({ ring: null, health: UNAVAILABLE });
    const member = await nodeWith({});
    const admin = [stopped, nonMember, member].map(({ endpoint }) => endpoint).join(",");
    expect((await cli(["status", "--admin", admin])).code).to.equal(0);
    expect((await cli(["status", "--admin", nonMember.endpoint])).code).to.equal(6);
  });

  it("doctor lists each issue with its action, the pending hints and the last exchanges", async () => {
    const { endpoint } = await nodeWith({ health: UNAVAILABLE });
    const run = await cli(["doctor", "--admin", endpoint]);
    expect(run.code).to.equal(6);
    expect(run.out).to.include("- write_quorum_lost: Nothing can be written.\n  Action: Do this.\n");
    expect(run.out).to.match(/node-1 +node-2 +61\n/);
    expect(run.out).to.match(/node-1 +node-2 +1 min +Failed +4 +not since start +timeout/);
    const json = JSON.parse((await cli(["doctor", "--admin", endpoint, "-o", "json"])).out) as ClusterHealth;
    expect(json.issues).to.deep.equal(UNAVAILABLE.issues);
  });

  it("doctor reports version skew, non-overlapping quorums and broken links", async () => {
    const { endpoint } = await nodeWith({
      ring: {
        generation: 0,
        epoch: 1,
        hash: "ab",
        partitions: 8,
        replicas: 3,
        members: 2,
        readQuorum: 1,
        writeQuorum: 2,
      },
      nodes: [SERVING_NODE, { ...SERVING_NODE, name: "node-3", version: "1.1.0", suspectedBy: ["node-1"] }],
    });
    const { out } = await cli(["doctor", "--admin", endpoint]);
    expect(out).to.include("The nodes are running 2 versions: 1.0.0, 1.1.0.");
    expect(out).to.include("R + W is 3, not more than N = 3");
    expect(out).to.include("node-1 cannot reach node-3, but others can.");
  });

  it("doctor reports the cluster secrets only if they differ", async () => {
    const nodes = [SERVING_NODE, { ...SERVING_NODE, name: "node-3", id: DOWN_NODE.id }];
    const equal = await nodeWith({ nodes });
    expect((await cli(["doctor", "--admin", equal.endpoint])).out).not.to.include("secret");
    const differing = await nodeWith({ nodes }, (id) =>
      id === DOWN_NODE.id
        ? { signingKeyId: 1, acceptedKeyIds: [1] }
        : { signingKeyId: 2, acceptedKeyIds: [2, 1] },
    );
    const { out } = await cli(["doctor", "--admin", differing.endpoint]);
    expect(out).to.match(/different cluster secrets.*\n\n?NODE +SIGNING KEY +ACCEPTED KEYS\n/);
    expect(out).to.match(/ +2 +2, 1\n.* +1 +1\n/);
  });
});
