import { expect } from "chai";
import type { AccessRules } from "../../node/core/auth/acl.ts";
import { ScaleCluster } from "./scale-cluster.ts";

const NODES = 30;
const MAX_PROPAGATION_MS = 5_000;
const rules = (name: string): AccessRules => ({
  anonymous: "none",
  users: { [name]: { passwords: [{ sha256: "ab".repeat(32) }], buckets: [] } },
});

/**
 * Runs complete nodes with gossip. test/unit/node/core/auth/acl-replicator.test.ts covers the logic of a
 * single node.
 */
describe("simulator: ACL propagation", () => {
  it("reaches 30 nodes within 5 s, even without a majority, and reaches nodes that were down once they restart", async () => {
    const cluster = new ScaleCluster({ nodes: NODES, seed: 1, partitions: 64 });
    await cluster.boot();
    await cluster.bootstrap();
    const hasVersion = (version: number) => (): boolean =>
      cluster.hosts.every(({ node }) => node === undefined || node.acl.version()?.version === version);
    void cluster.nodes[0]!.acl.replace(rules("first"), "0");
    await cluster.until("the first ACL change", MAX_PROPAGATION_MS, hasVersion(1));
    // The change takes effect immediately and is persisted shortly afterwards.
    await cluster.until("the ACL on every disk", MAX_PROPAGATION_MS, () =>
      cluster.hosts.every(({ disk }) => disk.access !== undefined),
    );
    const downHosts = cluster.hosts.slice(0, 20);
    for (const host of downHosts) host.crash("power");
    const { acl } = cluster.hosts[25]!.node!;
    void acl.replace(rules("second"), acl.etag());
    await cluster.until("an ACL change without a majority", MAX_PROPAGATION_MS, hasVersion(2));
    for (const host of downHosts) host.start();
    expect(cluster.nodes[3]!.acl.version()?.version).to.equal(1);
    await cluster.until("the ACL change on the restarted nodes", MAX_PROPAGATION_MS, hasVersion(2));
  });
});
