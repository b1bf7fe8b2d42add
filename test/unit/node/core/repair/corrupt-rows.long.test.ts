import { expect } from "chai";
import { decodeUtf8, encodeUtf8 } from "../../../../../node/core/codec/bytes.ts";
import type { PutRequest, RequestOptions } from "../../../../../node/core/coordinator/types.ts";
import { partitionOf, positionOf } from "../../../../../node/core/ring/ring.ts";
import { isPartial } from "../../../../../node/core/storage/rows.ts";
import { entityTag } from "../../../../../node/core/version/context.ts";
import { toStoredName } from "../../../../../node/core/version/item-name.ts";
import { execute } from "../../../../support/virtual/world/execute.ts";
import { toRowKey } from "../../../../support/virtual/world/simulated-disk.ts";
import {
  type ClusterHarness,
  type Message,
  startCluster,
  type TestNode,
} from "../../../../support/virtual/cluster-harness.ts";
import { noOptions } from "../../../../support/virtual/coordinator-harness.ts";
import { makeMembers, makeRing } from "../../../../support/virtual/ring-fixtures.ts";
import { idleRuntime } from "../../../../support/virtual/rpc-fixtures.ts";

const EMPTY = new Uint8Array(0);
const CART = { bucket: encodeUtf8("carts"), key: encodeUtf8("k") };
const STRICT = { ...noOptions, pr: 2 };
const REFUSED = "quorum_unreachable";

/** One key and its three owners. Requests go through the one whose row is corrupted. */
class Key {
  readonly cluster: ClusterHarness;
  readonly damaged: TestNode;
  readonly current: TestNode;
  readonly outdated: TestNode;
  readonly #name;
  readonly rowKey: string;
  #requests = 0;

  static async start({ nodes = 3, sort }: { nodes?: number; sort?: string } = {}): Promise<Key> {
    const ring = makeRing({ members: makeMembers(nodes), partitions: 8 });
    const cluster = await startCluster({ nodes, ring, tasks: ["membership", "rebalance"] });
    await cluster.advance(10_000);
    return new Key(cluster, sort);
  }

