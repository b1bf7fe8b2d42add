import type { Readiness } from "../../../common/api/admin.ts";
import { LIVENESS_PATH } from "../../../common/api/deployment.ts";
import { adminHttpLimits } from "../limits.ts";
import { createServer, type HostPort, listen } from "../listen.ts";
import { NOT_READY_REASONS } from "./status.ts";

/**
 * Serves the probe port while the node opens its storage: live, and not ready. That can take minutes if a database
 * has to be repaired, and a node that is killed for it would start over each time.
 *
 * Resolves to a function that releases the port. Rejects with the system error, such as EADDRINUSE.
 */
export async function serveStartupProbes(address: HostPort): Promise<() => void> {
  const server = createServer(adminHttpLimits);
  server.maxConnections = adminHttpLimits.maxConnections;
  server.on("request", ({ url }, response) => {
    const isLiveness = url === LIVENESS_PATH;
    const starting: Readiness = { ready: false, reason: NOT_READY_REASONS.starting };
    response.writeHead(isLiveness ? 200 : 503, { "Content-Type": "application/json", Connection: "close" });
    response.end(JSON.stringify(isLiveness ? { live: true } : starting));
  });
  await listen(server, address);
  return () => void server.close();
}
