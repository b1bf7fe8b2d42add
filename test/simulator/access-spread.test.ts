import { expect } from "chai";
import type { AccessRules } from "../../node/core/auth/acl.ts";
import { ScaleWorld } from "./scale-world.ts";

const NODES = 30;
const SPREADS_MS = 5_000;
const rules = (name: string): AccessRules => ({
  anonymous: "none",
  users: { [name]: { passwords: [{ sha256: "ab".repeat(32) }], buckets: [] } },
});

/**
 * Runs complete nodes with gossip. test/unit/node/core/auth/acl-replicator.test.ts covers the logic of a
 * single node.
 */
describe("simulator: a change of users", () => {
  it("is at 30 nodes within 5 s, also without a majority, and at those that were away once they are back", async () => {
    const world = new ScaleWorld({ nodes: NODES, seed: 1, partitions: 64 });
    await world.boot();
    await world.form();
    const hasVersion = (version: number) => (): boolean =>
      world.hosts.every(({ node }) => node === undefined || node.access.stamp()?.version === version);
    void world.nodes[0]!.access.replace(rules("first"), 0);
    await world.until("the first change", SPREADS_MS, hasVersion(1));
    // The change takes effect immediately and is persisted shortly afterwards.
    await world.until("all disks", SPREADS_MS, () =>
      world.hosts.every(({ disk }) => disk.access !== undefined),
    );
    const away = world.hosts.slice(0, 20);
    for (const host of away) host.crash("power");
    void world.hosts[25]!.node!.access.replace(rules("second"), 1);
    await world.until("a change without a majority", SPREADS_MS, hasVersion(2));
    for (const host of away) host.start();
    expect(world.nodes[3]!.access.stamp()?.version).to.equal(1);
    await world.until("the change at those that were away", SPREADS_MS, hasVersion(2));
  });
});
