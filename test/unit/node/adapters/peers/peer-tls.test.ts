import { expect } from "chai";
import { execFile } from "node:child_process";
import { once } from "node:events";
import { readFileSync } from "node:fs";
import { connect as connectTcp, createServer, type Socket } from "node:net";
import { connect as connectTls, createServer as createTlsServer } from "node:tls";
import { promisify } from "node:util";
import { linkFrame } from "../../../../../node/core/wire/frame.ts";
import { certificate } from "../../../../certificates.ts";
import { openSocket, startNode, stopAll, type TestNode } from "./peer-fixture.ts";
import { until } from "../../../until.ts";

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
      // A message as a peer would send it, if it were in clear.
      () => linkFrame(0x10, Buffer.from(VALUE)),
      // A record that was good the first time.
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
      import { ClusterSecret } from ${source("cluster-secret.ts")};
      import { dialTls } from ${source("peers/peer-tls.ts")};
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
  /** What has passed, in both directions. */
  readonly seen: Buffer[];
  /** The two halves of each connection: towards the dialer, and towards the listener. */
  readonly pairs: (readonly [Socket, Socket])[];
}

/** a dials b through somebody on the path. */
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
