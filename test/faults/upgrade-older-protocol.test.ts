import { hash } from "node:crypto";
import { readdirSync, readFileSync } from "node:fs";
import path from "node:path";
import { expect } from "chai";
import { cli } from "../support/clients/run-cli.ts";
import { eventually, until } from "../support/until.ts";
import { EarlierVersion, PREVIOUS_COMMIT } from "./harness/earlier-version.ts";
import { UpgradedCluster } from "./harness/upgrade-load.ts";

/** Follows docs/operations.md#upgrade. */
describe("faults: an upgrade from commit 2d22a09a, whose protocol the nodes no longer speak", function () {
  this.timeout(900_000);
  let upgrade: UpgradedCluster;
  const start = (mayFail: boolean): Promise<void> =>
    (upgrade = new UpgradedCluster("2d22a09a", { mayFail })).start();
  afterEach(() => upgrade.remove());

  it("fails no call and loses no write if it goes through the previous version", async () => {
    await start(false);
    const { nodeMain } = new EarlierVersion(PREVIOUS_COMMIT);
    for (const program of [nodeMain, undefined]) {
      for (const node of upgrade.cluster.nodes) await upgrade.upgradeUnderLoad([node], program);
      await upgrade.verify();
    }
  });

  it("loses no write if all nodes stop first, and leaves data that 2d22a09a refuses without changing it", async () => {
    await start(true);
    await upgrade.upgradeUnderLoad(upgrade.cluster.nodes);
    await upgrade.verify();

    const node = upgrade.cluster.nodes[0]!;
    const checksums = (): string[] =>
      readdirSync(node.dataDir).map(
        (name) => `${name} ${hash("sha256", readFileSync(path.join(node.dataDir, name)))}`,
      );
    await node.terminate("SIGTERM");
    const before = checksums();
    node.program = upgrade.earlier.nodeMain;
    node.spawn();
    await until(() => !node.isRunning);
    expect(readFileSync(node.logFile, "utf8")).to.match(
      /data\.db has format version \d+.* run that release or a later one/,
    );
    expect(checksums()).to.deep.equal(before);
  });

  it("says what to do if one node is upgraded alone, and that advice loses no write", async () => {
    await start(true);
    const { nodes, secretFile } = upgrade.cluster;
    const [first, others] = [nodes[0]!, nodes.slice(1)];
    await upgrade.upgradeUnderLoad([first]);
    await eventually(async () => {
      const { code, out } = await cli([
        "status",
        "--admin",
        `http://${first.admin}`,
        "--secret-file",
        secretFile,
      ]);
      expect(code).to.not.equal(0);
      expect(out).to.match(/Action: The version of node-\d, node-\d and node-\d has no protocol in common/);
      expect(out).to.include("Stop all nodes of the older version").and.not.include("ring forget");
    });
    expect(readFileSync(first.logFile, "utf8")).to.match(
      /"peer_rejected".*stop all nodes of the older version/,
    );

    await upgrade.upgradeUnderLoad(others);
    await upgrade.verify();
  });
});
