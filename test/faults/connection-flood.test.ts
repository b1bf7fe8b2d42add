import "./harness/default-timeouts.ts";
import { once } from "node:events";
import { readFileSync } from "node:fs";
import net from "node:net";
import { expect } from "chai";
import { runningPid } from "../../cli/local/process.ts";
import { expectCode, LocalClusterHarness } from "../support/real/local-cluster-harness.ts";

/**
 * One unauthenticated client holds thousands of connections to a real node. Unit tests cover the rules with
 * small limits; these tests check that the default limits fit the process's file descriptors and memory.
 */
const LIVEZ = "GET /livez HTTP/1.1\r\nHost: localhost\r\n\r\n";
const GET = "GET /v1/kv/a/b HTTP/1.1\r\nHost: localhost\r\n\r\n";
/** More than the connection limit of any listener. */
const CONNECTIONS = 8_300;
/** Fewer than the kernel's accept backlog. */
const CONNECT_BATCH = 100;
/** Without a limit, 100,000-byte headers grow a node by 815 MiB. */
const MAX_GROWTH_MIB = 450;

describe("an unauthenticated client that holds thousands of connections", function () {
  this.timeout(120_000);
  const harness = new LocalClusterHarness();
  const node = harness.nodes(1)[0]!;
  const sockets: net.Socket[] = [];

  before(async () => {
    expectCode(await harness.up("--nodes", "1"), 0);
  });
  afterEach(() => {
    for (const socket of sockets.splice(0)) socket.destroy();
  });
  after(() => harness.remove());

  /** Opens CONNECTIONS connections, sends `text` on each, and leaves them open. */
  async function floodConnections(address: string, text: string): Promise<void> {
    const { hostname, port } = new URL(`http://${address}`);
    const bytes = Buffer.from(text);
    const open = async (): Promise<void> => {
      const socket = net.connect(Number(port), hostname).resume();
      sockets.push(socket);
      await once(socket, "connect");
      // The node may reset the connection from now on.
      socket.on("error", () => undefined);
      await new Promise((resolve) => socket.write(bytes, resolve));
    };
    while (sockets.length < CONNECTIONS) await Promise.all(Array.from({ length: CONNECT_BATCH }, open));
  }

  async function tryPut(key: string): Promise<number> {
    const options = { method: "PUT", body: "milk", headers: { connection: "close" } };
    return (await fetch(`http://${node.client}/v1/kv/carts/${key}`, options)).status;
  }

  async function memoryMib(field: "VmRSS" | "VmHWM"): Promise<number> {
    const status = readFileSync(`/proc/${await runningPid(node)}/status`, "utf8");
    return Number(new RegExp(`^${field}:\\s*(\\d+) kB`, "m").exec(status)![1]) / 1_024;
  }

  for (const bytes of [100_000, 24_000]) {
    it(`cannot exhaust the node's memory with ${bytes} bytes of unfinished headers`, async () => {
      const before = await memoryMib("VmRSS");
      await floodConnections(node.client, `GET / HTTP/1.1\r\nHost: localhost\r\nX: ${"0".repeat(bytes)}`);
      expect((await memoryMib("VmHWM")) - before).to.be.below(MAX_GROWTH_MIB);
      expect(await tryPut(`head-${bytes}`)).to.equal(204);
    });
  }

  it("cannot lock out the kubelet's probes", async () => {
    await floodConnections(node.admin, LIVEZ);
    expect((await fetch(`http://${node.admin}/livez`)).status).to.equal(200);
  });

  it("cannot lock out other clients", async () => {
    await floodConnections(node.client, GET);
    expect(await tryPut("idle")).to.equal(204);
  });
});
