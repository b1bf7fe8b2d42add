import { UpgradedCluster } from "./harness/upgrade-load.ts";

/** This commit has records in an early format, and destroys those it cannot decode. */
describe("faults: an upgrade from commit 8c75cd7e, during which calls may fail", function () {
  this.timeout(900_000);
  let upgrade: UpgradedCluster;
  beforeEach(() => (upgrade = new UpgradedCluster("8c75cd7e", { mayFail: true })).start());
  afterEach(() => upgrade.remove());

  it("loses no acknowledged write if all nodes stop first, as the changelog says", async () => {
    await upgrade.upgradeUnderLoad(upgrade.cluster.nodes);
    await upgrade.verify();
  });

  it("loses no acknowledged write if the nodes are upgraded one at a time", async () => {
    for (const node of upgrade.cluster.nodes) await upgrade.upgradeUnderLoad([node]);
    await upgrade.verify();
  });
});
