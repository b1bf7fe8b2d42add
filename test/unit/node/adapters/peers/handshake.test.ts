import { execFile } from "node:child_process";
import { createHmac } from "node:crypto";
import { once } from "node:events";
import { readFileSync } from "node:fs";
import { connect as connectTcp, createServer, type Socket } from "node:net";
import { setImmediate as turn } from "node:timers/promises";
import { connect as connectTls, createServer as createTlsServer } from "node:tls";
import { promisify } from "node:util";
import { expect } from "chai";
import { ClusterSecret } from "../../../../../node/adapters/secret.ts";
import type { NodeId } from "../../../../../node/core/node-id.ts";
import { FRAME, linkFrame } from "../../../../../node/core/rpc/frames.ts";
import {
  encodeHello,
  type Hello,
  OLDEST_PROTOCOL_VERSION,
  PROTOCOL_VERSION,
} from "../../../../../node/core/rpc/handshake.ts";
import { ENDPOINT_IDS } from "../../../../../node/core/rpc/endpoint.ts";
import * as exchange from "../../../../../node/core/rpc/handshake.ts";
import { certificate } from "../../../../support/certificates.ts";
import { DESCRIPTIONS, FORMATS } from "../../../../support/formats/fixture.ts";
import { FakeClock } from "../../../fake-clock.ts";
import { until } from "../../../../support/until.ts";
import {
  newNodeId,
  openSocket,
  openTls,
  makeSecret,
  startNode,
  startPair,
  stopAll,
  type TestNode,
} from "../../../../support/real/peer-fixture.ts";

const KEY = new Uint8Array(32).fill(7);

