import { expect } from "chai";
import type { AdminCluster, ClusterNode, ClusterHealth } from "../../../../common/api/cluster.ts";
import { ScriptedServer } from "../../client/scripted-server.ts";
import { SERVING_NODE } from "../../common/api/serving-node.ts";
import { cli } from "../run-cli.ts";

const AWAY: ClusterNode = {
  ...SERVING_NODE,
  name: "node-2",
  id: "22222222-2222-4222-8222-222222222222",
  answered: false,
  believed: "down",
  state: "",
  suspectedBy: ["node-1"],
  pendingHints: 61,
  report: null,
};
const WELL: ClusterHealth = { level: "ok", headline: "Every key is served.", findings: [] };
const HURT: ClusterHealth = {
  level: "down",
  headline: "Nothing can be written.",
  findings: [
    { code: "write_quorum_lost", level: "down", nodes: [], text: "Nothing can be written.", next: "Do this." },
  ],
};

describe("dynamokv status and doctor", () => {
  const servers: ScriptedServer[] = [];
  afterEach(() => Promise.all(servers.splice(0).map((server) => server.stop())));

  /** `secretOf` returns the secret status that the node with the given ID reports. */
  async function nodeWith(
    change: Partial<AdminCluster>,
    secretOf = (_id: string) => ({ signs: 1, accepts: [1] }),
  ): Promise<ScriptedServer> {
    const cluster: AdminCluster = {
      reportedBy: "node-1",
      verdict: WELL,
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
      nodes: [SERVING_NODE, AWAY],
      ...change,
    };
    const lastExchange = {
      [AWAY.id]: { ageMs: 61_000, outcome: "failed", reason: "silent", recordsMoved: 4, lastSyncAgeMs: null },
    };
    const statusOf = (target: string) => ({
      node: SERVING_NODE,
      hints: { pending: { [AWAY.id]: 61 } },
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

  it("say first whether users are hurt; the exit code says so too", async () => {
    const well = await cli(["status", "--admin", (await nodeWith({})).endpoint]);
    expect(well.code).to.equal(0);
    expect(well.out).to.match(/^Every key is served\.\n\nNODE +STATE/);
    expect(well.out).to.match(/node-1 +serving +208 +41 GiB +0 +21 min\nnode-2 +AWAY +- +- +61 +-\n$/);
    const degraded = await nodeWith({ verdict: { ...WELL, level: "degraded" } });
    expect((await cli(["status", "--admin", degraded.endpoint])).code).to.equal(1);
    const hurt = await cli(["status", "--admin", (await nodeWith({ verdict: HURT })).endpoint]);
    expect(hurt.code).to.equal(6);
    expect(hurt.out).to.include("Next: Do this. More: dynamokv doctor");
  });

  it("ask the next node if one does not answer, or is not in the ring", async () => {
    const gone = await ScriptedServer.start(() => "hang_up");
    await gone.stop();
    const outside = await nodeWith({ ring: null, verdict: HURT });
    const member = await nodeWith({});
    const admin = [gone, outside, member].map(({ endpoint }) => endpoint).join(",");
    expect((await cli(["status", "--admin", admin])).code).to.equal(0);
    expect((await cli(["status", "--admin", outside.endpoint])).code).to.equal(6);
  });

  it("list each finding with what to do, who waits for writes, and the last comparisons", async () => {
    const { endpoint } = await nodeWith({ verdict: HURT });
    const run = await cli(["doctor", "--admin", endpoint]);
    expect(run.code).to.equal(6);
    expect(run.out).to.include("- write_quorum_lost: Nothing can be written.\n  Next: Do this.\n");
    expect(run.out).to.match(/node-1 +node-2 +61\n/);
    expect(run.out).to.match(/node-1 +node-2 +1 min +FAILED +4 +not since start +silent/);
    const json = JSON.parse((await cli(["doctor", "--admin", endpoint, "-o", "json"])).out) as ClusterHealth;
    expect(json.findings).to.deep.equal(HURT.findings);
  });

  it("tell of different versions, weak quorums and broken links", async () => {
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
    expect(out).to.include("The nodes run 2 versions: 1.0.0, 1.1.0.");
    expect(out).to.include("R + W is 3, not more than N = 3");
    expect(out).to.include("node-1 cannot reach node-3, but others can.");
  });

  it("say that nodes have different secrets, as long as it is so", async () => {
    const nodes = [SERVING_NODE, { ...SERVING_NODE, name: "node-3", id: AWAY.id }];
    const equal = await nodeWith({ nodes });
    expect((await cli(["doctor", "--admin", equal.endpoint])).out).not.to.include("secret");
    const differing = await nodeWith({ nodes }, (id) =>
      id === AWAY.id ? { signs: 1, accepts: [1] } : { signs: 2, accepts: [2, 1] },
    );
    const { out } = await cli(["doctor", "--admin", differing.endpoint]);
    expect(out).to.match(/different cluster secrets.*\n\n?NODE +SIGNING KEY +ACCEPTED KEYS\n/);
    expect(out).to.match(/ +2 +2, 1\n.* +1 +1\n/);
  });
});
