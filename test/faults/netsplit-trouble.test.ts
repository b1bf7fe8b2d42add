import { expect } from "chai";
import { chromium } from "playwright-core";
import { DynamoClient } from "../../client/client.ts";
import type { ClusterHealth, Finding } from "../../common/api/cluster.ts";
import { dynamokv } from "../integration/local-cluster-harness.ts";
import { FaultCluster } from "./harness/fault-cluster.ts";
import { assertAdvised, assertFiring } from "./harness/firing-alerts.ts";
import { between } from "./harness/packet-filter.ts";

/** How a network partition is reported on both sides. health-issues.test.ts covers node and disk problems. */
const MAX_WAIT_MS = 60_000;
const POLL_MS = 200;
const CHROMIUM = "/usr/bin/chromium";

describe("cluster: a netsplit that doctor and alerts tell from a dead node: four real nodes, N=3", function () {
  this.timeout(180_000);
  const cluster = new FaultCluster({ members: 4, spares: 0 });
  const [first, second, third, fourth] = cluster.nodes;

  before(() => cluster.form());
  after(() => cluster.remove());

  it("says that every key is served, and that node-4 runs but is cut off", async () => {
    const cut = between([first!.host, second!.host, third!.host], [fourth!.host]);
    await cluster.network.cut(cut, "drop");
    const { level, headline, findings } = await untilSaid((said) => has(said, "network_partition"));
    expect(level).to.equal("degraded");
    expect(headline).to.match(/^Every key is served\. node-4 has been away for/);
    assertAdvised(find(findings, "node_down"), /mend the network if it runs/);
    assertAdvised(find(findings, "network_partition"), /mend the network between them/i);
    expect(find(findings, "network_partition").text).to.match(/^node-4 runs, but node-[123] cannot reach it\.$/);
  });

  it("says on the other side that reads are not served there", async () => {
    const said = await doctor(fourth!.admin);
    expect([said.level, find(said.findings, "quorum_lost").nodes]).to.deep.equal([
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
      /^Every key is served[^]*\n1 of 2 nodes that answer say so\.\nnode-4 says: Reads in/,
    );
  });

  it("wakes nobody: Prometheus fires the alert `node_down` for node-4 alone", () =>
    assertFiring(cluster.nodes, [{ alertname: "node_down", node: "node-4" }]));

  it("shows two blocks to somebody who looks at the console while two and two are apart", async () => {
    const cut = between([first!.host, third!.host], [second!.host, fourth!.host]);
    await cluster.network.cut(cut, "drop");
    const browser = await chromium.launch({ executablePath: CHROMIUM, args: ["--no-sandbox"] });
    try {
      const page = await browser.newPage();
      page.setDefaultTimeout(MAX_WAIT_MS);
      await page.goto(`http://${first!.admin}/console/#nodes`);
      const row = (...cells: readonly string[]) =>
        page.getByRole("row", { name: cells.join(" "), exact: true });
      await row("node-1", "up", "down", "down").waitFor();
      await row("node-3", "up", "down", "down").waitFor();
      await page
        .getByText(/^Reads in \d+ of 256 partitions fail/)
        .first()
        .waitFor();
    } finally {
      await browser.close();
    }
  });

  it("is over when the network is mended, and each side has what it missed", async () => {
    const clients = [first!, fourth!].map(
      ({ client }) => new DynamoClient({ endpoints: [`http://${client}`], retries: 0 }),
    );
    const [here, there] = clients as [DynamoClient, DynamoClient];
    try {
      await here.putBlind("carts", "ada", "here");
      await there.putBlind("carts", "ada", "there");
      await cluster.network.heal();
      await untilSaid(({ level, findings }) => level === "ok" && findings.length === 0);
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
    const named = admins.map((admin) => `http://${admin}`).join();
    const { out, err } = await dynamokv(["doctor", "--output", "json", "--admin", named]);
    if (out === "") throw new Error(err);
    return JSON.parse(out) as ClusterHealth;
  }

  async function untilSaid(isIt: (said: ClusterHealth) => boolean): Promise<ClusterHealth> {
    const deadlineMs = performance.now() + MAX_WAIT_MS;
    for (;;) {
      const said = await doctor(...cluster.nodes.map(({ admin }) => admin));
      if (isIt(said)) return said;
      if (performance.now() > deadlineMs)
        throw new Error(`not within ${MAX_WAIT_MS} ms; doctor says ${JSON.stringify(said)}`);
      await new Promise((resolve) => setTimeout(resolve, POLL_MS));
    }
  }
});

function has({ findings }: ClusterHealth, code: Finding["code"]): boolean {
  return findings.some((finding) => finding.code === code);
}

function find(findings: readonly Finding[], code: Finding["code"]): Finding {
  const found = findings.find((finding) => finding.code === code);
  if (found === undefined) throw new Error(`no ${code} among ${JSON.stringify(findings)}`);
  return found;
}