describe("peer handshake", () => {
  const clock = new FakeClock();
  afterEach(stopAll);

  it("rejects a peer with a different secret, and both sides log it", async () => {
    const audited: object[] = [];
    const a = await startNode({ audit: { authenticationFailed: (entry) => audited.push(entry) } });
    const b = await startNode({ secret: makeSecret(8), seeds: [a.address] });
    await until(
      "both sides report the mismatch",
      () => failureCount(a, "secret") > 0 && failureCount(b, "secret") > 0,
    );
    expect(audited[0]).to.deep.equal({ listener: "peer", remote: "127.0.0.1", credential: "cluster_secret" });
    for (const node of [a, b]) {
      const line = node.lines.find((each) => each["code"] === "secret");
      expect(line).to.include({ event: "peer_rejected", level: "warn" });
      expect(line?.["reason"]).to.match(/^cluster secret mismatch/);
      expect(node.events).to.deep.equal([]);
    }
  });

  it("accepts a peer that signs with any key that this node knows", async () => {
    const key = (id: number, retiredMs?: number) => ({ id, bytes: new Uint8Array(16).fill(id), retiredMs });
    const old = new ClusterSecret([key(1)], () => Date.now());
    const rotated = new ClusterSecret([key(2), key(1, Date.now())], () => Date.now());
    const a = await startNode({ secret: new ClusterSecret([key(1), key(2)], () => Date.now()) });
    const b = await startNode({ secret: rotated, seeds: [a.address] });
    await until("they are connected", () => a.transport.isConnected(b.id));
    const c = await startNode({ secret: old, seeds: [b.address] });
    await until("c reports that b uses an unknown key", () => failureCount(c, "secret") > 0);
  });

  it("rejects a peer of another cluster with the reason, but accepts one without a cluster", async () => {
    const a = await startNode({ clusterId: () => "cluster-one" });
    const b = await startNode({ clusterId: () => "cluster-two", seeds: [a.address] });
    await until("b is rejected", () => failureCount(b, "cluster") > 0);
    expect(b.lines[0]?.message).to.equal(
      `${a.address} rejected a connection with this node: cluster mismatch: this node belongs to ` +
        "cluster-one, you belong to cluster-two",
    );
    const c = await startNode({ seeds: [a.address] });
    await until("c is connected to a", () => c.transport.isConnected(a.id));
  });

  it("disconnects from a peer that joins another cluster", async () => {
    let cluster = "";
    const a = await startNode({ clusterId: () => "cluster-one" });
    const b = await startNode({ clusterId: () => cluster, seeds: [a.address] });
    await until("they are connected", () => a.transport.isConnected(b.id));
    cluster = "cluster-two";
    await until(
      "they are disconnected",
      () => !a.transport.isConnected(b.id) && !b.transport.isConnected(a.id),
    );
    expect([...a.lines, ...b.lines].map((line) => line.event)).to.include("peer_cluster_mismatch");
  });

  it("rejects an unsupported protocol version and lists the supported ones", async () => {
    const node = await startNode();
    const { socket, received } = await openTls(node.transport.listening);
    socket.write(exchange.helloMessage(encodeHello({ ...hello(), minProtocol: 70, maxProtocol: 90 })));
    await once(socket, "close");
    const [message] = parse(received());
    expect(message).to.have.nested.property("rejection.code", "protocol");
    expect(message)
      .to.have.nested.property("rejection.reason")
      .that.matches(
        new RegExp(
          `this node supports (${OLDEST_PROTOCOL_VERSION}–)?${PROTOCOL_VERSION}, you support 70–90; this node must be upgraded$`,
        ),
      );
  });

  describe("with a peer whose protocol is too old", () => {
    const id = newNodeId();
    async function refuse(node: TestNode): Promise<void> {
      const { socket } = await openTls(node.transport.listening);
      socket.write(exchange.helloMessage(encodeHello({ ...hello(id), minProtocol: 3, maxProtocol: 4 })));
      await once(socket, "close");
    }

    it("logs what to do, and lists the peer as incompatible until it returns upgraded", async () => {
      const node = await startNode();
      await refuse(node);
      const line = node.lines.find(({ event }) => event === "peer_rejected");
      expect(line).to.include({ code: "protocol", peer: "by-hand" });
      expect(line?.["action"]).to.include("stop all nodes of the older version");
      expect(node.events).to.deep.equal([]);
      expect(node.transport.peers()).to.containSubset([{ id, connected: false, isIncompatible: true }]);
      await handshakeManually(node, id, "upgraded");
      expect(node.transport.peers())
        .to.have.length(1)
        .and.containSubset([{ id, connected: true }]);
    });

    it("stops listing it once it no longer dials", async () => {
      const node = await startNode({ limits: { maxBackoffMs: 50 } });
      await refuse(node);
      await until("it is forgotten", () => node.transport.peers().length === 0);
    });
  });

  for (let protocol = OLDEST_PROTOCOL_VERSION; protocol <= PROTOCOL_VERSION; protocol++)
    it(`sends a peer of protocol ${protocol} exactly the requests that its fixture has`, async () => {
      const [node, id] = [await startNode(), newNodeId()];
      const fixture = readFileSync(`${FORMATS}/protocol-${protocol}/${DESCRIPTIONS}`, "utf8");
      await handshakeManually(node, id, "first", protocol);
      const kinds = Object.values(ENDPOINT_IDS);
      expect(
        kinds.filter((kind) => node.transport.send(id, Uint8Array.of(kind), "foreground")),
      ).to.deep.equal(kinds.filter((kind) => fixture.includes(`"endpoint ${kind}:`)));
    });

  it("rejects a second live process with the same identity and logs an error", async () => {
    const [a, b] = await startPair();
    const duplicate = await startNode({ self: b.id, seeds: [a.address] });
    await until("the duplicate is logged", () =>
      a.lines.some((line) => line.event === "peer_duplicate_identity"),
    );
    await until("the duplicate is rejected", () => failureCount(duplicate, "duplicate_identity") > 0);
    expect(a.lines.find((line) => line.event === "peer_duplicate_identity")?.level).to.equal("error");
    expect(duplicate.lines.find((line) => line["code"] === "duplicate_identity")?.level).to.equal("error");
    expect(duplicate.events).to.deep.equal([]);
    expect(a.transport.send(b.id, Uint8Array.of(5), "foreground")).to.equal(true);
    await until("the original still receives messages", () => b.messages.length > 0);
  });

  it("lets a restarted process replace one that died silently, without reporting a duplicate", async () => {
    const a = await startNode({ limits: { idleTimeoutMs: 60_000 } });
    const id = newNodeId();
    const { rawSocket } = await handshakeManually(a, id, "before");
    await until("the first incarnation is connected", () => a.transport.isConnected(id));
    rawSocket.pause();
    const b = await startNode({ self: id, seeds: [a.address] });
    await until("the second incarnation is connected", () => b.transport.isConnected(a.id));
    expect(a.lines.map((line) => line.event)).not.to.include("peer_duplicate_identity");
  });

  it("closes the connection without a response if the first byte is not TLS", async () => {
    const node = await startNode();
    for (const garbage of ["GET / HTTP/1.1\r\n\r\n", "\xdb\x4bVH", "\0"]) {
      const { socket, received } = await openSocket(node.transport.listening);
      socket.write(Buffer.from(garbage, "latin1"));
      await once(socket, "close");
      expect(received()).to.have.length(0);
    }
    expect(failureCount(node, "garbage")).to.equal(3);
  });

  it("rejects a malformed hello with the reason", async () => {
    const node = await startNode();
    const { socket, received } = await openTls(node.transport.listening);
    socket.write(exchange.helloMessage(encodeHello({ ...hello(), nonce: new Uint8Array(8) })));
    await once(socket, "close");
    expect(parse(received())).to.deep.equal([
      { kind: "rejection", rejection: { code: "malformed", reason: "invalid nonce length: 8 bytes" } },
    ]);
  });

  it("closes a connection that sends its hello too slowly", async () => {
    clock.freeze();
    const node = await startNode({ limits: { handshakeMs: 200 } });
    const { socket } = await openTls(node.transport.listening);
    // One byte every 20 ms: progress must not extend the timeout.
    for (const byte of exchange.helloMessage(encodeHello(hello())).subarray(0, 10)) {
      expect(failureCount(node, "timeout")).to.equal(0);
      socket.write(Uint8Array.of(byte));
      await clock.advance(20);
    }
    await until("it is closed", () => socket.closed);
    expect(failureCount(node, "timeout")).to.equal(1);
  });

  it("closes a connection whose first message is too large for a peer", async () => {
    const node = await startNode({ limits: { handshakeMs: 60_000 } });
    const { socket } = await openSocket(node.transport.listening);
    // Records of 16 KiB that form the start of a 128 KiB TLS ClientHello.
    const record = Buffer.concat([Buffer.from("1603014000", "hex"), Buffer.alloc(0x4000)]);
    record.set([1, 2, 0, 0], 5);
    socket.write(record);
    socket.write(record);
    await once(socket, "close");
    expect(failureCount(node, "busy")).to.equal(1);
  });

  it("closes a connection that sends nothing, but not one whose first byte arrived during a stall", async () => {
    const node = await startNode({ limits: { firstByteMs: 50, handshakeMs: 60_000 } });
    const idle = await openSocket(node.transport.listening);
    await once(idle.socket, "close");
    expect(failureCount(node, "timeout")).to.equal(1);
    const { socket } = await openSocket(node.transport.listening);
    // No timer can run between accepting the connection and the write.
    while (node.transport.counters().unauthenticated === 0 && !socket.closed) await turn();
    socket.write(Uint8Array.of(0x16));
    // The first byte is still in the kernel when the timeout expires.
    const busyUntil = performance.now() + 100;
    while (performance.now() < busyUntil);
    await new Promise((resolve) => setTimeout(resolve, 50));
    expect(socket.closed).to.equal(false);
    expect(failureCount(node, "timeout")).to.equal(1);
  });

  it("admits a peer while the limit on unauthenticated connections is reached", async () => {
    const node = await startNode({
      limits: { maxUnauthenticated: 3, firstByteMs: 60_000, handshakeMs: 60_000 },
    });
    const active = await openTls(node.transport.listening);
    active.socket.write(exchange.helloMessage(encodeHello(hello())));
    await until("the node responds", () => parse(active.received()).length === 2);
    const idle = await openSocket(node.transport.listening);
    for (let i = 0; i < 2; i++) await openSocket(node.transport.listening);
    await once(idle.socket, "close");
    expect(active.socket.closed, "a connection that has sent data is evicted last").to.equal(false);
    const peer = await startNode({ seeds: [node.address] });
    await until("a peer still connects", () => peer.transport.isConnected(node.id));
    expect(failureCount(node, "busy")).to.be.at.least(2);
  });

  it("counts rejected connections that stay open as unauthenticated", async () => {
    const node = await startNode({ limits: { maxUnauthenticated: 2 } });
    const malformed = exchange.helloMessage(encodeHello({ ...hello(), nonce: new Uint8Array(8) }));
    for (let i = 0; i < 6; i++) {
      const { socket } = await openTls(node.transport.listening);
      socket.pause();
      socket.write(malformed);
      await until("it is rejected", () => failureCount(node, "malformed") === i + 1);
      expect(node.transport.counters().unauthenticated).to.be.at.most(2);
    }
  });

  it("rejects a proof replayed from another connection", async () => {
    const node = await startNode();
    const { proof } = await handshakeManually(node, newNodeId(), "first");
    const { socket, received } = await openTls(node.transport.listening);
    socket.write(exchange.helloMessage(encodeHello(hello())));
    await until("its hello", () => parse(received()).length === 2);
    socket.write(proof);
    await until("the rejection", () => parse(received()).length === 3);
    expect(parse(received())[2]).to.nested.include({ "rejection.code": "secret" });
  });

  it("rejects its own proof when it is reflected", async () => {
    const node = await startNode();
    const { socket, received } = await openTls(node.transport.listening);
    socket.write(exchange.helloMessage(encodeHello(hello())));
    await until("its hello", () => parse(received()).length === 2);
    const proof = parse(received())[1];
    if (proof?.kind !== "proof") throw new Error("no proof");
    socket.write(exchange.proofMessage(proof.keyId, proof.mac));
    await until("the rejection", () => parse(received()).length === 3);
    expect(parse(received())[2]).to.nested.include({ "rejection.code": "secret" });
  });

  it("closes a connection after the idle timeout", async () => {
    const node = await startNode();
    const id = newNodeId();
    await handshakeManually(node, id, "silent");
    await until("it is connected", () => node.transport.isConnected(id));
    await until("it is disconnected", () => !node.transport.isConnected(id));
    const line = node.lines.find((each) => each.event === "peer_disconnected");
    expect(line?.["reason"]).to.equal("nothing received from the peer for 600 ms");
  });

  it("keeps a connection open that carries only pings", async () => {
    const [a, b] = await startPair();
    await new Promise((resolve) => setTimeout(resolve, 1_500));
    expect(a.events.concat(b.events).map((event) => event.kind)).to.deep.equal(["connected", "connected"]);
  });

  for (const [what, bytes, reason] of [
    ["an empty frame", Buffer.from("02000000", "hex"), "empty frame"],
    ["an oversized frame", Buffer.from("02010001", "hex"), "frame too large: 65537 bytes"],
    ["an unknown frame type", Buffer.from("7f00000100", "hex"), "unknown frame type 0x7f"],
    ["an oversized message", Buffer.from("12000009000000011fffffff00", "hex"), "exceeds the limit"],
  ] as const) {
    it(`closes the connection on ${what} and sends the reason`, async () => {
      const node = await startNode();
      const id = newNodeId();
      const { rawSocket, received } = await handshakeManually(node, id, "broken");
      rawSocket.write(bytes);
      await once(rawSocket, "close");
      expect(received().toString("latin1")).to.contain(reason);
      expect(node.transport.isConnected(id)).to.equal(false);
    });
  }

  it("closes the connection when the peer sends a closing frame", async () => {
    const node = await startNode();
    const id = newNodeId();
    const { rawSocket } = await handshakeManually(node, id, "leaving");
    rawSocket.write(linkFrame(FRAME.closing, new TextEncoder().encode("bye")));
    await until("it is disconnected", () => !node.transport.isConnected(id));
    const line = node.lines.find((each) => each.event === "peer_disconnected");
    expect(line?.["reason"]).to.equal("closed by the peer: bye");
  });
});

