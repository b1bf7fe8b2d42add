import { expect } from "chai";
import type { AccessRules } from "../../../../../node/core/auth/acl.ts";
import {
  type ClusterHarness,
  startCluster,
  type TestNode,
} from "../../../../support/virtual/cluster-harness.ts";
import { PASSWORD, rulesFor, sha256 } from "./acl-fixtures.ts";

const carts = rulesFor([{ name: "carts", permissions: ["read"] }]);
const prices = rulesFor([{ name: "prices", permissions: ["read"] }]);
const bucket = new TextEncoder().encode("carts");

const canShopRead = ({ core }: TestNode): boolean =>
  core.acl.current.authenticate("shop", sha256(PASSWORD), 0)?.principal.hasPermission("read", bucket) ??
  false;

describe("ACL replicator", () => {
  let cluster: ClusterHarness;

  async function start(nodes: number): Promise<[TestNode, TestNode, TestNode]> {
    cluster = await startCluster({ nodes });
    return [...cluster.nodes] as [TestNode, TestNode, TestNode];
  }

  const replace = ({ core }: TestNode, rules: AccessRules, etag = core.acl.etag()) =>
    cluster.run(core.acl.replace(rules, etag));
  const dropFetches = () => cluster.drop(({ endpoint }) => endpoint === "access.get");

  /** Lets any fetch in flight time out, then has all nodes gossip twice. */
  async function gossip(): Promise<void> {
    for (const waitMs of [2_100, 50]) {
      await cluster.advance(waitMs);
      for (const { core } of cluster.nodes) core.membership.gossipNow();
    }
    await cluster.settle();
  }

  /** Makes saves fail or block until the returned function is called. */
  function breakDisk({ ports: { aclStore } }: TestNode, fault: "full" | "stalled"): () => void {
    const save = aclStore.save.bind(aclStore);
    const waiting: (() => void)[] = [];
    aclStore.save = (bytes) =>
      fault === "full"
        ? Promise.reject(new Error("no space left"))
        : new Promise((resolve) => void waiting.push(() => resolve(save(bytes))));
    return () => {
      aclStore.save = save;
      for (const resume of waiting) resume();
    };
  }

  it("replicates an update to all nodes and persists it across a restart", async () => {
    const nodes = await start(3);
    expect(await replace(nodes[1], carts)).to.include({ version: 1 });
    await gossip();
    expect(nodes.map(canShopRead)).to.deep.equal([true, true, true]);
    expect(nodes.map(({ core }) => core.acl.current.anonymous)).to.deep.equal([
      undefined,
      undefined,
      undefined,
    ]);
    await nodes[2].restart();
    expect(canShopRead(nodes[2])).to.equal(true);
  });

  it("rejects an update based on an outdated version, but accepts a retry of the last update", async () => {
    const [node] = await start(1);
    const first = await replace(node, carts);
    expect(await replace(node, prices, "0")).to.include({ code: "version_conflict" });
    expect(await replace(node, carts, "0")).to.deep.equal(first);
    expect(await replace(node, prices)).to.include({ version: 2 });
    const both = await cluster.run(
      Promise.all([carts, rulesFor([])].map((rules) => node.core.acl.replace(rules, node.core.acl.etag()))),
    );
    expect(both.map((result) => "code" in result)).to.deep.equal([false, true]);
  });

  it("rejects an update when it knows that a peer has a newer version", async () => {
    const [one, other] = await start(2);
    await replace(one, carts);
    await gossip();
    await cluster.partition(other);
    await replace(one, rulesFor([]));
    const restoreFetches = dropFetches();
    await cluster.heal();
    expect(await replace(other, prices)).to.include({ code: "version_conflict" });
    restoreFetches();
    await gossip();
    expect([one, other].map(canShopRead)).to.deep.equal([false, false]);
    expect(await replace(other, prices)).to.include({ version: 3 });
  });

  it("keeps a user removed, and the other changes, after more updates on a node that missed the removal", async () => {
    const [one, , stale] = await start(3);
    await replace(one, carts);
    await gossip();
    await cluster.partition(stale);
    await replace(one, { anonymous: "none", users: {} });
    const bob = carts.users["shop"]!;
    await replace(stale, { ...carts, users: { bob, ...carts.users } });
    await replace(stale, { ...carts, users: { bob, ...prices.users } });
    await cluster.heal();
    await gossip();
    for (const { core, events } of cluster.nodes) {
      expect(core.acl.rules().users).to.deep.equal({ bob });
      expect(events).to.deep.include({ kind: "acl_conflict", settings: ["user shop"] });
    }
  });

  it("denies all access if its file is corrupt, reports the error, and fetches the ACL from a peer", async () => {
    const [healthy, broken] = await start(2);
    await replace(healthy, carts);
    await gossip();
    broken.disk.access = new TextEncoder().encode("{");
    await cluster.partition(healthy);
    await broken.restart();
    expect([canShopRead(broken), broken.core.acl.current.anonymous]).to.deep.equal([false, undefined]);
    expect(broken.core.acl.error).to.include("JSON");
    expect(broken.events).to.deep.include({ kind: "acl_invalid", reason: broken.core.acl.error });
    await cluster.heal();
    await gossip();
    expect([canShopRead(broken), broken.core.acl.error]).to.deep.equal([true, ""]);
  });

  it("denies all access as soon as it learns that the cluster has an ACL that it lacks", async () => {
    const [one, fresh] = await start(2);
    await cluster.partition(fresh);
    await replace(one, carts);
    expect(fresh.core.acl.current.anonymous?.hasPermission("write", bucket)).to.equal(true);
    dropFetches();
    await cluster.heal();
    expect(fresh.core.acl.current.anonymous).to.equal(undefined);
  });

  it("limits the number of updates that wait for the disk", async () => {
    const [node] = await start(1);
    const all = await cluster.run(
      Promise.all(Array.from({ length: 100 }, () => node.core.acl.replace(carts, "0"))),
    );
    const rejected = all.filter((result) => "code" in result && result.code === "busy");
    expect(all.length - rejected.length).to.be.within(1, 16);
    expect(await replace(node, prices)).to.include({ version: 2 });
  });

  for (const fault of ["full", "stalled"] as const)
    it(`enforces a revocation while the disk is ${fault}, and persists it later`, async () => {
      const [one, faulty] = await start(2);
      await replace(one, carts);
      await gossip();
      const fixDisk = breakDisk(faulty, fault);
      for (const rules of [prices, carts, prices]) {
        await replace(one, rules);
        await gossip();
        expect(canShopRead(faulty)).to.equal(rules === carts);
      }
      fixDisk();
      await gossip();
      await faulty.restart();
      expect(faulty.core.acl.version()).to.deep.equal(one.core.acl.version());
    });

  it("merges an update with those that arrive while it is being persisted", async () => {
    const [one, slow] = await start(2);
    const fixDisk = breakDisk(slow, "stalled");
    const update = slow.core.acl.replace(carts, "0");
    await replace(one, prices);
    await replace(one, rulesFor([]));
    await gossip();
    fixDisk();
    expect(await cluster.run(update)).to.include({ version: 3 });
    expect(canShopRead(slow)).to.equal(false);
    await gossip();
    await slow.restart();
    expect(slow.core.acl.version()).to.deep.equal(one.core.acl.version());
  });

  it("rejects an update that it cannot persist", async () => {
    const [node] = await start(1);
    const fixDisk = breakDisk(node, "full");
    expect(await replace(node, carts)).to.include({ code: "storage_failed" });
    expect(node.core.acl.version()).to.equal(undefined);
    expect(node.events.at(-1)).to.deep.equal({ kind: "acl_save_failed", reason: "no space left" });
    fixDisk();
    expect(await replace(node, carts)).to.include({ version: 1 });
  });
});