  constructor(cluster: ClusterHarness, sort: string | undefined) {
    this.cluster = cluster;
    this.#name = toStoredName({ ...CART, ...(sort !== undefined && { sort: encodeUtf8(sort) }) });
    const { core, ports } = cluster.nodes[0]!;
    const position = positionOf(this.#name, ports.hash);
    this.rowKey = toRowKey(position);
    const owners = core.ring.preferenceList(partitionOf(position, 8)).owners.map((id) => cluster.node(id));
    [this.damaged, this.current, this.outdated] = owners as [TestNode, TestNode, TestNode];
  }

  get isPartial(): boolean {
    return isPartial(this.damaged.disk.data.rows.get(this.rowKey)!);
  }

  /** Writes while `outdated` is down. Then `current` goes down instead, and the row of `damaged` is corrupted. */
  async loseWrite(text: string, fields: Partial<PutRequest> = {}): Promise<void> {
    await this.cluster.settle();
    this.outdated.crash();
    await this.cluster.settle();
    expect(await this.put(text, fields)).to.equal("written");
    await this.cluster.settle();
    this.current.crash();
    await this.corrupt(this.damaged);
    await this.bringBack(this.outdated);
  }

  /** Flips a bit in the name of the bucket, which a filter must not take for another bucket. */
  async corrupt(node: TestNode): Promise<void> {
    await node.restart(() => {
      const row = node.disk.data.rows.get(this.rowKey)!;
      node.disk.data.putRow({ ...row, record: row.record.with(3, row.record[3]! ^ 1) });
    });
  }

  async bringBack(node: TestNode): Promise<void> {
    node.start();
    await this.cluster.connected();
    await this.cluster.advance(10_000);
  }

  #request(options: RequestOptions = noOptions) {
    return { ...this.#name, requestId: `r${++this.#requests}`, attempt: 1, options };
  }

  async put(text: string, fields: Partial<PutRequest> = {}): Promise<string> {
    const content = { value: encodeUtf8(text), contentType: "", context: EMPTY };
    const result = await this.cluster.run(
      execute(this.damaged.core, { op: "put", ...this.#request(), ...content, ...fields }),
    );
    return result.kind === "failed" ? result.code : result.kind;
  }

  async delete(): Promise<void> {
    await this.cluster.run(
      execute(this.damaged.core, { op: "delete", ...this.#request(), context: undefined }),
    );
  }

  async read() {
    const result = await this.cluster.run(execute(this.damaged.core, { op: "get", ...this.#request() }));
    if (result.kind === "failed") throw new Error(result.message);
    return result;
  }

  /** Returns the values or the error code, and then leaves time for repairs. */
  async get(options: RequestOptions = STRICT): Promise<string> {
    const result = await this.cluster.run(
      execute(this.damaged.core, { op: "get", ...this.#request(options) }),
    );
    await this.cluster.advance(1_000);
    if (result.kind === "failed") return result.code;
    const values = result.siblings.map(({ value }) => decodeUtf8(value));
    return values.sort().join(" ");
  }

  /** The number of keys in a complete scan, or the error code. */
  async scan(): Promise<number | string> {
    const request = {
      bucket: CART.bucket,
      prefix: EMPTY,
      limit: 10,
      projection: "records",
      options: noOptions,
    } as const;
    for (let after: Uint8Array | undefined, count = 0; ;) {
      const page = await this.cluster.run(execute(this.damaged.core, { op: "scan", ...request, after }));
      if (page.kind === "failed") return page.code;
      count += page.records.length;
      if (page.next === undefined) return count;
      after = page.next;
    }
  }
}

describe("a corrupt row whose latest write is on one other owner, which is down", () => {
  async function startWithLostUpdate(nodes = 3): Promise<Key> {
    const key = await Key.start({ nodes });
    await key.put("old");
    await key.loseWrite("new", { context: (await key.read()).context });
    return key;
  }

  it("does not count toward R with an outdated copy, even after a restart, and does once it has the write", async () => {
    const key = await startWithLostUpdate();
    expect([await key.get(), key.isPartial, await key.get()]).to.deep.equal([REFUSED, true, REFUSED]);
    await key.damaged.restart();
    await key.cluster.advance(10_000);
    expect(await key.get()).to.equal(REFUSED);

    await key.bringBack(key.current);
    key.current.crash();
    expect(await key.get()).to.equal("new");
  });

  it("accepts writes, and keeps them when it is repaired", async () => {
    const key = await startWithLostUpdate();
    expect([await key.put("other"), await key.get()]).to.deep.equal(["written", REFUSED]);
    await key.bringBack(key.current);
    expect([key.isPartial, await key.get()]).to.deep.equal([false, "new other"]);
  });

  it("leaves the key readable with a sloppy quorum", async () => {
    const key = await startWithLostUpdate(5);
    expect([await key.get(), await key.get()]).to.deep.equal([REFUSED, REFUSED]);
    expect(await key.get(noOptions)).to.be.oneOf(["old", "new"]);
  });

  it("does not let a second conditional write succeed with the same ETag", async () => {
    const key = await Key.start();
    await key.put("free", { precondition: { kind: "absent" } });
    const precondition = {
      kind: "matches",
      etags: [entityTag((await key.read()).siblings, idleRuntime.hash)],
    } as const;
    await key.loseWrite("ada", { precondition });
    await key.get();
    expect(await key.put("bob", { precondition })).to.equal(REFUSED);
    await key.bringBack(key.current);
    expect(await key.put("bob", { precondition })).to.equal("precondition_failed");
  });

  it("is not omitted from a scan if the remaining owner lacks the key", async () => {
    const key = await Key.start();
    await key.loseWrite("new");
    expect(await key.scan()).to.equal(REFUSED);
    await key.bringBack(key.current);
    expect(await key.scan()).to.equal(1);
  });

  it("is not omitted from a scan or range read if the outdated copy is a tombstone", async () => {
    const key = await Key.start({ sort: "1" });
    await key.put("old");
    await key.delete();
    await key.loseWrite("new");
    await key.get();
    const range = await key.cluster.run(
      execute(key.damaged.core, {
        op: "range",
        ...CART,
        limit: 10,
        isReverse: false,
        projection: "records",
        options: noOptions,
      }),
    );
    expect(range).to.include({ code: REFUSED });
    expect(await key.scan()).to.equal(REFUSED);
  });

  it("is deleted if no other owner has the key, so that scans do not depend on all owners for good", async () => {
    const key = await Key.start();
    await key.put("value");
    await key.cluster.settle();
    for (const node of [key.current, key.outdated])
      await node.restart(() => node.disk.data.loseRow(key.rowKey));
    await key.corrupt(key.damaged);
    await key.get();
    expect(key.damaged.eventsOf("corrupt_row_lost")).to.have.length(1);
    key.current.crash();
    expect(await key.scan()).to.equal(0);
  });

  it("gets the write from that owner's row even if that is partial too", async () => {
    const key = await Key.start();
    await key.put("old");
    await key.cluster.settle();
    key.outdated.crash();
    await key.corrupt(key.current);
    await key.put("new");
    await key.cluster.settle();
    await key.corrupt(key.damaged);
    await key.get();
    key.current.crash();
    await key.bringBack(key.outdated);
    expect(await key.get({ ...noOptions, r: 1 })).to.include("new");
  });

  it("needs that owner again if the row is corrupted a second time during its repair", async () => {
    const key = await Key.start();
    await key.put("old");
    await key.cluster.settle();
    key.outdated.crash();
    await key.corrupt(key.damaged);
    await key.get();
    expect(await key.put("new")).to.equal("written");
    await key.cluster.settle();
    key.current.crash();
    key.damaged.disk.data.putRow({
      ...key.damaged.disk.data.rows.get(key.rowKey)!,
      record: encodeUtf8("junk"),
    });
    await key.bringBack(key.outdated);
    expect([await key.get(), await key.get()]).to.deep.equal([REFUSED, REFUSED]);
  });

  it("needs that owner again if the row is corrupted while its repair waits for the other owner's response", async () => {
    const key = await startWithLostUpdate();
    const delayed: Message[] = [];
    const stopDelaying = key.cluster.drop((message) => {
      const isDelayed =
        message.endpoint === "anti_entropy.records" && message.from === key.outdated && message.isResponse;
      if (isDelayed) delayed.push(message);
      return isDelayed;
    });
    const row = () => key.damaged.disk.data.rows.get(key.rowKey)!;
    await key.get();
    key.current.start();
    expect(await key.cluster.until(() => Buffer.from(row().record).includes("new"), 30_000)).to.equal(true);
    await key.cluster.advance(100);
    key.current.crash();
    key.damaged.disk.data.putRow({ ...row(), record: encodeUtf8("junk") });
    stopDelaying();
    for (const message of delayed) message.deliver();
    await key.cluster.advance(1_000);
    expect(await key.get()).to.equal(REFUSED);

    await key.bringBack(key.current);
    key.current.crash();
    expect(await key.get()).to.equal("new");
  });

  it("needs that owner again if the row takes a write during its repair, and is then corrupted", async () => {
    const key = await Key.start();
    await key.put("old");
    await key.cluster.settle();
    const { context } = await key.read();
    await key.corrupt(key.damaged);
    const delayed: Message[] = [];
    const stopDelaying = key.cluster.drop((message) => {
      const isDelayed = message.endpoint === "anti_entropy.records" && message.isResponse;
      if (isDelayed) delayed.push(message);
      return isDelayed;
    });
    await key.read();
    expect(await key.cluster.until(() => delayed.length >= 2, 30_000)).to.equal(true);
    key.cluster.drop((message) => message.to === key.outdated && message.endpoint.includes("replicate"));
    expect(await key.put("new", { context, options: { ...noOptions, pw: 2 } })).to.equal("written");
    await key.cluster.settle();
    key.current.crash();
    const { data } = key.damaged.disk;
    data.putRow({ ...data.rows.get(key.rowKey)!, record: encodeUtf8("junk") });
    stopDelaying();
    for (const message of delayed) message.deliver();
    await key.cluster.advance(1_000);
    expect(await key.get()).to.equal(REFUSED);
  });

  it("is not swept if the outdated copy has expired", async () => {
    const key = await Key.start();
    await key.put("old", { timeToLive: { ttlMs: 5_000 } });
    await key.loseWrite("new", { context: (await key.read()).context });
    await key.get();
    await key.cluster.run(key.damaged.store.sweep({ expiredBeforeMs: 2 ** 45, maxRows: 10 }));
    expect([key.isPartial, await key.get()]).to.deep.equal([true, REFUSED]);
  });

  it("stops waiting for that owner when it is being removed from the ring", async () => {
    const key = await startWithLostUpdate(4);
    await key.get();
    expect(key.isPartial).to.equal(true);
    const { ringChanges, ring } = key.damaged.core;
    const { epoch } = ring.current()!;
    await key.cluster.run(
      ringChanges.submit({ changeId: "c", type: "leave", epoch, leaving: [key.current.id], joining: [] }),
    );
    const hasLeft = (): boolean => ring.current()!.members.length === 3;
    expect([await key.cluster.until(hasLeft, 600_000), key.isPartial]).to.deep.equal([true, false]);
  });
});

describe("a key whose copies are all corrupt", () => {
  it("is reported as lost even if a put replaces it before the repair", async () => {
    const key = await Key.start();
    await key.put("old");
    await key.cluster.settle();
    for (const node of key.cluster.nodes) await key.corrupt(node);
    await key.put("new");
    await key.cluster.advance(10_000);
    expect(key.cluster.nodes.flatMap((node) => node.eventsOf("corrupt_row_lost"))).to.not.deep.equal([]);
    expect(await key.get()).to.equal("new");
  });
});