function failureCount(node: TestNode, code: string): number {
  return node.transport.counters().handshakesFailed.get(code) ?? 0;
}

function hello(nodeId: NodeId = newNodeId(), incarnation = "by-hand"): Hello {
  return {
    minProtocol: OLDEST_PROTOCOL_VERSION,
    maxProtocol: PROTOCOL_VERSION,
    features: 0,
    clusterId: "",
    nodeId,
    name: "by-hand",
    incarnation,
    zone: "",
    address: "",
    clientAddress: "",
    version: "",
    authMethod: "hmac-sha256",
    nonce: new Uint8Array(16).fill(3),
    channel: "foreground",
    maxMessageBytes: 1_000_000,
  };
}

function parse(bytes: Uint8Array): exchange.HandshakeMessage[] {
  const reader = new exchange.HandshakeReader();
  reader.push(bytes);
  const messages: exchange.HandshakeMessage[] = [];
  for (let next = reader.next(); next !== undefined; next = reader.next()) messages.push(next);
  return messages;
}

/** Performs the handshake manually with the correct secret, and returns the socket for the test to use. */
async function handshakeManually(
  node: TestNode,
  nodeId: NodeId,
  incarnation: string,
  maxProtocol = PROTOCOL_VERSION,
) {
  const { socket, received } = await openTls(node.transport.listening);
  const ownHello = encodeHello({ ...hello(nodeId, incarnation), maxProtocol });
  socket.write(exchange.helloMessage(ownHello));
  await until("its hello and proof", () => parse(received()).length === 2);
  const nodeHello = parse(received())[0];
  if (nodeHello?.kind !== "hello") throw new Error("no hello");
  const mac = createHmac("sha256", KEY)
    .update(exchange.proofInput("dialer", ownHello, nodeHello.body))
    .digest();
  const proof = exchange.proofMessage(1, mac);
  socket.write(proof);
  await until("it is accepted", () => node.transport.isConnected(nodeId));
  const rawSocket: Socket = socket;
  return { rawSocket, received, proof };
}

