import "./harness/default-timeouts.ts";
import { expect } from "chai";
import { chromium } from "playwright-core";
import { DynamoClient } from "../../client/client.ts";
import type { ClusterHealth, HealthIssue } from "../../common/api/cluster.ts";
import { dynamokv } from "../support/real/local-cluster-harness.ts";
import { FaultCluster } from "../support/real/fault-cluster.ts";
import { assertRecommends, assertFiring } from "./harness/firing-alerts.ts";
import { between } from "../support/real/packet-filter.ts";
import { eventually } from "../support/until.ts";

/** How a network partition is reported on both sides. health-issues.test.ts covers node and disk problems. */
const MAX_WAIT_MS = 60_000;
const CHROMIUM = "/usr/bin/chromium";

describe("cluster: doctor and alerts distinguish a network partition from a dead node: four real nodes, N=3", function () {
  this.timeout(180_000);
  const cluster = new FaultCluster({ members: 4, unjoined: 0 });
  const [first, second, third, fourth] = cluster.nodes;

  before(() => cluster.bootstrap());
  after(() => cluster.remove());

  it("reports that every key is available and that node-4 is running but unreachable", async () => {
    const cut = between([first!.host, second!.host, third!.host], [fourth!.host]);
    await cluster.network.cut(cut, "drop");
    const { status, summary, issues } = await untilHealth((health) => hasIssue(health, "network_partition"));
    expect(status).to.equal("degraded");
    expect(summary).to.match(/^All keys are available\. node-4 has been down for/);
    assertRecommends(findIssue(issues, "node_down"), /fix the network/i);
    expect(findIssue(issues, "node_down").action).to.include("forget no node");
    assertRecommends(findIssue(issues, "network_partition"), /fix the network between them/i);
    expect(findIssue(issues, "network_partition").message).to.match(
      /^node-4 runs, but node-[123] cannot reach it\.$/,
    );
  });

  it("reports lost quorum on the minority side", async () => {
    const health = await doctor(fourth!.admin);
    expect([health.status, findIssue(health.issues, "quorum_lost").nodes]).to.deep.equal([
      "down",
      ["node-1", "node-2", "node-3"],
    ]);
  });

  it("`status --all` shows both sides", async () => {
    const { out } = await dynamokv([
      "status",
      "--all",
      "--admin",
      `http://${first!.admin},http://${fourth!.admin}`,
    ]);
    expect(out).to.match(
      /^Degraded: All keys are available[^]*\n1 of 2 responding nodes agree\.\nnode-4 reports: Reads in/,
    );
  });

  it("pages nobody: Prometheus fires only the `node_down` alert for node-4", () =>
    assertFiring(cluster.nodes, [{ alertname: "DynamoKVNodeDown", node: "node-4" }]));

  it("shows both sides of a 2|2 partition in the console", async () => {
    const cut = between([first!.host, third!.host], [second!.host, fourth!.host]);
    await cluster.network.cut(cut, "drop");
    const browser = await chromium.launch({ executablePath: CHROMIUM, args: ["--no-sandbox"] });
    try {
      const page = await browser.newPage();
      page.setDefaultTimeout(MAX_WAIT_MS);
      await page.goto(`http://${first!.admin}/console/#nodes`);
      const row = (...cells: readonly string[]) =>
        page.getByRole("row", { name: cells.join(" "), exact: true });
      await row("node-1", "Up", "Down", "Down").waitFor();
      await row("node-3", "Up", "Down", "Down").waitFor();
      await page
        .getByText(/^Reads in \d+ of 256 partitions fail/)
        .first()
        .waitFor();
    } finally {
      await browser.close();
    }
  });

  it("reports a healthy cluster after healing, and each side has the other's writes", async () => {
    const clients = [first!, fourth!].map(
      ({ client }) => new DynamoClient({ endpoints: [`http://${client}`], retries: 0 }),
    );
    const [here, there] = clients as [DynamoClient, DynamoClient];
    try {
      await here.putBlind("carts", "ada", "here");
      await there.putBlind("carts", "ada", "there");
      await cluster.network.heal();
      await untilHealth(({ status, issues }) => status === "ok" && issues.length === 0);
      for (const client of clients) {
        const { siblings } = await client.get("carts", "ada");
        expect(siblings.map((sibling) => sibling.text())).to.have.members(["here", "there"]);
      }
    } finally {
      for (const client of clients) client.close();
    }
  });

  /** Runs `dynamokv doctor` against these admin addresses. */
  async function doctor(...admins: readonly string[]): Promise<ClusterHealth> {
    const urls = admins.map((admin) => `http://${admin}`).join();
    const { out, err } = await dynamokv(["doctor", "--output", "json", "--admin", urls]);
    if (out === "") throw new Error(err);
    return JSON.parse(out) as ClusterHealth;
  }

  function untilHealth(condition: (health: ClusterHealth) => boolean): Promise<ClusterHealth> {
    return eventually(String(condition), async () => {
      const health = await doctor(...cluster.nodes.map(({ admin }) => admin));
      return condition(health) ? health : expect.fail(`doctor reports ${JSON.stringify(health)}`);
    });
  }
});

function hasIssue({ issues }: ClusterHealth, code: HealthIssue["code"]): boolean {
  return issues.some((issue) => issue.code === code);
}

function findIssue(issues: readonly HealthIssue[], code: HealthIssue["code"]): HealthIssue {
  const found = issues.find((issue) => issue.code === code);
  if (found === undefined) throw new Error(`no ${code} among ${JSON.stringify(issues)}`);
  return found;
}
