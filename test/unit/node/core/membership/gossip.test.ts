import { expect } from "chai";
import { GOSSIP_DIGEST, GOSSIP_PUSH } from "../../../../../node/core/membership/gossip.ts";
import { MAX_DOWN } from "../../../../../node/core/membership/member-table.ts";
import type { NodeId } from "../../../../../node/core/node-id.ts";
import { ClusterHarness, type ClusterOptions, type TestNode } from "../cluster-harness.ts";
import { membersOf, nodeId, ringOf } from "../reconfig/made-ring.ts";
import { entryOf } from "./member-entries.ts";

const ring = ringOf({ members: membersOf(5), partitions: 8 });
const ringSummary = { clusterId: "test", generation: 0, epoch: 1, digest: "aa" };

const MAX_ROUND_MS = 1_200;

function expectCurrentEntry(observer: TestNode, { id, core }: TestNode): void {
  expect(observer.core.membership.entry(id)).to.deep.equal(JSON.parse(JSON.stringify(core.membership.own())));
}

describe("gossip", () => {
  let cluster: ClusterHarness;

  /** Creates the nodes without starting them. */
  function create(options: ClusterOptions): [TestNode, TestNode, TestNode] {
    cluster = new ClusterHarness({ tasks: ["membership"], ...options });
    return [...cluster.nodes] as [TestNode, TestNode, TestNode];
  }

  /** Records the addresses that gossip passes to the node's dialer. */
  function addressesLearnedBy(node: TestNode): [NodeId, string][] {
    const learned: [NodeId, string][] = [];
    node.beforeStart = () => (node.ports.directory.learn = (id, address) => void learned.push([id, address]));
    return learned;
  }

  function gossipMessageSizes(): number[] {
    const sizes: number[] = [];
    cluster.observe(({ endpoint, bytes }) => {
      if (endpoint === "gossip.digest" || endpoint === "gossip.push") sizes.push(bytes.length);
    });
    return sizes;
  }

  it("lets two meet that only ever knew a third, which is gone by then", async () => {
    const [a, seed, b] = create({ nodes: 3 });
    const learned = addressesLearnedBy(b);
    await cluster.start([a, seed]);
    const { address } = a.ports.about;
    a.crash();
    await cluster.start([b]);
    seed.crash();
    expect(learned).to.deep.include([a.id, address]);
    expect(b.core.membership.entry(a.id)).to.include({ address });
  });

  it("tells a peer's new address to whoever dials", async () => {
    const [a, b] = create({ nodes: 2, ring });
    const learned = addressesLearnedBy(b);
    await cluster.start();
    const { about } = a.ports;
    a.overrides = { about: { ...about, address: "10.9.9.9:7080" } };
    await a.restart();
    expect([...new Set(learned.map(String))]).to.deep.equal([
      `${a.id},${about.address}`,
      `${a.id},10.9.9.9:7080`,
    ]);
  });

  it("begins with whoever connects, on one of the two sides only", async () => {
    const [a, b] = create({ nodes: 2, tasks: [] });
    const sizes = gossipMessageSizes();
    await cluster.start();
    expect(sizes).to.have.lengthOf(4);
    expectCurrentEntry(a, b);
    expectCurrentEntry(b, a);
  });

  it("has the ring keeper compare rings where the peer's is another one, and only there", async () => {
    const [a, b] = create({ nodes: 2, ring, tasks: [] });
    await cluster.start();
    let comparisons = 0;
    cluster.observe(({ endpoint }) => void (endpoint === "ring.state" && comparisons++));
    a.enable("membership");
    await cluster.advance(2 * MAX_ROUND_MS);
    expect(comparisons).to.equal(0);
    // Only `a` initiates rounds, so first the responder and then the initiator is behind.
    for (const [epoch, ahead, behind] of [
      [2, a, b],
      [3, b, a],
    ] as const) {
      // The node that is behind must detect that by itself.
      const restore = cluster.drop(
        ({ endpoint, from, isResponse }) => endpoint === "ring.state" && from === ahead && !isResponse,
      );
      await cluster.install({ ...ring, epoch }, [ahead]);
      await cluster.advance(MAX_ROUND_MS + 100);
      expect(behind.core.ring.current()).to.include({ epoch });
      restore();
      await cluster.advance(2_100);
    }
  });

  it("refuses another cluster and other immutable parameters, reports it, and takes nothing over", async () => {
    const others = [
      { ...ring, clusterId: "other" },
      { ...ring, parameters: { ...ring.parameters, replicas: 5 } },
    ];
    for (const foreign of others) {
      const [a, b] = create({ nodes: 2 });
      a.writeRing(ring);
      b.writeRing(foreign);
      const learned = [a, b].map(addressesLearnedBy);
      await cluster.start();
      await cluster.advance(MAX_ROUND_MS);
      expect(learned).to.deep.equal([[], []]);
      for (const { core, events } of [a, b]) {
        expect(core.membership.known()).to.have.lengthOf(1);
        expect(events).to.deep.include({ kind: "gossip_finished", outcome: "refused" });
        const reasons = events.map((event) => (event.kind === "peer_message_rejected" ? event.reason : ""));
        expect(reasons.join("\n")).to.match(/^other (cluster|parameters)/m);
      }
    }
  });

  it("gossips with a node that is in no ring yet", async () => {
    const [a, b] = create({ nodes: 2 });
    await cluster.start();
    expect(a.core.membership.entry(b.id)).to.include({ condition: "no_ring" });
    const restore = cluster.drop(({ endpoint }) => endpoint === "ring.state");
    await cluster.install(ring, [a]);
    await cluster.advance(7_000);
    expectCurrentEntry(b, a);
    restore();
    await cluster.advance(4_000);
    expect(b.core.ring.current(), "it is a member of that ring").to.deep.equal(ring);
  });

  it("refuses malformed messages one by one, and reports them", async () => {
    const [node, peer] = create({ nodes: 2, ring });
    await cluster.start();
    const broken = [
      [GOSSIP_DIGEST, {}],
      [GOSSIP_DIGEST, { stamps: [["x", 1, 1]] }],
      [GOSSIP_DIGEST, { stamps: [], ring: { clusterId: 7 } }],
      [GOSSIP_DIGEST, { stamps: [], ring: { ...ringSummary, parameters: { hash: { toString: 1 } } } }],
      [GOSSIP_PUSH, { entries: [{ ...entryOf(3), version: "1" }] }],
      [GOSSIP_PUSH, { entries: [{ ...entryOf(3), name: "two words" }] }],
      [GOSSIP_PUSH, { entries: new Array(2_000).fill(entryOf(3)) }],
    ] as const;
    for (const [endpoint, message] of broken) {
      const { status } = await peer.call(node, endpoint as typeof GOSSIP_PUSH, message as never);
      expect(status, JSON.stringify(message).slice(0, 80)).to.equal("invalid");
    }
    expect(node.eventsOf("peer_message_rejected")).to.have.lengthOf(broken.length);
    expect(node.core.membership.known()).to.have.members([node.id, peer.id]);
  });

  it("goes to a peer that is believed down every tenth round, and else to the others", async () => {
    const [a, b, c] = create({ nodes: 3, tasks: [] });
    await cluster.start();
    const receivers: TestNode[] = [];
    cluster.observe(({ endpoint, from, to }) => {
      if (endpoint === "gossip.digest" && from === a) receivers.push(to);
    });
    cluster.drop(({ from, to }) => from === c || to === c);
    a.enable("membership");
    expect(await cluster.until(() => !a.core.membership.isHealthy(c.id), 5_000)).to.equal(true);
    await cluster.settle();
    receivers.length = 0;
    await cluster.until(() => receivers.length === 22, 30_000);
    expect([b, c].map((node) => receivers.filter((to) => to === node).length)).to.deep.equal([20, 2]);
  });

  it("keeps every message below 64 KiB for 200 nodes at their worst, and completes in a few rounds", async () => {
    const [full, empty, source] = create({ nodes: 3, ring: ringOf({ members: membersOf(200) }) });
    await cluster.start([full, source]);
    const down = Array.from({ length: MAX_DOWN }, (_, i) => nodeId(i));
    const hostName = `node-000.cluster-nodes.some-rather-long-namespace.svc.cluster.local`;
    const entries = Array.from({ length: 197 }, (_, i) =>
      entryOf(i + 3, {
        name: "n".repeat(64),
        address: `${hostName}:7080`,
        clientAddress: `${hostName}:8080`,
        incarnation: 1_700_000_000_000,
        version: 1_000_000,
        down,
      }),
    );
    for (const entry of entries) await source.call(full, GOSSIP_PUSH, { entries: [entry] });
    source.crash();
    const sizes = gossipMessageSizes();
    await cluster.start([empty]);
    await cluster.advance(10_000);
    expect(empty.core.membership.known()).to.have.lengthOf(200);
    expect(Math.max(...sizes)).to.be.below(64 * 1024);
    sizes.length = 0;
    await cluster.advance(MAX_ROUND_MS);
    expect(Math.max(...sizes), "a digest of 200").to.be.below(16 * 1024);
    expect(Math.min(...sizes), "nothing to tell").to.be.below(512);
  });
});
