import type { Readiness } from "../../../common/api/admin.ts";
import { LIVENESS_PATH } from "../../../common/api/deployment.ts";
import { type HostPort, Listener } from "../../server/listener.ts";
import { Connections, enableFairParsing } from "../connections.ts";
import { adminHttpLimits } from "../limits.ts";
import { closeGracefully, createServer, listen } from "../listen.ts";
import { connectionState } from "../request.ts";
import { NOT_READY_REASONS } from "./status.ts";

const GRACE_MS = 1_000;

/**
 * Serves the probe port while the node opens its storage: live, and not ready. That can take minutes if a database
 * has to be migrated or repaired, and a node that is killed for it would start over each time.
 *
 * `describeWait` returns the reason to report, if there is a better one than that the node is starting.
 * Resolves to a function that releases the port. Rejects with the system error, such as EADDRINUSE.
 */
export async function serveStartupProbes(
  address: HostPort,
  describeWait: () => string | undefined,
): Promise<() => void> {
  const server = createServer(adminHttpLimits);
  // There are no metrics yet.
  const observer = { connectionRejected: () => undefined };
  enableFairParsing(server, observer);
  const connections = new Connections(server, adminHttpLimits, observer, { evictsAfterResponse: true });
  server.on("request", (request, response) => {
    connectionState(request.socket).recordRequest(request, response);
    const isLiveness = request.url === LIVENESS_PATH;
    const starting: Readiness = { ready: false, reason: describeWait() ?? NOT_READY_REASONS.starting };
    response.writeHead(isLiveness ? 200 : 503, { "Content-Type": "application/json", Connection: "close" });
    response.end(JSON.stringify(isLiveness ? { live: true } : starting));
  });
  await listen(server, address);
  return () => void closeGracefully(new Listener(server, { allowHalfOpen: true }), connections, GRACE_MS);
}
