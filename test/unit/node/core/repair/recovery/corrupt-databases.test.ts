import { expect } from "chai";
import { emptyFile } from "../../../../../simulator/world/simulated-disk.ts";
import { type ClusterHarness, startCluster, type TestNode } from "../../cluster-harness.ts";
import { makeMembers, makeRing } from "../../reconfig/ring-fixtures.ts";
import { markSynced, replicate, startRecoveryCluster } from "./recovery-helpers.ts";

describe("CorruptDatabases", () => {
  let cluster: ClusterHarness;
  let x: TestNode;
  let y: TestNode;
  let z: TestNode;

  beforeEach(async () => {
    cluster = await startRecoveryCluster();
    [x, y, z] = cluster.nodes as [TestNode, TestNode, TestNode];
  });

  async function corrupt(database: "data" | "hints", ...nodes: TestNode[]): Promise<void> {
    for (const { core } of nodes) core.recovery.corruptDatabases.found(database, "unreadable page");
    await cluster.advance(5_000);
  }

  it("quarantines data.db only when both other replicas are up and have all their data", async () => {
    await replicate(cluster, x, y);
    y.crash();
    await corrupt("data", x);
    expect(x.quarantined).to.deep.equal([]);
    expect(x.core.recovery.corruptDatabases.describe()).to.include(y.id).and.not.include(z.id);

    await y.restart(() => y.disk.data.restore(emptyFile));
    await cluster.advance(5_000);
    expect(x.quarantined).to.deep.equal([]);

    for (const peer of [x, z]) markSynced(y, peer.id);
    await cluster.advance(5_000);
    expect(x.quarantined).to.deep.equal([["data"]]);
  });

  it("quarantines nothing if two replicas are corrupt, because each would rely on the other", async () => {
    await corrupt("data", x, y);
    expect([x.quarantined, y.quarantined]).to.deep.equal([[], []]);
  });

  it("never quarantines the data.db of an only replica", async () => {
    cluster = await startCluster({ nodes: 1, ring: makeRing({ members: makeMembers(1), partitions: 8 }) });
    const only = cluster.nodes[0]!;
    await corrupt("data", only);
    expect(only.quarantined).to.deep.equal([]);
    expect(only.core.recovery.corruptDatabases.describe()).to.include("no other replica");
  });

  it("keeps hints.db while a member that it has hints for is down, and until they are delivered", async () => {
    y.crash();
    for (let i = 0; i < 20; i++) await x.put(`cart-${i}`, "v".repeat(500_000), { hintFor: [y.id] });
    await corrupt("hints", x);
    expect(x.quarantined).to.deep.equal([]);
    await y.restart();
    for (let i = 0; i < 500 && x.quarantined.length === 0; i++) await cluster.advance(10);
    expect(x.quarantined).to.deep.equal([["hints"]]);
    expect(y.disk.data.rows.size).to.equal(20);
  });
});
