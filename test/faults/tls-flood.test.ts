import "./harness/default-timeouts.ts";
import { once } from "node:events";
import { readFileSync } from "node:fs";
import net from "node:net";
import path from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { expect } from "chai";
import { adminTokenFrom } from "../../cli/secrets.ts";
import { AdminClient } from "../../client/admin.ts";
import { DynamoClient } from "../../client/client.ts";
import { certificate } from "../support/certificates.ts";
import { SingleNode } from "../support/real/single-node.ts";
import { request, sendRequest } from "../support/api/raw-http.ts";
import { until } from "../support/until.ts";

/** Unauthenticated floods against a node with the listeners that the operator configures. */
const OFFSETS = { peer: 2, client: 3, admin: 4, probe: 5, redis: 6 };
const PROBES = 30;
const MAX_RESIDENT_MIB = 768;

describe("a node with TLS under a flood without credentials", function () {
  this.timeout(180_000);
  const node = new SingleNode();
  const host = "127.0.0.1";
  const portOf = (listener: keyof typeof OFFSETS): number => node.clientPort + OFFSETS[listener];
  const { certFile, keyFile, ca } = certificate("first");
  const sockets = new Set<net.Socket>();
  let isFlooding = false;
  let token = "";

  before(async () => {
    await node.spawn({
      settings: {
        "client-listen": `${host}:${portOf("client")}`,
        "admin-listen": `${host}:${portOf("admin")}`,
        "console-listen": new URL(node.admin).host,
        "probe-listen": `${host}:${portOf("probe")}`,
        "redis-listen": `${host}:${portOf("redis")}`,
        "tls-certificate-file": certFile,
        "tls-key-file": keyFile,
      },
    });
    await node.waitUntilServing();
    token = await adminTokenFrom(path.join(node.directory, "secret"));
  });
  afterEach(() => {
    isFlooding = false;
    for (const socket of sockets) socket.destroy();
  });
  after(() => node.remove());

  function connect(port: number): net.Socket {
    const socket = net.connect(port, host).on("error", () => undefined);
    sockets.add(socket);
    return socket.once("close", () => sockets.delete(socket)).resume();
  }

  /** Uses a new connection. */
  async function expectAdminResponds(): Promise<void> {
    const endpoint = `https://localhost:${portOf("admin")}`;
    const admin = new AdminClient({ endpoint, token, ca: ca.toString(), timeoutMs: 60_000 });
    expect((await admin.status().finally(() => admin.close())).state).to.equal("serving");
  }

  it("responds to every probe, and to the operator, while 600 connections pipeline probes", async () => {
    const burst = Buffer.from(request("GET", "/livez").repeat(1_000));
    const target = { host, port: portOf("probe") };
    let closed = 0;
    const flood = (): void => {
      const socket = connect(target.port).once("close", () => {
        closed += 1;
        if (isFlooding) flood();
      });
      socket.write(burst);
    };
    isFlooding = true;
    for (let i = 0; i < 600; i++) flood();
    await until("the node closes connections", () => closed >= 100);
    for (let i = 0; i < PROBES; i++)
      expect((await sendRequest(target, request("GET", "/readyz"))).status).to.equal(200);
    await expectAdminResponds();
  });

  it("queues a probe behind 1,000 connections that it has not accepted yet, instead of dropping it", async () => {
    node.child!.kill("SIGSTOP");
    try {
      let connected = 0;
      for (let i = 0; i <= 1_000; i++) connect(portOf("probe")).once("connect", () => (connected += 1));
      await until("the kernel has queued all connections", () => connected > 1_000);
    } finally {
      node.child!.kill("SIGCONT");
    }
  });

  // A node refuses a large hello that arrives at once. With a pause, the handshake has started before the rest arrives.
  for (const pauseMs of [0, 300])
    it(`stays within its memory and accepts clients while thousands of handshakes, sent with a pause of ${pauseMs} ms, are unfinished`, async () => {
      const hello = unfinishedClientHello();
      const open = async (port: number): Promise<void> => {
        const socket = connect(port);
        await once(socket, "connect");
        socket.write(hello.subarray(0, 100));
        if (pauseMs > 0) await sleep(pauseMs);
        await new Promise((resolve) => socket.write(hello.subarray(100), resolve));
      };
      const ports = [portOf("client"), portOf("redis"), portOf("peer")];
      for (let opened = 0; opened < 2_048; opened += 64)
        await Promise.all(ports.flatMap((port) => Array.from({ length: 64 }, () => open(port))));
      await expectAdminResponds();
      const client = new DynamoClient({
        endpoints: [`https://localhost:${portOf("client")}`],
        ca: ca.toString(),
        timeoutMs: 60_000,
      });
      await client.putBlind("carts", "ada", "apples").finally(() => client.close());
      const peakKib = /^VmHWM:\s*(\d+) kB/m.exec(readFileSync(`/proc/${node.child!.pid}/status`, "utf8"))![1];
      expect(Number(peakKib) / 1_024).to.be.below(MAX_RESIDENT_MIB);
    });
});

/** Eight TLS records with 130,000 bytes of a ClientHello that announces 131,000. */
function unfinishedClientHello(): Buffer {
  const records = Array.from({ length: 8 }, () => {
    const record = Buffer.alloc(5 + 16_250);
    record.set([22, 3, 1]);
    record.writeUInt16BE(16_250, 3);
    return record;
  });
  records[0]!.writeUInt32BE(0x01_00_00_00 + 131_000, 5);
  return Buffer.concat(records);
}
