import { connect, createServer, type Socket } from "node:net";
import { expect } from "chai";
import type { NodeId } from "../../../../../node/core/node-id.ts";
import { until } from "../../../../support/until.ts";
import {
  newNodeId,
  openSocket,
  startNode,
  startPair,
  stopAll,
  twoNodeIds,
} from "../../../../support/real/peer-fixture.ts";

describe("peer transport", () => {
  afterEach(stopAll);

  it("delivers messages in both directions at every priority, in order within a priority", async () => {
    const [a, b] = await startPair();
    for (let i = 0; i < 1_000; i++)
      expect(a.transport.send(b.id, Uint8Array.of(i >> 8, i), "foreground")).to.equal(true);
    expect(a.transport.send(b.id, Uint8Array.of(9), "control")).to.equal(true);
    expect(b.transport.send(a.id, Uint8Array.of(8), "bulk")).to.equal(true);
    await until(
      "all arrived",
      () => b.messages.length >= 1_001 && a.messages.some((each) => each.bytes[0] === 8),
    );
    const requests = b.messages.filter((each) => each.priority === "foreground");
    expect(requests.map(({ bytes }) => bytes[0]! * 256 + bytes[1]!)).to.deep.equal([...Array(1_000).keys()]);
    expect(b.messages[0]).to.deep.equal({ from: a.id, bytes: Uint8Array.of(9), priority: "control" });
  });

  it("reports the connection once on each side and describes the peer", async () => {
    const [a, b] = await startPair({
      name: "demo-1",
      zone: "zone-b",
      version: "1.2.3",
      clientAddress: "10.0.0.1:8081",
    });
    expect(a.events).to.deep.equal([{ kind: "connected", peer: b.id }]);
    expect(b.events).to.deep.equal([{ kind: "connected", peer: a.id }]);
    expect(a.transport.peers()).to.deep.equal([
      {
        id: b.id,
        name: "demo-1",
        address: b.address,
        clientAddress: "10.0.0.1:8081",
        zone: "zone-b",
        version: "1.2.3",
        connected: true,
      },
    ]);
  });

  it("lets small and control messages overtake a 20 MiB message", async () => {
    const [a, b] = await startPair();
    const large = new Uint8Array(20 * 1024 * 1024);
    for (let i = 0; i < large.length; i += 4_096) large[i] = i / 4_096;
    expect(a.transport.send(b.id, large, "foreground")).to.equal(true);
    expect(a.transport.send(b.id, Uint8Array.of(1), "foreground")).to.equal(true);
    await until("the small message", () => b.messages.length > 0);
    expect(a.transport.send(b.id, Uint8Array.of(2), "control")).to.equal(true);
    await until("all three", () => b.messages.length === 3);
    expect(b.messages.map((each) => each.bytes.length)).to.deep.equal([1, 1, large.length]);
    expect(Buffer.compare(b.messages[2]!.bytes, large)).to.equal(0);
  });

  it("keeps one connection per channel when both nodes dial simultaneously", async () => {
    for (let round = 0; round < 10; round++) {
      const [low, high] = twoNodeIds();
      const [portA, portB] = await freePorts();
      const a = startNode({
        self: low,
        listen: { host: "127.0.0.1", port: portA! },
        seeds: [`127.0.0.1:${portB}`],
      });
      const b = startNode({
        self: high,
        listen: { host: "127.0.0.1", port: portB! },
        seeds: [`127.0.0.1:${portA}`],
      });
      const nodes = await Promise.all([a, b]);
      const [first, second] = nodes;
      await until(
        "both are connected",
        () => first.transport.isConnected(high) && second.transport.isConnected(low),
      );
      await until("bulk is open", () => first.transport.send(high, Uint8Array.of(1), "bulk"));
      for (const node of nodes) expect(node.events.map((event) => event.kind)).to.deep.equal(["connected"]);
      await stopAll();
    }
  });

  it("ignores a seed that points to itself without logging a warning", async () => {
    const [port] = await freePorts();
    const node = await startNode({
      listen: { host: "127.0.0.1", port: port! },
      seeds: [`127.0.0.1:${port}`],
    });
    await until(
      "it has dialed itself",
      () => (node.transport.counters().handshakesFailed.get("self") ?? 0) >= 2,
    );
    expect(node.transport.peers()).to.deep.equal([]);
    expect(node.lines.filter((line) => line.level === "warn" || line.level === "error")).to.deep.equal([]);
  });

  it("reconnects to a peer that restarted on another port", async () => {
    const [a, b] = await startPair();
    await b.transport.close();
    await until("the disconnect is detected", () => !a.transport.isConnected(b.id));
    expect(a.transport.send(b.id, Uint8Array.of(1), "foreground")).to.equal(false);
    const restarted = await startNode({ self: b.id, seeds: [a.address] });
    await until("it has reconnected", () => a.transport.isConnected(b.id));
    expect(restarted.address).not.to.equal(b.address);
    expect(a.transport.peers()).to.have.length(1);
    expect(a.transport.peers()[0]!.address).to.equal(restarted.address);
    expect(a.events.map((event) => event.kind)).to.deep.equal(["connected", "disconnected", "connected"]);
  });

  it("dials a peer at the address from its inbound hello", async () => {
    const [a, b] = await startPair();
    const port = Number(b.address.split(":")[1]);
    await b.transport.close();
    await until("b is disconnected", () => !a.transport.isConnected(b.id));
    // Now neither node has the other as a seed.
    await startNode({ self: b.id, listen: { host: "127.0.0.1", port } });
    await until("a has dialed b", () => a.transport.isConnected(b.id));
  });

  it("dials a learned address and rejects invalid ones", async () => {
    const [a, b] = [await startNode(), await startNode()];
    expect(a.transport.learnAddress(b.id, "0.0.0.0:7081")).to.equal(false);
    expect(a.transport.learnAddress(b.id, "nowhere")).to.equal(false);
    expect(a.transport.learnAddress(b.id, b.address)).to.equal(true);
    await until("they are connected", () => a.transport.isConnected(b.id) && b.transport.isConnected(a.id));
  });

  it("stops dialing a peer's old address once gossip reports a new one", async () => {
    const dialedAddresses = new Set<string>();
    const server = createServer((socket) => {
      dialedAddresses.add("former address");
      socket.destroy();
    });
    await new Promise<void>((resolve) => server.listen(0, "127.0.0.1", resolve));
    const { port } = server.address() as { port: number };
    const [a, b] = [await startNode(), await startNode()];
    a.transport.addAddress(b.id, `127.0.0.1:${port}`);
    await until("it has dialed", () => dialedAddresses.size === 1);
    a.transport.addAddress(b.id, "nowhere");
    a.transport.addAddress(b.id, b.address);
    await until("they are connected", () => a.transport.isConnected(b.id));
    await b.transport.close();
    await until("b is disconnected", () => !a.transport.isConnected(b.id));
    dialedAddresses.clear();
    // Longer than the maximum backoff.
    await new Promise((resolve) => setTimeout(resolve, 500));
    server.close();
    expect([...dialedAddresses]).to.deep.equal([]);
  });

  it("opens both connections to an address that it is given, although the peer advertises a stale one", async () => {
    const stale = { advertise: "127.0.0.1:1" };
    const [a, b] = [await startNode(stale), await startNode(stale)];
    a.transport.dialOnce(b.address);
    await until("bulk is open", () => b.transport.send(a.id, Uint8Array.of(0), "bulk"));
  });

  it("resolves a seed host name", async () => {
    const a = await startNode();
    const b = await startNode({ seeds: [a.address.replace("127.0.0.1", "localhost")] });
    await until("b is connected to a", () => b.transport.isConnected(a.id));
  });

  it("reports all invalid seeds in one error", async () => {
    const failure = await startNode({ seeds: ["a", "127.0.0.1:1", "b:70000"] }).catch(
      (error: unknown) => error,
    );
    expect(String(failure)).to.contain('"a", "b:70000"');
  });

  it("returns false from send when the window is full, keeping memory bounded", async () => {
    const [a, b, link] = await startBehindProxy();
    link.pause();
    const message = new Uint8Array(1_024);
    let accepted = 0;
    for (let i = 0; i < 100; i++) {
      for (let j = 0; j < 1_000; j++) if (a.transport.send(b.id, message.slice(), "foreground")) accepted++;
      await new Promise((resolve) => setImmediate(resolve));
    }
    const counters = a.transport.counters().peers[0]!;
    expect(accepted).to.be.lessThan(60_000);
    expect(counters.rejectedWindowFull).to.equal(100_000 - accepted);
    expect(counters.queuedBytes).to.be.lessThan(17 * 1024 * 1024);
    link.resume();
    await until("all accepted messages arrived", () => b.messages.length >= accepted);
    expect(a.transport.send(b.id, message, "foreground")).to.equal(true);
    expect(a.transport.counters().peers[0]!.queuedBytes).to.be.lessThan(2_048);
  });

  it("rejects a send if the peer is not connected or the message exceeds its limit", async () => {
    const a = await startNode();
    expect(a.transport.send(newNodeId(), Uint8Array.of(1), "foreground")).to.equal(false);
    const b = await startNode({ seeds: [a.address], limits: { maxMessageBytes: 100_000 } });
    await until("they are connected", () => a.transport.isConnected(b.id));
    expect(a.transport.send(b.id, new Uint8Array(100_001), "foreground")).to.equal(false);
    expect(a.transport.send(b.id, new Uint8Array(100_000), "foreground")).to.equal(true);
    await until("the largest message arrived", () =>
      b.messages.some((each) => each.bytes.length === 100_000),
    );
  });

  it("measures the round-trip time of pings", async () => {
    const [a] = await startPair();
    await until("a pong arrived", () => a.transport.counters().peers[0]!.pingMs !== undefined);
    expect(a.transport.counters().peers[0]!.pingMs).to.be.above(0);
  });

  it("releases its port on close, even with unauthenticated connections open", async () => {
    const node = await startNode();
    await openSocket(node.transport.listening);
    await node.transport.close();
    const restarted = await startNode({ listen: node.transport.listening });
    expect(restarted.address).to.equal(node.address);
  });

  it("evicts a disconnected non-member to make room for another peer", async () => {
    const members = new Set<NodeId>();
    const limits = { maxPeers: 2, evictAfterMs: 200 };
    const node = await startNode({ limits, isMember: (id) => members.has(id) });
    const [member, nonMember] = [
      await startNode({ seeds: [node.address] }),
      await startNode({ seeds: [node.address] }),
    ];
    await until(
      "both are connected",
      () => node.transport.peers().filter((peer) => peer.connected).length === 2,
    );
    members.add(member.id);
    await Promise.all([member.transport.close(), nonMember.transport.close()]);
    await until("one is evicted", () => node.transport.peers().length === 1);
    expect(node.transport.peers()[0]?.id).to.equal(member.id);
    const next = await startNode({ seeds: [node.address] });
    await until("another peer is connected", () => node.transport.isConnected(next.id));
  });
});

