import { expect } from "chai";
import type { ClusterHarness, TestNode } from "../../../../../support/virtual/cluster-harness.ts";
import { KeyClient, startNodes } from "../../../../../support/virtual/key-client.ts";

const KEYS = Array.from({ length: 10 }, (_, i) => `k${i}`);

describe("gets that arrive together", () => {
  let cluster: ClusterHarness;
  let clients: KeyClient[];
  /** The node that gets the requests, the peer that it asks first, and the third owner. */
  let [via, asked, other] = [] as unknown as [TestNode, TestNode, TestNode];

  beforeEach(async () => {
    cluster = await startNodes(3);
    [via, asked, other] = cluster.nodes as [TestNode, TestNode, TestNode];
    clients = KEYS.map((key) => new KeyClient(cluster, "carts", key));
    for (const [i, client] of clients.entries()) expect(await client.write({ text: KEYS[i] })).to.equal("ok");
  });

  const getAll = () => clients.map(async (client) => (await client.read({}, via)).values.join());

  it("share one message to a peer, and one response", async () => {
    const receivers: TestNode[] = [];
    cluster.observe(({ endpoint, to }) => endpoint.startsWith("read") && receivers.push(to));
    expect(await cluster.run(Promise.all(getAll()))).to.deep.equal(KEYS);
    expect(receivers.map(({ id }) => id)).to.deep.equal([asked.id, via.id]);
  });

  it("all succeed while that peer is frozen", async () => {
    asked.pause(60_000);
    expect(await cluster.run(Promise.all(getAll()))).to.deep.equal(KEYS);
  });

  it("do not wait for the one key that the peer must read from its disk", async () => {
    await asked.restart();
    await cluster.advance(2_000);
    await cluster.partition(other);
    for (const client of clients.slice(1)) await client.get({}, via);
    const release = asked.holdReads();
    const finished: string[] = [];
    for (const get of getAll()) void get.then((value) => finished.push(value));
    await cluster.advance(100);
    expect(finished).to.have.members(KEYS.slice(1));
    release();
    await cluster.advance(100);
    expect(finished).to.have.members(KEYS);
  });
});
