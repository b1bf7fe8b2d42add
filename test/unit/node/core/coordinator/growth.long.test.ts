import { expect } from "chai";
import { recordLimits } from "../../../../../node/core/version/limits.ts";
import { execute } from "../../../../support/virtual/world/execute.ts";
import { increment, set } from "../version/document-writes.ts";
import { connect } from "../../../../support/virtual/key-client.ts";

const RESTARTS = 1_000;

describe("a key that is never idle", () => {
  it("gains one vector entry for each restart, and then still accepts a fresh context and stops growing", async () => {
    const client = await connect("values", 5, ["tombstoneGc"]);
    const { nodes } = client.cluster;
    const overwrite = async (i: number): Promise<void> => {
      const via = nodes[i % nodes.length]!;
      const { context } = await client.get({}, via);
      expect(await client.write({ text: `${i}`, context }, via)).to.equal("ok");
      expect(await client.values()).to.deep.equal([`${i}`]);
    };
    for (let i = 0; i < RESTARTS; i++) {
      await nodes[i % nodes.length]!.restart();
      await client.cluster.advance(2_000);
      await overwrite(i);
    }
    for (let i = 0; i < 200; i++) await overwrite(i);
    expect(client.clockEntries()).to.equal(RESTARTS);

    // The context of a read is shortened now. That of a retry must still cover the context that it was sent with.
    const { context } = await client.get();
    const put = { ...client.request(), text: "last", context };
    const [first, retry] = [
      await client.cluster.run(client.send(put)),
      await client.cluster.run(client.send({ ...put, attempt: 2 })),
    ];
    expect(retry).to.deep.equal(first);
  });
});

describe("a busy document", () => {
  it("can be put after more retried puts than a context has dots", async () => {
    const client = await connect("carts.doc", 5);
    for (let i = 0; i < recordLimits.readDots + 8; i++) {
      const firstSentMs = client.owners[0].core.clusterClock.nowMs();
      const put = { text: `{"n":${i}}`, attempt: 2, firstSentMs };
      expect(await client.write(put, client.fallbacks[i % 2])).to.equal("ok");
    }
    await client.update(set(["n"], "updated"));
    expect(await client.write({ text: '{"n":"put"}' })).to.equal("ok");
    expect(await client.values()).to.deep.equal(['{"n":"put"}']);
    expect(client.clockEntries()).to.be.at.most(3);
  });

  it("forgets the increments that ran twice after a day, although its counter is never idle", async () => {
    const client = await connect("counters.doc", 3, ["membership"], { documentIdleMs: 60_000 });
    const { cluster, owners } = client;
    const [total, operations] = [3 * recordLimits.canceled, [increment(["n"])]];
    for (let i = 0; i < total; i++) {
      const request = { ...client.request(), operations };
      await cluster.run(
        Promise.all(owners.slice(1).map(({ core }) => execute(core, { op: "update", ...request }))),
      );
      await cluster.settle();
    }
    const countCanceled = (): number =>
      client
        .stored()[0]!
        .document!.cells.reduce((sum, cell) => sum + ("canceled" in cell ? cell.canceled.size : 0), 0);
    expect(countCanceled()).to.be.at.least(total - 1);
    for (let i = 0; i < 20; i++) {
      await cluster.advance(5_000);
      await client.update(operations[0]!, {}, owners[1 + (i % 2)]);
    }
    expect(await client.values()).to.deep.equal([`{"n":${total + 20}}`]);
    expect(countCanceled()).to.be.at.most(2 * recordLimits.canceled);
  });
});