/** Ports that were free a moment ago. */
async function freePorts(): Promise<number[]> {
  const servers = await Promise.all(
    [0, 1].map(async () => {
      const server = createServer();
      await new Promise<void>((resolve) => server.listen(0, "127.0.0.1", resolve));
      return server;
    }),
  );
  const ports = servers.map((server) => (server.address() as { port: number }).port);
  await Promise.all(servers.map((server) => new Promise((resolve) => server.close(resolve))));
  return ports;
}

/** Starts two nodes, with a dialing b through a proxy that can pause the traffic from a to b. */
async function startBehindProxy() {
  const limits = { idleTimeoutMs: 60_000 };
  const b = await startNode({ limits });
  const upstream: Socket[] = [];
  const relay = createServer((inner) => {
    const outer = connect(b.transport.listening);
    upstream.push(inner);
    inner.pipe(outer).pipe(inner);
    for (const socket of [inner, outer]) socket.on("error", () => socket.destroy());
    inner.on("close", () => outer.destroy());
    outer.on("close", () => inner.destroy());
  });
  await new Promise<void>((resolve) => relay.listen(0, "127.0.0.1", resolve));
  const { port } = relay.address() as { port: number };
  const a = await startNode({ seeds: [`127.0.0.1:${port}`], limits });
  await until("they are connected", () => a.transport.isConnected(b.id));
  relay.close();
  const control = {
    pause: () => upstream.forEach((socket) => socket.pause()),
    resume: () => upstream.forEach((socket) => socket.resume()),
  };
  return [a, b, control] as const;
}