const VALUE = "a value that nobody on the way may read";

describe("TLS between peers", () => {
  afterEach(stopAll);

  it("exposes neither values nor names to an eavesdropper", async () => {
    const { a, b, relay } = await startBehindRelay();
    for (const priority of ["foreground", "control"] as const)
      expect(a.transport.send(b.id, Buffer.from(VALUE), priority)).to.equal(true);
    await until("b has both", () => b.messages.length === 2);
    expect(b.messages.map(({ bytes }) => Buffer.from(bytes).toString())).to.deep.equal([VALUE, VALUE]);
    const captured = Buffer.concat(relay.captured).toString("latin1");
    expect(captured.length).to.be.greaterThan(2 * VALUE.length);
    for (const text of [VALUE, a.id, b.id, "zone-a", "0.0.0-test"]) expect(captured).not.to.contain(text);
  });

  it("closes the connection on data injected by a man in the middle, without delivering it", async () => {
    for (const forge of [
      // A valid frame, but in plaintext.
      () => linkFrame(0x10, Buffer.from(VALUE)),
      // A replayed TLS record.
      (record: Buffer) => record,
    ]) {
      const { a, b, relay } = await startBehindRelay();
      relay.captured.length = 0;
      a.transport.send(b.id, Buffer.from(VALUE), "foreground");
      await until("b has it", () => b.messages.length === 1);
      const [dialer, listener] = relay.pairs[0]!;
      dialer.pause().unpipe(listener);
      listener.write(forge(relay.captured[0]!));
      await until("b has closed", () => !b.transport.isConnected(a.id));
      expect(b.messages).to.have.length(1);
      const line = b.lines.find((each) => each.event === "peer_disconnected");
      expect(line?.["reason"]).to.match(/^invalid TLS data on the connection/);
      await stopAll();
    }
  });

  it("sends no hello to a server with a certificate, even one signed by a trusted CA", async () => {
    const receivedData: Buffer[] = [];
    const server = createTlsServer(certificate("first"), (socket) =>
      socket.on("error", () => {}).on("data", (bytes: Buffer) => receivedData.push(bytes)),
    ).on("tlsClientError", () => {});
    server.listen(0, "127.0.0.1");
    await once(server, "listening");
    const { port } = server.address() as { port: number };
    const source = (path: string) =>
      JSON.stringify(new URL(`../../../../../node/adapters/${path}`, import.meta.url).href);
    const script = `
      import { ClusterSecret } from ${source("secret.ts")};
      import { dialTls } from ${source("peers/handshake.ts")};
      const secret = new ClusterSecret([{ id: 1, bytes: new Uint8Array(32) }], Date.now);
      dialTls({ host: "127.0.0.1", port: ${port} }, secret)
        .on("secureConnect", function () { console.log("trusted"); this.end("hello"); })
        .on("error", (error) => console.log(error.message));`;
    const { stdout } = await promisify(execFile)(
      process.execPath,
      ["--input-type=module", "--eval", script],
      { env: { NODE_EXTRA_CA_CERTS: certificate("first").caFile }, timeout: 60_000 },
    );
    server.close();
    expect(stdout).not.to.contain("trusted").and.not.to.equal("");
    expect(receivedData).to.deep.equal([]);
  });

  it("rejects and logs a TLS client without the pre-shared key", async () => {
    const node = await startNode();
    const { host, port } = node.transport.listening;
    const socket = connectTls({ host, port, rejectUnauthorized: false });
    const [error] = (await once(socket, "error")) as [Error];
    expect(error.message).to.contain("handshake failure");
    await until("it is counted", () => node.transport.counters().handshakesFailed.get("secret") === 1);
    expect(node.lines.at(-1)?.message).to.match(
      /cluster secret mismatch: the remote side offered no known key/,
    );
  });

  it("does not respond to a plaintext hello", async () => {
    const node = await startNode();
    const { socket, received } = await openSocket(node.transport.listening);
    socket.write(readFileSync(new URL("../../../../fixtures/golden/hello-foreground.bin", import.meta.url)));
    await once(socket, "close");
    expect(received()).to.have.length(0);
  });
});

