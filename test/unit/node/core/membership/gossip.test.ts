import { expect } from "chai";
import { GOSSIP_DIGEST, GOSSIP_PUSH } from "../../../../../node/core/membership/gossip.ts";
import { MAX_DOWN } from "../../../../../node/core/membership/member-table.ts";
import type { NodeId } from "../../../../../node/core/node-id.ts";
import {
  ClusterHarness,
  type ClusterOptions,
  type TestNode,
} from "../../../../support/virtual/cluster-harness.ts";
import { makeMembers, nodeId, makeRing } from "../../../../support/virtual/ring-fixtures.ts";
import { makeEntry } from "./member-entries.ts";

const ring = makeRing({ members: makeMembers(5), partitions: 8 });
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
    node.beforeStart = () =>
      (node.ports.directory.addAddress = (id, address) => void learned.push([id, address]));
    return learned;
  }

  function gossipMessageSizes(): number[] {
    const sizes: number[] = [];
    cluster.observe(({ endpoint, bytes }) => {
      if (endpoint === "gossip.digest" || endpoint === "gossip.push") sizes.push(bytes.length);
    });
    return sizes;
  }

  it("introduces two nodes to each other through a seed that then goes down", async () => {
    const [a, seed, b] = create({ nodes: 3 });
    const learned = addressesLearnedBy(b);
    await cluster.start([a, seed]);
    const { address } = a.ports.description;
    a.crash();
    await cluster.start([b]);
    seed.crash();
    expect(learned).to.deep.include([a.id, address]);
    expect(b.core.membership.entry(a.id)).to.include({ address });
  });

  it("passes a peer's new address to the dialer", async () => {
    const [a, b] = create({ nodes: 2, ring });
    const learned = addressesLearnedBy(b);
    await cluster.start();
    const { description: about } = a.ports;
    a.overrides = { description: { ...about, address: "10.9.9.9:7080" } };
    await a.restart();
    expect([...new Set(learned.map(String))]).to.deep.equal([
      `${a.id},${about.address}`,
      `${a.id},10.9.9.9:7080`,
    ]);
  });

  it("gossips when a peer connects, initiated by only one side", async () => {
    const [a, b] = create({ nodes: 2, tasks: [] });
    const sizes = gossipMessageSizes();
    await cluster.start();
    expect(sizes).to.have.lengthOf(4);
    expectCurrentEntry(a, b);
    expectCurrentEntry(b, a);
  });

  it("triggers a ring sync only if the peer has a different ring", async () => {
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

  it("rejects and reports a peer with a different cluster ID or immutable parameters, and merges nothing", async () => {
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
        expect(events).to.deep.include({ kind: "gossip_finished", result: "rejected" });
        const reasons = events.map((event) => (event.kind === "peer_message_rejected" ? event.reason : ""));
        expect(reasons.join("\n")).to.match(/^(cluster|ring parameter) mismatch/m);
      }
    }
  });

  it("gossips with a node that has no ring yet", async () => {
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

  it("rejects and reports each malformed message", async () => {
    const [node, peer] = create({ nodes: 2, ring });
    await cluster.start();
    const malformed = [
      [GOSSIP_DIGEST, {}],
      [GOSSIP_DIGEST, { versions: [["x", 1, 1]] }],
      [GOSSIP_DIGEST, { versions: [], ring: { clusterId: 7 } }],
      [GOSSIP_DIGEST, { versions: [], ring: { ...ringSummary, parameters: { hash: { toString: 1 } } } }],
      [GOSSIP_PUSH, { entries: [{ ...makeEntry(3), version: "1" }] }],
      [GOSSIP_PUSH, { entries: [{ ...makeEntry(3), name: "two words" }] }],
      [GOSSIP_PUSH, { entries: new Array(2_000).fill(makeEntry(3)) }],
    ] as const;
    for (const [endpoint, message] of malformed) {
      const { status } = await peer.call(node, endpoint as typeof GOSSIP_PUSH, message as never);
      expect(status, JSON.stringify(message).slice(0, 80)).to.equal("invalid");
    }
    expect(node.eventsOf("peer_message_rejected")).to.have.lengthOf(malformed.length);
    expect(node.core.membership.known()).to.have.members([node.id, peer.id]);
  });

  it("picks a peer that is marked down every tenth round, and a healthy one otherwise", async () => {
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

  it("keeps every message below 64 KiB with 200 worst-case entries, and converges in a few rounds", async () => {
    const [full, empty, source] = create({ nodes: 3, ring: makeRing({ members: makeMembers(200) }) });
    await cluster.start([full, source]);
    const down = Array.from({ length: MAX_DOWN }, (_, i) => nodeId(i));
    const hostName = `node-000.cluster-nodes.some-rather-long-namespace.svc.cluster.local`;
    const entries = Array.from({ length: 197 }, (_, i) =>
      makeEntry(i + 3, {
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
    expect(Math.min(...sizes), "nothing to exchange").to.be.below(512);
  });
});
