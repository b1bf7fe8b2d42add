import { spawn } from "node:child_process";
import { once } from "node:events";
import net from "node:net";
import { Worker } from "node:worker_threads";
import { expect } from "chai";
import { oneValue, ScriptedServer } from "../../support/clients/scripted-server.ts";

/** A listener that never accepts. Once its short queue is full, the kernel drops the packets of new connections. */
const FROZEN_LISTENER = `
  const server = require("node:net").createServer().listen({ host: "127.0.0.1", port: 0, backlog: 1 }, () => {
    require("node:worker_threads").parentPort.postMessage(server.address().port);
    Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0);
  });`;

const SCRIPT = `
  import { DynamoClient } from ${JSON.stringify(new URL("../../../client/client.ts", import.meta.url).href)};
  const client = new DynamoClient({ endpoints: [process.argv[1]], routing: true, timeoutMs: 60_000 });
  for (let i = 0; i < 50; i++) await client.get("b", "k");
  const doneMs = performance.now();
  process.on("exit", () => console.log(performance.now() - doneMs));`;

describe("a script that routes, and does not close its client", () => {
  for (const fault of ["drops packets", "accepts but is silent", "never sends its table"])
    it(`ends at once if a node ${fault}`, async () => {
      const listener = new Worker(FROZEN_LISTENER, { eval: true });
      const [port] = (await once(listener, "message")) as [number];
      const queued = Array.from({ length: fault === "drops packets" ? 4 : 0 }, () =>
        net.connect(port, "127.0.0.1").on("error", () => undefined),
      );
      const member = { address: `127.0.0.1:${port}`, zone: "", reachable: true };
      const table = { clusterId: "c", replicas: 1, zone: "", members: [member, member], owners: [[0]] };
      const server = await ScriptedServer.start(({ target }) => {
        if (!target.startsWith("/v1/ring")) return oneValue("1");
        return fault === "never sends its table"
          ? "no_response"
          : { status: 200, body: JSON.stringify(table) };
      });
      try {
        const script = spawn(process.execPath, ["--input-type=module", "--eval", SCRIPT, server.endpoint], {
          stdio: ["ignore", "pipe", "inherit"],
        });
        const lateMs = Number.parseFloat((await script.stdout.toArray()).join(""));
        expect(lateMs).to.be.below(1_000);
      } finally {
        for (const socket of queued) socket.destroy();
        await Promise.all([server.stop(), listener.terminate()]);
      }
    });
});
