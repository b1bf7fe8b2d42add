import { expect } from "chai";
import type { NodeId } from "../../../../../../node/core/node-id.ts";
import { keepersOf, routesOf } from "../../../../../../node/core/ring/preference-list.ts";
import { partitionOf, type Ring } from "../../../../../../node/core/ring/ring.ts";
import type { ClusterHarness, Message, TestNode } from "../../cluster-harness.ts";
import { join, leave } from "../../reconfig/change-scenes.ts";
import { changed, stepped } from "../../reconfig/changed-rings.ts";
import { member, nodeId } from "../../reconfig/made-ring.ts";
import { keyNamed, writeOf } from "../../storage/sample-writes.ts";
import { fill, names, startRebalancing } from "./rebalance-helpers.ts";

const KEYS = names(120);

describe("misplaced copies", () => {
  let cluster: ClusterHarness;
  let settled: Ring;
  let rings: ReturnType<typeof changed>;
  let left: TestNode;

  beforeEach(async () => {
    ({ cluster, settled } = await startRebalancing({ members: 4, nodes: 4 }));
    rings = changed(settled, leave(member(3)));
    left = cluster.nodes[3]!;
  });

  function missing(node: TestNode): string[] {
    return KEYS.filter((name) => node.record(name) === undefined);
  }

  it("of a node that has left go to all owners, and are removed then", async () => {
    await left.put(KEYS, "value");
    await cluster.install(rings.ended);
    await cluster.advance(60_000);
    for (const owner of cluster.nodes.slice(0, 3)) expect(missing(owner)).to.deep.equal([]);
    expect(missing(left)).to.deep.equal(KEYS);
    expect(left.core.transfers.misplaced()).to.deep.equal({ keys: 0, waitingFor: [] });
  });

  it("of a node that the ring lists no more are given to nobody, but put aside, and hints too", async () => {
    const given = cluster.nodes[2]!;
    await left.put(KEYS, "deleted since");
    const released = stepped(rings.ended, { kind: "release", node: nodeId(3) });
    await cluster.install(released);
    await cluster.advance(120_000);
    for (const owner of cluster.nodes.slice(0, 3)) expect(missing(owner)).to.deep.equal(KEYS);
    expect(missing(left)).to.deep.equal([]);
    expect(left.quarantined.length).to.be.greaterThan(0);
    expect(left.eventsOf("data_abandoned")[0]).to.deep.include({ keys: KEYS.length, hasHints: false });
    expect(given.quarantined.length, "a member").to.equal(0);
  });

  it("of nobody are put aside where there are none", async () => {
    await cluster.install(stepped(rings.ended, { kind: "release", node: nodeId(3) }));
    await cluster.advance(120_000);
    expect(left.quarantined.length).to.equal(0);
    expect(left.core.transfers.misplaced()).to.deep.equal({ keys: 0, waitingFor: [] });
  });

  it("stay while one owner is away, though the others get them at once", async () => {
    await left.put(KEYS, "value");
    await cluster.partition(left, [cluster.nodes[1]!]);
    await cluster.install(rings.ended);
    await cluster.advance(120_000);
    for (const n of [0, 2]) expect(missing(cluster.nodes[n]!)).to.deep.equal([]);
    expect(missing(left)).to.deep.equal([]);
    expect(left.core.transfers.misplaced()).to.deep.equal({
      keys: KEYS.length,
      waitingFor: [cluster.nodes[1]!.id],
    });
    await cluster.heal();
    await cluster.advance(60_000);
    expect(missing(cluster.nodes[1]!)).to.deep.equal([]);
    expect(missing(left)).to.deep.equal(KEYS);
  });

  it("are not said to be gone where rows are there that were not counted", async () => {
    await left.put(KEYS, "value");
    cluster.nodes[2]!.stallWriter();
    const { store } = left;
    const roots = store.partitionRoots.bind(store);
    store.partitionRoots = async (partitions) => {
      const read = await roots(partitions);
      if (read.status === "failed") return read;
      return { ...read, partitions: read.partitions.map(({ root }) => ({ root, keys: 0 })) };
    };
    await cluster.install(rings.ended);
    await cluster.advance(120_000);
    expect(missing(left)).to.deep.equal([]);
    expect(left.core.transfers.misplaced().keys).to.be.greaterThan(0);
  });

  it("stay while an owner does not acknowledge them", async () => {
    await left.put(KEYS, "value");
    cluster.nodes[2]!.stallWriter();
    await cluster.install(rings.ended);
    await cluster.advance(120_000);
    expect(missing(left)).to.deep.equal([]);
  });

  it("stay while this node owns the partition before or after a change", async () => {
    await left.put(KEYS, "value");
    for (const ring of [rings.transfer, rings.flipped]) {
      await cluster.install(ring);
      await cluster.advance(60_000);
      const owned = KEYS.filter((name) =>
        keepersOf(left.core.ring, partitionOf(keyNamed(name).position, 16)).includes(left.id),
      );
      expect(owned.length).to.be.above(0);
      expect(missing(left).filter((name) => owned.includes(name))).to.deep.equal([]);
    }
  });

  it("that were written while they were handed over stay, and follow later", async () => {
    await left.put(KEYS, "value");
    const drop = left.store.dropRows.bind(left.store);
    let isFirst = true;
    left.store.dropRows = (rows) => {
      // This write lands between the last response and the delete, so no owner has received it.
      const { position } = keyNamed("key-5");
      if (isFirst && rows.some((row) => Buffer.compare(row.position, position) === 0)) {
        isFirst = false;
        left.store.coordinate(writeOf("key-5", "later"));
      }
      return drop(rows);
    };
    await cluster.install(rings.ended);
    await cluster.advance(5_000);
    expect(missing(left)).to.deep.equal(KEYS.filter((name) => name !== "key-5"));
    await cluster.advance(120_000);
    expect(missing(left)).to.deep.equal(KEYS);
    const copies = cluster.nodes
      .slice(0, 3)
      .map((node) => Buffer.from(node.record("key-5")!).toString("latin1"));
    expect(copies.every((copy) => copy.includes("later"))).to.equal(true);
  });

  it("that no reader could read stay as long as the writer can, and follow once they were written anew", async () => {
    await left.put(KEYS, "value");
    // Simulates a page that is corrupt on disk but still valid in the writer's cache.
    const { recordsAt } = left.store;
    const { position } = keyNamed("key-5");
    left.store.recordsAt = async (query) => {
      const read = await recordsAt.call(left.store, query);
      if (read.status === "failed" || cluster.nowMs > 5_000) return read;
      const rotten = read.rows.filter((row) => Buffer.compare(row.position, position) === 0);
      return {
        ...read,
        rows: read.rows.filter((row) => !rotten.includes(row)),
        corrupt: rotten.map((row) => row.position),
      };
    };
    // One owner has a different version, so the node has to read its own record.
    await cluster.nodes[1]!.put("key-5", "other");
    await cluster.install(rings.ended);
    await cluster.advance(5_000);
    expect(missing(left)).to.deep.equal(KEYS.filter((name) => name !== "key-5"));
    await cluster.advance(60_000);
    expect(missing(left)).to.deep.equal(KEYS);
    for (const node of cluster.nodes.slice(0, 3))
      expect(Buffer.from(node.record("key-5")!).toString("latin1")).to.include("value");
  });

  it("are not said to be gone while the writer may have yet to take some, and follow then", async () => {
    const resumeWriter = left.stallWriter();
    left.store.coordinate(writeOf("key-5", "late"));
    await cluster.install(rings.ended);
    await cluster.advance(180_000);
    expect(left.core.transfers.misplaced().keys).to.equal(undefined);
    resumeWriter();
    await cluster.advance(60_000);
    expect(left.core.transfers.misplaced().keys).to.equal(0);
    for (const node of cluster.nodes.slice(0, 3)) expect(node.record("key-5")).to.not.equal(undefined);
  });

  it("that rotted away from their place are put back and follow, though no owner takes them where they lie", async () => {
    await left.put(KEYS, "value");
    const row = left.row("key-5")!;
    const position = new Uint8Array(row.position);
    position[15]! ^= 1;
    left.loseRow("key-5");
    left.disk.data.putRow({ ...row, position });
    await cluster.install(rings.ended);
    await cluster.advance(60_000);
    expect(left.disk.data.rows.size).to.equal(0);
    for (const node of cluster.nodes.slice(0, 3)) expect(node.record("key-5")).to.not.equal(undefined);
  });

  it("that are many go in commands of few rows where these take long", async () => {
    const many = names(300, "many");
    await left.put(many, "value");
    const drop = left.store.dropRows.bind(left.store);
    const sizes: number[] = [];
    left.store.dropRows = async (rows) => {
      if (rows.length > 0) sizes.push(rows.length);
      const dropped = await drop(rows);
      await new Promise((resolve) => void cluster.loop.after(100, () => resolve(undefined)));
      return dropped;
    };
    await cluster.install(rings.ended);
    await cluster.advance(60_000);
    expect(Math.max(...sizes)).to.equal(16);
    expect(sizes.reduce((sum, size) => sum + size, 0)).to.equal(many.length);
    expect(many.filter((name) => left.record(name) !== undefined)).to.deep.equal([]);
  });

  it("do not travel where the owners have them or more already", async () => {
    await left.put(KEYS, "value");
    const owners = cluster.nodes.slice(0, 3);
    await left.copyTo(owners, KEYS);
    for (const owner of owners) await owner.put("key-7", "more");
    let sent = 0;
    cluster.observe(({ endpoint }) => void (endpoint === "replicate" && sent++));
    await cluster.install(rings.ended);
    await cluster.advance(60_000);
    expect(sent).to.equal(0);
    expect(missing(left)).to.deep.equal(KEYS);
  });

  it("of a cancelled change go too, and what this node owns as before stays", async () => {
    await fill(cluster, settled, KEYS);
    await cluster.install(rings.cancelled);
    await cluster.advance(120_000);
    for (const node of cluster.nodes) {
      for (const name of KEYS) {
        const owns = keepersOf(node.core.ring, partitionOf(keyNamed(name).position, 16)).includes(node.id);
        expect(node.record(name) !== undefined, `${name} at ${node.id}`).to.equal(owns);
      }
    }
  });

  /**
   * Installs `ring` on the node just before it receives the last response for its first page. All owners
   * already have all rows, so each responds once per page.
   */
  async function installBeforeLastResponse(keys: readonly string[], ring: Ring): Promise<void> {
    await left.put(keys, "value");
    await left.copyTo(cluster.nodes.slice(0, 3), keys);
    const responses: Message[] = [];
    const restore = cluster.drop(
      (message) =>
        message.to === left && message.lane === "bulk" && message.isResponse && responses.push(message) === 3,
    );
    await cluster.install(rings.ended);
    expect(await cluster.until(() => responses.length === 3, 4_000)).to.equal(true);
    restore();
    await cluster.install(ring, [left]);
    responses[2]!.deliver();
    await cluster.advance(1_000);
  }

  function ownersIn(ring: Ring, name: string): readonly NodeId[] {
    return routesOf(ring)[partitionOf(keyNamed(name).position, 16)]!.writeOwners;
  }

  it("stay where this node owns the partition again by a ring that came with the last answer", async () => {
    const owned = KEYS.filter((name) => ownersIn(rings.cancelled, name).includes(left.id));
    await installBeforeLastResponse(owned, { ...rings.cancelled, epoch: rings.ended.epoch + 1 });
    expect(missing(left).filter((name) => owned.includes(name))).to.deep.equal([]);
  });

  it("stay where another node owns the partition too by a ring that came with the last answer", async () => {
    const later = changed(rings.ended, join(member(4))).ended;
    const gained = KEYS.filter((name) => ownersIn(later, name).includes(nodeId(4)));
    await installBeforeLastResponse(gained, later);
    expect(missing(left).filter((name) => gained.includes(name))).to.deep.equal([]);
  });

  it("are gone from the read cache", async () => {
    const { bucket, key, position } = keyNamed("key-1");
    await left.put(KEYS, "value");
    const query = { bucket, key, position, want: "record" } as const;
    await cluster.run(left.core.cache.read(query));
    await cluster.install(rings.ended);
    await cluster.advance(60_000);
    expect((await cluster.run(left.core.cache.read(query))).status).to.equal("not_found");
  });
});
