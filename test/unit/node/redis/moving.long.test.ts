import { once } from "node:events";
import net, { type AddressInfo, type Socket } from "node:net";
import { expect } from "chai";
import { createClient } from "redis";
import { certificate } from "../../../support/certificates.ts";
import { until } from "../../../support/until.ts";
import { RedisHarness } from "../../../support/api/redis-harness.ts";

describe("node-redis after MOVING", () => {
  for (const scheme of ["redis", "rediss"])
    it(`recovers from a lost connection, with ${scheme}://`, async () => {
      const sockets: Socket[] = [];
      const balancer = net.createServer((socket) => {
        const upstream = net.connect((sockets.length === 0 ? stopping : staying).port, "127.0.0.1");
        for (const each of [socket, upstream]) sockets.push(each.on("error", () => undefined));
        socket.pipe(upstream).pipe(socket);
      });
      await once(balancer.listen(0, "127.0.0.1"), "listening");
      const address = `localhost:${(balancer.address() as AddressInfo).port}`;
      const [stopping, staying] = [new RedisHarness({ address }), new RedisHarness({ address })];
      const pair = certificate("first");
      await Promise.all([stopping.start(pair), staying.start(pair)]);
      const tls = scheme === "rediss" ? { socket: { tls: true as const, ca: pair.ca } } : {};
      const client = createClient({ url: `${scheme}://${address}`, ...tls }).on("error", () => undefined);
      try {
        await client.connect();
        stopping.server.drain(0);
        await until("the client has moved", () => stopping.server.connections === 0);
        await client.set("a", "tea");
        for (const socket of sockets) socket.destroy();
        await once(client, "error");
        expect(await client.get("a")).to.equal("tea");
      } finally {
        client.destroy();
        for (const socket of sockets) socket.destroy();
        balancer.close();
        await Promise.all([stopping.stop(), staying.stop()]);
      }
    });
});
