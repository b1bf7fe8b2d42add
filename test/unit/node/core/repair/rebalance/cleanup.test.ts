import { expect } from "chai";
import type { NodeId } from "../../../../../../node/core/node-id.ts";
import { MAX_ROWS_PER_DROP } from "../../../../../../node/core/ports/node-store.ts";
import {
  droppableRows,
  MIN_ROWS_PER_DROP,
  nextDropSize,
} from "../../../../../../node/core/repair/rebalance/cleanup.ts";
import { computeRoutes, writeOwnersOf } from "../../../../../../node/core/ring/preference-list.ts";
import { partitionOf, type Ring } from "../../../../../../node/core/ring/ring.ts";
import type { ClusterHarness, Message, TestNode } from "../../../../../support/virtual/cluster-harness.ts";
import { member, nodeId } from "../../../../../support/virtual/ring-fixtures.ts";
import { keyNamed, writeOf } from "../../../../../support/virtual/sample-writes.ts";
import { join, leave } from "../../reconfig/change-fixtures.ts";
import { applyChange, mustApplyStep } from "../../reconfig/step-fixtures.ts";
import { fill, names, startRebalancing } from "./rebalance-helpers.ts";

const KEYS = names(120);

describe("misplaced data cleanup", () => {
  let cluster: ClusterHarness;
  let stable: Ring;
  let rings: ReturnType<typeof applyChange>;
  let departed: TestNode;

  beforeEach(async () => {
    ({ cluster, stable } = await startRebalancing({ members: 4, nodes: 4 }));
    rings = applyChange(stable, leave(member(3)));
    departed = cluster.nodes[3]!;
  });

  function missing(node: TestNode): string[] {
    return KEYS.filter((name) => node.record(name) === undefined);
  }

  it("hands off a departed node's rows to all owners, then deletes them", async () => {
    await departed.put(KEYS, "value");
    await cluster.install(rings.ended);
    await cluster.advance(60_000);
    for (const owner of cluster.nodes.slice(0, 3)) expect(missing(owner)).to.deep.equal([]);
    expect(missing(departed)).to.deep.equal(KEYS);
    expect(departed.core.transfers.misplaced()).to.deep.equal({ keys: 0, waitingFor: [] });
  });

  it("quarantines an evicted node's data instead of handing it off", async () => {
    const remainingMember = cluster.nodes[2]!;
    await departed.put(KEYS, "deleted since");
    const released = mustApplyStep(rings.ended, { kind: "release", node: nodeId(3) });
    await cluster.install(released);
    await cluster.advance(120_000);
    for (const owner of cluster.nodes.slice(0, 3)) expect(missing(owner)).to.deep.equal(KEYS);
    expect(missing(departed)).to.deep.equal([]);
    expect(departed.quarantined.length).to.be.greaterThan(0);
    expect(departed.eventsOf("data_abandoned")[0]).to.deep.include({ keys: KEYS.length, hasHints: false });
    expect(remainingMember.quarantined.length, "a member").to.equal(0);
  });

  it("quarantines nothing if an evicted node has no data", async () => {
    await cluster.install(mustApplyStep(rings.ended, { kind: "release", node: nodeId(3) }));
    await cluster.advance(120_000);
    expect(departed.quarantined.length).to.equal(0);
    expect(departed.core.transfers.misplaced()).to.deep.equal({ keys: 0, waitingFor: [] });
  });

  it("keeps rows while one owner is down, but sends them to the others immediately", async () => {
    await departed.put(KEYS, "value");
    await cluster.partition(departed, [cluster.nodes[1]!]);
    await cluster.install(rings.ended);
    await cluster.advance(120_000);
    for (const n of [0, 2]) expect(missing(cluster.nodes[n]!)).to.deep.equal([]);
    expect(missing(departed)).to.deep.equal([]);
    expect(departed.core.transfers.misplaced()).to.deep.equal({
      keys: KEYS.length,
      waitingFor: [cluster.nodes[1]!.id],
    });
    await cluster.heal();
    await cluster.advance(60_000);
    expect(missing(cluster.nodes[1]!)).to.deep.equal([]);
    expect(missing(departed)).to.deep.equal(KEYS);
  });

  it("does not report completion while rows remain that the key counts missed", async () => {
    await departed.put(KEYS, "value");
    cluster.nodes[2]!.stallWriter();
    const { store } = departed;
    const roots = store.partitionRoots.bind(store);
    store.partitionRoots = async (partitions) => {
      const read = await roots(partitions);
      if (read.kind === "failed") return read;
      return { ...read, partitions: read.partitions.map(({ root }) => ({ root, keys: 0 })) };
    };
    await cluster.install(rings.ended);
    await cluster.advance(120_000);
    expect(missing(departed)).to.deep.equal([]);
    expect(departed.core.transfers.misplaced().keys).to.be.greaterThan(0);
  });

  it("keeps rows until every owner has acknowledged them", async () => {
    await departed.put(KEYS, "value");
    cluster.nodes[2]!.stallWriter();
    await cluster.install(rings.ended);
    await cluster.advance(120_000);
    expect(missing(departed)).to.deep.equal([]);
  });

  it("deletes the rows that all owners have while one of them cannot store the others", async () => {
    await departed.put(KEYS, "value");
    const full = cluster.nodes[2]!;
    for (const name of KEYS.slice(1)) {
      const row = { position: keyNamed(name).position, record: departed.record(name)!, hintFor: [] };
      await cluster.run(full.store.store(row));
    }
    await cluster.settle();
    full.stallWriter();
    await cluster.install(rings.ended);
    await cluster.advance(120_000);
    expect(missing(departed)).to.deep.equal(KEYS.slice(1));
  });

  it("keeps rows in partitions that this node owns on either side of a change", async () => {
    await departed.put(KEYS, "value");
    for (const ring of [rings.transfer, rings.cutover]) {
      await cluster.install(ring);
      await cluster.advance(60_000);
      const owned = KEYS.filter((name) =>
        writeOwnersOf(departed.core.ring, partitionOf(keyNamed(name).position, 16)).includes(departed.id),
      );
      expect(owned.length).to.be.above(0);
      expect(missing(departed).filter((name) => owned.includes(name))).to.deep.equal([]);
    }
  });

  it("keeps a row that was written during the handoff, and hands it off later", async () => {
    await departed.put(KEYS, "value");
    const drop = departed.store.dropRows.bind(departed.store);
    let isFirst = true;
    departed.store.dropRows = (rows) => {
      // This write lands between the last response and the delete, so no owner has received it.
      const { position } = keyNamed("key-5");
      if (isFirst && rows.some((row) => Buffer.compare(row.position, position) === 0)) {
        isFirst = false;
        departed.store.coordinate(writeOf("key-5", "later"));
      }
      return drop(rows);
    };
    await cluster.install(rings.ended);
    await cluster.advance(5_000);
    expect(missing(departed)).to.deep.equal(KEYS.filter((name) => name !== "key-5"));
    await cluster.advance(120_000);
    expect(missing(departed)).to.deep.equal(KEYS);
    const records = cluster.nodes
      .slice(0, 3)
      .map((node) => Buffer.from(node.record("key-5")!).toString("latin1"));
    expect(records.every((record) => record.includes("later"))).to.equal(true);
  });

  it("keeps a row that only the writer can read, and hands it off once it has been rewritten", async () => {
    await departed.put(KEYS, "value");
    // Simulates a page that is corrupt on disk but still valid in the writer's cache.
    const { recordsAt } = departed.store;
    const { position } = keyNamed("key-5");
    departed.store.recordsAt = async (query) => {
      const read = await recordsAt.call(departed.store, query);
      if (read.kind === "failed" || cluster.nowMs > 5_000) return read;
      const corruptRows = read.rows.filter((row) => Buffer.compare(row.position, position) === 0);
      return {
        ...read,
        rows: read.rows.filter((row) => !corruptRows.includes(row)),
        corrupt: corruptRows.map((row) => row.position),
      };
    };
    // One owner has a different version, so the node has to read its own record.
    await cluster.nodes[1]!.put("key-5", "other");
    await cluster.install(rings.ended);
    await cluster.advance(5_000);
    expect(missing(departed)).to.deep.equal(KEYS.filter((name) => name !== "key-5"));
    await cluster.advance(60_000);
    expect(missing(departed)).to.deep.equal(KEYS);
    for (const node of cluster.nodes.slice(0, 3))
      expect(Buffer.from(node.record("key-5")!).toString("latin1")).to.include("value");
  });

  it("does not report completion while the writer may have pending writes, and hands those off later", async () => {
    const resumeWriter = departed.stallWriter();
    departed.store.coordinate(writeOf("key-5", "late"));
    await cluster.install(rings.ended);
    await cluster.advance(180_000);
    expect(departed.core.transfers.misplaced().keys).to.equal(undefined);
    resumeWriter();
    await cluster.advance(60_000);
    expect(departed.core.transfers.misplaced().keys).to.equal(0);
    for (const node of cluster.nodes.slice(0, 3)) expect(node.record("key-5")).to.not.equal(undefined);
  });

  it("repairs and hands off a row with a corrupt position, which the owners reject as it is", async () => {
    await departed.put(KEYS, "value");
    const row = departed.row("key-5")!;
    const position = new Uint8Array(row.position);
    position[15]! ^= 1;
    departed.loseRow("key-5");
    departed.disk.data.putRow({ ...row, position });
    await cluster.install(rings.ended);
    await cluster.advance(60_000);
    expect(departed.disk.data.rows.size).to.equal(0);
    for (const node of cluster.nodes.slice(0, 3)) expect(node.record("key-5")).to.not.equal(undefined);
  });

  it("deletes in small batches if the deletes are slow", async () => {
    const many = names(300, "many");
    await departed.put(many, "value");
    const drop = departed.store.dropRows.bind(departed.store);
    const sizes: number[] = [];
    departed.store.dropRows = async (rows) => {
      if (rows.length > 0) sizes.push(rows.length);
      const dropped = await drop(rows);
      await new Promise((resolve) => void cluster.loop.after(100, () => resolve(undefined)));
      return dropped;
    };
    await cluster.install(rings.ended);
    await cluster.advance(60_000);
    expect(Math.max(...sizes)).to.equal(16);
    expect(sizes.reduce((sum, size) => sum + size, 0)).to.equal(many.length);
    expect(many.filter((name) => departed.record(name) !== undefined)).to.deep.equal([]);
  });

  it("does not send rows of which the owners already have the same or a newer version", async () => {
    await departed.put(KEYS, "value");
    const owners = cluster.nodes.slice(0, 3);
    await departed.copyTo(owners, KEYS);
    for (const owner of owners) await owner.put("key-7", "more");
    let sent = 0;
    cluster.observe(({ endpoint }) => void (endpoint === "replicate" && sent++));
    await cluster.install(rings.ended);
    await cluster.advance(60_000);
    expect(sent).to.equal(0);
    expect(missing(departed)).to.deep.equal(KEYS);
  });

  it("cleans up after a canceled change, and keeps the rows that this node still owns", async () => {
    await fill(cluster, stable, KEYS);
    await cluster.install(rings.canceled);
    await cluster.advance(120_000);
    for (const node of cluster.nodes) {
      for (const name of KEYS) {
        const owns = writeOwnersOf(node.core.ring, partitionOf(keyNamed(name).position, 16)).includes(
          node.id,
        );
        expect(node.record(name) !== undefined, `${name} at ${node.id}`).to.equal(owns);
      }
    }
  });

  /**
   * Installs `ring` on the node just before it receives the last response for its first page. All owners
   * already have all rows, so each responds once per page.
   */
  async function installBeforeLastResponse(keys: readonly string[], ring: Ring): Promise<void> {
    await departed.put(keys, "value");
    await departed.copyTo(cluster.nodes.slice(0, 3), keys);
    const responses: Message[] = [];
    const restore = cluster.drop(
      (message) =>
        message.to === departed &&
        message.priority === "bulk" &&
        message.isResponse &&
        responses.push(message) === 3,
    );
    await cluster.install(rings.ended);
    expect(await cluster.until(() => responses.length === 3, 4_000)).to.equal(true);
    restore();
    await cluster.install(ring, [departed]);
    responses[2]!.deliver();
    await cluster.advance(1_000);
  }

  function ownersIn(ring: Ring, name: string): readonly NodeId[] {
    return computeRoutes(ring)[partitionOf(keyNamed(name).position, 16)]!.writeOwners;
  }

  it("keeps rows if a ring installed just before the last response makes this node an owner again", async () => {
    const owned = KEYS.filter((name) => ownersIn(rings.canceled, name).includes(departed.id));
    await installBeforeLastResponse(owned, { ...rings.canceled, epoch: rings.ended.epoch + 1 });
    expect(missing(departed).filter((name) => owned.includes(name))).to.deep.equal([]);
  });

  it("keeps rows if a ring installed just before the last response adds an owner", async () => {
    const later = applyChange(rings.ended, join(member(4))).ended;
    const gained = KEYS.filter((name) => ownersIn(later, name).includes(nodeId(4)));
    await installBeforeLastResponse(gained, later);
    expect(missing(departed).filter((name) => gained.includes(name))).to.deep.equal([]);
  });

  it("evicts deleted rows from the read cache", async () => {
    const { bucket, key, position } = keyNamed("key-1");
    await departed.put(KEYS, "value");
    const query = { bucket, key, position, want: "record" } as const;
    await cluster.run(departed.core.cache.read(query));
    await cluster.install(rings.ended);
    await cluster.advance(60_000);
    expect((await cluster.run(departed.core.cache.read(query))).kind).to.equal("not_found");
  });
});

