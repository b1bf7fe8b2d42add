import { once } from "node:events";
import { type AddressInfo, connect, createServer, type Socket } from "node:net";
import { type FaultNode, PORTS } from "../../../support/real/fault-node.ts";

/**
 * One address for all nodes: a TCP proxy without health checks, which sends each new connection to the next node. A
 * Kubernetes Service does the same while its operator is down.
 */
export async function startBalancer(nodes: readonly FaultNode[]): Promise<{ url: string; close(): void }> {
  let connections = 0;
  const server = createServer({ noDelay: true }, (client) => {
    const { host } = nodes[connections++ % nodes.length]!;
    const node = connect({ host, port: PORTS.client, noDelay: true });
    forward(client, node);
    forward(node, client);
  });
  await once(server.listen(0, "127.0.0.1"), "listening");
  return { url: `http://127.0.0.1:${(server.address() as AddressInfo).port}`, close: () => server.close() };
}

/** Passes on a reset too, as packet forwarding does. */
function forward(from: Socket, to: Socket): void {
  from.on("error", () => (to.connecting || !to.writable ? to.destroy() : to.resetAndDestroy())).pipe(to);
}