interface Relay {
  /** All bytes relayed, in both directions. */
  readonly captured: Buffer[];
  /** The two sockets of each connection: to the dialer and to the listener. */
  readonly pairs: (readonly [Socket, Socket])[];
}

/** Starts two nodes, with a dialing b through a recording proxy. */
async function startBehindRelay(): Promise<{ a: TestNode; b: TestNode; relay: Relay }> {
  const b = await startNode();
  const relay: Relay = { captured: [], pairs: [] };
  const server = createServer((dialer) => {
    const listener = connectTcp(b.transport.listening);
    relay.pairs.push([dialer, listener]);
    dialer.pipe(listener).pipe(dialer);
    for (const socket of [dialer, listener]) {
      socket.on("data", (bytes: Buffer) => relay.captured.push(bytes));
      socket.on("error", () => socket.destroy());
    }
    dialer.on("close", () => listener.destroy());
    listener.on("close", () => dialer.destroy());
  });
  server.listen(0, "127.0.0.1");
  await once(server, "listening");
  const { port } = server.address() as { port: number };
  const a = await startNode({ seeds: [`127.0.0.1:${port}`] });
  await until("they are connected", () => a.transport.isConnected(b.id) && b.transport.isConnected(a.id));
  server.close();
  return { a, b, relay };
}