describe("the number of rows deleted per command", () => {
  it("grows after a fast command and shrinks after a slow one, within bounds", () => {
    expect(nextDropSize(32, 5)).to.equal(64);
    expect(nextDropSize(32, 30)).to.equal(32);
    expect(nextDropSize(33, 300)).to.equal(16);
    expect(nextDropSize(MIN_ROWS_PER_DROP, 3_000)).to.equal(MIN_ROWS_PER_DROP);
    expect(nextDropSize(MAX_ROWS_PER_DROP, 0)).to.equal(MAX_ROWS_PER_DROP);
  });
});

const row = (n: number) => ({ position: new Uint8Array(16).fill(n), digest: new Uint8Array(16) });
const page = [row(1), row(2), row(3)];
const owners = [nodeId(0), nodeId(1), nodeId(2)];
const sendResult = (...rejected: Uint8Array[]) => ({ rejected, unreadable: [] as Uint8Array[] });

describe("droppableRows", () => {
  it("returns the entire page if every owner has it", () => {
    const all = new Map(owners.map((owner) => [owner, sendResult()]));
    expect(droppableRows(page, owners, all)).to.deep.equal(page);
  });

  it("returns nothing if an owner has not responded or there are no owners", () => {
    const two = new Map(owners.slice(1).map((owner) => [owner, sendResult()]));
    expect(droppableRows(page, owners, two)).to.deep.equal([]);
    expect(droppableRows(page, [], two)).to.deep.equal([]);
  });

  it("excludes rows that an owner permanently rejected", () => {
    const all = new Map(
      owners.map((owner, i) => [owner, i === 1 ? sendResult(page[1]!.position) : sendResult()]),
    );
    expect(droppableRows(page, owners, all)).to.deep.equal([page[0], page[2]]);
  });

  it("flags rows that could not be read for one of the owners", () => {
    const unreadable = [page[2]!.position];
    const all = new Map(
      owners.map((owner, i) => [owner, i === 1 ? { ...sendResult(), unreadable } : sendResult()]),
    );
    expect(droppableRows(page, owners, all)).to.deep.equal([
      page[0],
      page[1],
      { ...page[2]!, isUnreadable: true },
    ]);
  });
});
