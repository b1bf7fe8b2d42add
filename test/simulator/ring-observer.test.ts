import { expect } from "chai";
import { serving } from "../../node/core/reconfig/ring-state.ts";
import { encodeRingState } from "../../node/core/reconfig/ring-store.ts";
import { withDigest } from "../../node/core/ring/document.ts";
import { endOfShard } from "../../node/core/ring/ring.ts";
import { toRowKey } from "../support/virtual/world/simulated-disk.ts";
import { simulatedHash } from "../support/virtual/world/simulated-hash.ts";
import { bootstrapRing } from "./phases/bootstrap.ts";
import { generateScenario, nodeIdOf } from "./scenario.ts";
import { simulate } from "./simulation.ts";

describe("simulator: the ring observer", () => {
  it("sees a ring that a node saved just before a crash, and so activates only at its next start", async () => {
    const nodes = [0, 1, 2, 3].map((i) => ({ id: nodeIdOf(i), zone: "" }));
    const spare = nodes[3]!.id;
    const { bootstrapCrash: _, ...generated } = generateScenario(1);
    const scenario = { ...generated, nodes, unjoinedNodes: [spare], replicas: 3 };
    let owners: readonly string[] = [];
    await simulate(scenario, undefined, async (cluster) => {
      for (const host of cluster.hosts) host.start();
      await bootstrapRing(cluster);
      const host = cluster.hosts[0]!;
      const [ring, { store }] = [host.node!.ring.current()!, host.node!.ring.ringState()];
      const members = ring.members.with(2, { ...ring.members[2]!, id: spare });
      host.crash("kill");
      const active = withDigest({ ...ring, members, epoch: ring.epoch + 1 }, simulatedHash);
      host.disk.ring = encodeRingState(serving({ active, store, promised: undefined, accepted: undefined }));
      host.start();
      owners = cluster.ringObserver.recentOwnerSets(host.id, toRowKey(endOfShard(0, 1))).flat(2);
      return undefined;
    });
    expect([...new Set(owners)]).to.have.members(nodes.map(({ id }) => id));
  });
});
