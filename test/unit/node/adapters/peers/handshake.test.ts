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
import { encodeHello, type Hello } from "../../../../../node/core/rpc/handshake.ts";
import * as exchange from "../../../../../node/core/rpc/handshake.ts";
import { certificate } from "../../../../certificates.ts";
import { FakeClock } from "../../../fake-clock.ts";
import { until } from "../../../until.ts";
import {
  newNodeId,
  openSocket,
  openTls,
  secretOf,
  startNode,
  startPair,
  stopAll,
  type TestNode,
} from "./peer-fixture.ts";

const KEY = new Uint8Array(32).fill(7);

describe("peer handshake", () => {
  const clock = new FakeClock();
  afterEach(stopAll);

  it("refuses a peer with another secret and tells it so", async () => {
    const a = await startNode();
    const b = await startNode({ secret: secretOf(8), seeds: [a.address] });
    await until("both noticed", () => refusals(a, "secret") > 0 && refusals(b, "secret") > 0);
    for (const node of [a, b]) {
      const line = node.lines.find((each) => each["code"] === "secret");
      expect(line).to.include({ event: "peer_rejected", level: "warn" });
      expect(line?.["reason"]).to.match(/^cluster secret differs/);
      expect(node.events).to.deep.equal([]);
    }
  });

  it("accepts a peer whose key is another one that this node knows too", async () => {
    const key = (id: number, retiredMs?: number) => ({ id, bytes: new Uint8Array(16).fill(id), retiredMs });
    const old = new ClusterSecret([key(1)], () => Date.now());
    const rotated = new ClusterSecret([key(2), key(1, Date.now())], () => Date.now());
    const a = await startNode({ secret: new ClusterSecret([key(1), key(2)], () => Date.now()) });
    const b = await startNode({ secret: rotated, seeds: [a.address] });
    await until("they met", () => a.transport.isConnected(b.id));
    const c = await startNode({ secret: old, seeds: [b.address] });
    await until("c saw that b proves itself with an unknown key", () => refusals(c, "secret") > 0);
  });

  it("refuses a peer of another cluster and tells it so, but takes one that is in none", async () => {
    const a = await startNode({ clusterId: () => "cluster-one" });
    const b = await startNode({ clusterId: () => "cluster-two", seeds: [a.address] });
    await until("b was told", () => refusals(b, "cluster") > 0);
    expect(b.lines[0]?.message).to.equal(
      `${a.address} refused a connection with this node: ` +
        "other cluster: this node is of cluster-one, you are of cluster-two",
    );
    const c = await startNode({ seeds: [a.address] });
    await until("c met a", () => c.transport.isConnected(a.id));
  });

  it("parts from a peer that joins another cluster while they are connected", async () => {
    let cluster = "";
    const a = await startNode({ clusterId: () => "cluster-one" });
    const b = await startNode({ clusterId: () => cluster, seeds: [a.address] });
    await until("they met", () => a.transport.isConnected(b.id));
    cluster = "cluster-two";
    await until("they parted", () => !a.transport.isConnected(b.id) && !b.transport.isConnected(a.id));
    expect([...a.lines, ...b.lines].map((line) => line.event)).to.include("peer_cluster_mismatch");
  });

  it("refuses a protocol that it does not speak, saying which it does", async () => {
    const node = await startNode();
    const { socket, received } = await openTls(node.transport.listening);
    socket.write(exchange.helloMessage(encodeHello({ ...hello(), minProtocol: 7, maxProtocol: 9 })));
    await once(socket, "close");
    expect(parse(received())).to.deep.equal([
      {
        kind: "refusal",
        refusal: {
          code: "protocol",
          reason: "no common protocol: this node speaks 1, you speak 7–9: this node has to be upgraded",
        },
      },
    ]);
  });

  it("refuses a second live process with a known identity and raises an alarm", async () => {
    const [a, b] = await startPair();
    const twin = await startNode({ self: b.id, seeds: [a.address] });
    await until("the alarm", () => a.lines.some((line) => line.event === "peer_duplicate_identity"));
    await until("the twin was told", () => refusals(twin, "duplicate_identity") > 0);
    expect(a.lines.find((line) => line.event === "peer_duplicate_identity")?.level).to.equal("error");
    expect(twin.lines.find((line) => line["code"] === "duplicate_identity")?.level).to.equal("error");
    expect(twin.events).to.deep.equal([]);
    expect(a.transport.send(b.id, Uint8Array.of(5), "foreground")).to.equal(true);
    await until("the older one is still served", () => b.messages.length > 0);
  });

  it("gives a restarted process the place of one that died without a word, and raises no alarm", async () => {
    const a = await startNode({ limits: { silenceMs: 60_000 } });
    const id = newNodeId();
    const { dead } = await shakeByHand(a, id, "before");
    await until("the first life is in", () => a.transport.isConnected(id));
    dead.pause();
    const b = await startNode({ self: id, seeds: [a.address] });
    await until("the second life is in", () => b.transport.isConnected(a.id));
    expect(a.lines.map((line) => line.event)).not.to.include("peer_duplicate_identity");
  });

  it("closes at the first byte that is not TLS, and answers nothing", async () => {
    const node = await startNode();
    for (const garbage of ["GET / HTTP/1.1\r\n\r\n", "\xdb\x4bVH", "\0"]) {
      const { socket, received } = await openSocket(node.transport.listening);
      socket.write(Buffer.from(garbage, "latin1"));
      await once(socket, "close");
      expect(received()).to.have.length(0);
    }
    expect(refusals(node, "garbage")).to.equal(3);
  });

  it("refuses a malformed hello and says what is wrong with it", async () => {
    const node = await startNode();
    const { socket, received } = await openTls(node.transport.listening);
    socket.write(exchange.helloMessage(encodeHello({ ...hello(), nonce: new Uint8Array(8) })));
    await once(socket, "close");
    expect(parse(received())).to.deep.equal([
      { kind: "refusal", refusal: { code: "malformed", reason: "nonce of 8 bytes" } },
    ]);
  });

  it("closes a connection that says its hello too slowly", async () => {
    clock.freeze();
    const node = await startNode({ limits: { handshakeMs: 200 } });
    const { socket } = await openTls(node.transport.listening);
    // One byte every 20 ms: progress must not extend the timeout.
    for (const byte of exchange.helloMessage(encodeHello(hello())).subarray(0, 10)) {
      expect(refusals(node, "timeout")).to.equal(0);
      socket.write(Uint8Array.of(byte));
      await clock.advance(20);
    }
    await until("it is closed", () => socket.closed);
    expect(refusals(node, "timeout")).to.equal(1);
  });

  it("closes a connection whose first message is longer than that of any peer", async () => {
    const node = await startNode({ limits: { handshakeMs: 60_000 } });
    const { socket } = await openSocket(node.transport.listening);
    // Records of 16 KiB that form the start of a 128 KiB TLS ClientHello.
    const record = Buffer.concat([Buffer.from("1603014000", "hex"), Buffer.alloc(0x4000)]);
    record.set([1, 2, 0, 0], 5);
    socket.write(record);
    socket.write(record);
    await once(socket, "close");
    expect(refusals(node, "busy")).to.equal(1);
  });

  it("closes a connection that says nothing at once, and takes a byte that came while it was busy", async () => {
    const node = await startNode({ limits: { firstByteMs: 50, handshakeMs: 60_000 } });
    const silent = await openSocket(node.transport.listening);
    await once(silent.socket, "close");
    expect(refusals(node, "timeout")).to.equal(1);
    const { socket } = await openSocket(node.transport.listening);
    // No timer can run between accepting the connection and the write.
    while (node.transport.counters().strangers === 0 && !socket.closed) await turn();
    socket.write(Uint8Array.of(0x16));
    // The first byte is still in the kernel when the timeout expires.
    const busyUntil = performance.now() + 100;
    while (performance.now() < busyUntil);
    await new Promise((resolve) => setTimeout(resolve, 50));
    expect(socket.closed).to.equal(false);
    expect(refusals(node, "timeout")).to.equal(1);
  });

  it("takes a peer in while strangers hold as many connections as it has room for", async () => {
    const node = await startNode({ limits: { maxStrangers: 3, firstByteMs: 60_000, handshakeMs: 60_000 } });
    const speaking = await openTls(node.transport.listening);
    speaking.socket.write(exchange.helloMessage(encodeHello(hello())));
    await until("it is answered", () => parse(speaking.received()).length === 2);
    const silent = await openSocket(node.transport.listening);
    for (let i = 0; i < 2; i++) await openSocket(node.transport.listening);
    await once(silent.socket, "close");
    expect(speaking.socket.closed, "who has spoken stays for longer").to.equal(false);
    const peer = await startNode({ seeds: [node.address] });
    await until("a peer gets in nevertheless", () => peer.transport.isConnected(node.id));
    expect(refusals(node, "busy")).to.be.at.least(2);
  });

  it("counts those that were refused and do not go among them", async () => {
    const node = await startNode({ limits: { maxStrangers: 2 } });
    const malformed = exchange.helloMessage(encodeHello({ ...hello(), nonce: new Uint8Array(8) }));
    for (let i = 0; i < 6; i++) {
      const { socket } = await openTls(node.transport.listening);
      socket.pause();
      socket.write(malformed);
      await until("it is refused", () => refusals(node, "malformed") === i + 1);
      expect(node.transport.counters().strangers).to.be.at.most(2);
    }
  });

  it("does not accept a proof that is replayed from another connection", async () => {
    const node = await startNode();
    const { proof } = await shakeByHand(node, newNodeId(), "first");
    const { socket, received } = await openTls(node.transport.listening);
    socket.write(exchange.helloMessage(encodeHello(hello())));
    await until("its hello", () => parse(received()).length === 2);
    socket.write(proof);
    await until("the refusal", () => parse(received()).length === 3);
    expect(parse(received())[2]).to.nested.include({ "refusal.code": "secret" });
  });

  it("does not accept its own proof reflected", async () => {
    const node = await startNode();
    const { socket, received } = await openTls(node.transport.listening);
    socket.write(exchange.helloMessage(encodeHello(hello())));
    await until("its hello", () => parse(received()).length === 2);
    const proof = parse(received())[1];
    if (proof?.kind !== "proof") throw new Error("no proof");
    socket.write(exchange.proofMessage(proof.keyId, proof.mac));
    await until("the refusal", () => parse(received()).length === 3);
    expect(parse(received())[2]).to.nested.include({ "refusal.code": "secret" });
  });

  it("closes a connection on which the peer falls silent", async () => {
    const node = await startNode();
    const id = newNodeId();
    await shakeByHand(node, id, "silent");
    await until("it is in", () => node.transport.isConnected(id));
    await until("it is out", () => !node.transport.isConnected(id));
    const line = node.lines.find((each) => each.event === "peer_disconnected");
    expect(line?.["reason"]).to.equal("no byte from the peer for 600 ms");
  });

  it("keeps a connection on which the peer only answers pings", async () => {
    const [a, b] = await startPair();
    await new Promise((resolve) => setTimeout(resolve, 1_500));
    expect(a.events.concat(b.events).map((event) => event.kind)).to.deep.equal(["connected", "connected"]);
  });

  for (const [what, bytes, reason] of [
    ["an empty frame", Buffer.from("02000000", "hex"), "empty frame"],
    ["an oversize frame", Buffer.from("02010001", "hex"), "frame of 65537 bytes"],
    ["a frame type from nowhere", Buffer.from("7f00000100", "hex"), "unknown frame type 0x7f"],
    ["too large a message", Buffer.from("12000009000000011fffffff00", "hex"), "exceeds the limit"],
  ] as const) {
    it(`closes on ${what} and tells the peer why`, async () => {
      const node = await startNode();
      const id = newNodeId();
      const { dead, received } = await shakeByHand(node, id, "broken");
      dead.write(bytes);
      await once(dead, "close");
      expect(received().toString("latin1")).to.contain(reason);
      expect(node.transport.isConnected(id)).to.equal(false);
    });
  }

  it("closes when the peer says that it closes", async () => {
    const node = await startNode();
    const id = newNodeId();
    const { dead } = await shakeByHand(node, id, "leaving");
    dead.write(linkFrame(FRAME.closing, new TextEncoder().encode("bye")));
    await until("it is out", () => !node.transport.isConnected(id));
    const line = node.lines.find((each) => each.event === "peer_disconnected");
    expect(line?.["reason"]).to.equal("the peer closed: bye");
  });
});

