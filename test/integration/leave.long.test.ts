import { once } from "node:events";
import net from "node:net";
import path from "node:path";
import { expect } from "chai";
import { adminTokenFrom } from "../../cli/secrets.ts";
import { AdminClient } from "../../client/admin.ts";
import { ENV } from "../../common/api/deployment.ts";
import { eventually } from "../support/until.ts";
import { reservePorts } from "../support/real/free-ports.ts";
import { SingleNode } from "../support/real/single-node.ts";

describe("cluster: a node that leaves the ring", () => {
  const [old, successor] = [new SingleNode(), new SingleNode()];
  const admins: AdminClient[] = [];
  after(async () => {
    for (const admin of admins) admin.close();
    await Promise.all([old.remove(), successor.remove()]);
  });

  it("stops being ready and sheds all its connections while it still serves", async () => {
    const env = { [ENV.shutdownDelayMs]: "5000" };
    const [secret, redisPort] = [path.join(old.directory, "secret"), reservePorts([0])];
    await old.spawn({ env, settings: { "redis-listen": `127.0.0.1:${redisPort}` } });
    await old.waitUntilServing();
    await successor.spawn({
      env,
      settings: { "cluster-secret-file": secret, seeds: `127.0.0.1:${old.clientPort + 2}` },
    });
    const token = await adminTokenFrom(secret);
    admins.push(
      ...[old, successor].map(({ admin }) => new AdminClient({ endpoint: admin, token, timeoutMs: 30_000 })),
    );
    const admin = admins[0]!;
    const url = `http://127.0.0.1:${old.clientPort}/v1/kv/carts/ada`;
    await fetch(url, { method: "PUT", body: "apples" });
    const etag = (await fetch(url)).headers.get("etag")!;
    const watch = fetch(`${url}?wait_ms=60000`, { headers: { "if-none-match": etag } });
    const idle = (port: number, request: string) => {
      const socket = net.connect(port, "127.0.0.1").resume();
      socket.write(request);
      return once(socket, "close");
    };
    const closed = [
      idle(old.clientPort, "GET /v1/kv/carts/ada HTTP/1.1\r\nHost: localhost\r\n\r\n"),
      idle(redisPort, "PING\r\n"),
    ];
    await eventually(async () => {
      const [{ node, ring }, joining] = [await admin.status(), [(await admins[1]!.status()).node.id]];
      return admin.beginRingChange({
        changeId: "move",
        type: "replace",
        epoch: ring.epoch,
        joining,
        leaving: [node.id],
      });
    });

    await eventually(async () => !(await admin.readiness()).ready);
    expect((await watch).status).to.equal(304);
    await Promise.all(closed);
    const { status, headers } = await fetch(url);
    expect([status, headers.get("connection")]).to.deep.equal([200, "close"]);
    await eventually(async () => (await admin.status()).state === "left");
  });
});