function refusals(node: TestNode, code: string): number {
  return node.transport.counters().handshakesFailed.get(code) ?? 0;
}

function hello(nodeId: NodeId = newNodeId(), incarnation = "by-hand"): Hello {
  return {
    minProtocol: 1,
    maxProtocol: 1,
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
    lane: "foreground",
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
async function shakeByHand(node: TestNode, nodeId: NodeId, incarnation: string) {
  const { socket, received } = await openTls(node.transport.listening);
  const mine = encodeHello(hello(nodeId, incarnation));
  socket.write(exchange.helloMessage(mine));
  await until("its hello and proof", () => parse(received()).length === 2);
  const theirs = parse(received())[0];
  if (theirs?.kind !== "hello") throw new Error("no hello");
  const mac = createHmac("sha256", KEY)
    .update(exchange.proofInput("dialer", mine, theirs.body))
    .digest();
  const proof = exchange.proofMessage(1, mac);
  socket.write(proof);
  await until("it is accepted", () => node.transport.isConnected(nodeId));
  const dead: Socket = socket;
  return { dead, received, proof };
}

const VALUE = "a value that nobody on the way may read";

describe("TLS between peers", () => {
  afterEach(stopAll);

  it("shows a relay on the path neither values nor names", async () => {
    const { a, b, relay } = await startBehindRelay();
    for (const lane of ["foreground", "control"] as const)
      expect(a.transport.send(b.id, Buffer.from(VALUE), lane)).to.equal(true);
    await until("b has both", () => b.messages.length === 2);
    expect(b.messages.map(({ bytes }) => Buffer.from(bytes).toString())).to.deep.equal([VALUE, VALUE]);
    const seen = Buffer.concat(relay.seen).toString("latin1");
    expect(seen.length).to.be.greaterThan(2 * VALUE.length);
    for (const text of [VALUE, a.id, b.id, "zone-a", "0.0.0-test"]) expect(seen).not.to.contain(text);
  });

  it("takes nothing that a relay writes into an open connection, and closes it", async () => {
    for (const forge of [
      // A valid frame, but in plaintext.
      () => linkFrame(0x10, Buffer.from(VALUE)),
      // A replayed TLS record.
      (record: Buffer) => record,
    ]) {
      const { a, b, relay } = await startBehindRelay();
      relay.seen.length = 0;
      a.transport.send(b.id, Buffer.from(VALUE), "foreground");
      await until("b has it", () => b.messages.length === 1);
      const [dialer, listener] = relay.pairs[0]!;
      dialer.pause().unpipe(listener);
      listener.write(forge(relay.seen[0]!));
      await until("b has closed", () => !b.transport.isConnected(a.id));
      expect(b.messages).to.have.length(1);
      const line = b.lines.find((each) => each.event === "peer_disconnected");
      expect(line?.["reason"]).to.match(/^bytes that are not of the peer/);
      await stopAll();
    }
  });

  it("says no hello to a server with a certificate, even if a trusted authority has signed it", async () => {
    const heard: Buffer[] = [];
    const server = createTlsServer(certificate("first"), (socket) =>
      socket.on("error", () => {}).on("data", (bytes) => heard.push(bytes)),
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
    expect(heard).to.deep.equal([]);
  });

  it("refuses somebody who speaks TLS without the key, and says so in the log", async () => {
    const node = await startNode();
    const { host, port } = node.transport.listening;
    const socket = connectTls({ host, port, rejectUnauthorized: false });
    const [error] = (await once(socket, "error")) as [Error];
    expect(error.message).to.contain("handshake failure");
    await until("it is counted", () => node.transport.counters().handshakesFailed.get("secret") === 1);
    expect(node.lines.at(-1)?.message).to.match(/cluster secret differs: the other side has shown no key/);
  });

  it("has no plaintext door: a hello in clear is not answered", async () => {
    const node = await startNode();
    const { socket, received } = await openSocket(node.transport.listening);
    socket.write(readFileSync(new URL("../../../../../test/golden/hello-foreground.bin", import.meta.url)));
    await once(socket, "close");
    expect(received()).to.have.length(0);
  });
});

interface Relay {
  /** All bytes relayed, in both directions. */
  readonly seen: Buffer[];
  /** The two sockets of each connection: to the dialer and to the listener. */
  readonly pairs: (readonly [Socket, Socket])[];
}

/** Starts two nodes, with a dialing b through a recording proxy. */
async function startBehindRelay(): Promise<{ a: TestNode; b: TestNode; relay: Relay }> {
  const b = await startNode();
  const relay: Relay = { seen: [], pairs: [] };
  const server = createServer((dialer) => {
    const listener = connectTcp(b.transport.listening);
    relay.pairs.push([dialer, listener]);
    dialer.pipe(listener).pipe(dialer);
    for (const socket of [dialer, listener]) {
      socket.on("data", (bytes: Buffer) => relay.seen.push(bytes));
      socket.on("error", () => socket.destroy());
    }
    dialer.on("close", () => listener.destroy());
    listener.on("close", () => dialer.destroy());
  });
  server.listen(0, "127.0.0.1");
  await once(server, "listening");
  const { port } = server.address() as { port: number };
  const a = await startNode({ seeds: [`127.0.0.1:${port}`] });
  await until("they met", () => a.transport.isConnected(b.id) && b.transport.isConnected(a.id));
  server.close();
  return { a, b, relay };
}
