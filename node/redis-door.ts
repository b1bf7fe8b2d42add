import type { NodeConfig } from "./config/node-config.ts";
import type { DynamoNode } from "./core/dynamo-node.ts";
import type { ClientServer } from "./http/kv/client-server.ts";
import type { SignIns } from "./http/kv/sign-ins.ts";
import type { HttpLimits } from "./http/server/http-limits.ts";
import type { RedisObserver } from "./redis/redis-connection.ts";
import { RedisServer } from "./redis/redis-server.ts";

/** The port for Redis clients, put together from the parts of a running node. */
export function redisServer({
  node,
  clients,
  signIns,
  limits,
  config: { settings, redisAddress: address },
  observer,
}: {
  readonly node: DynamoNode;
  readonly clients: ClientServer;
  readonly signIns: SignIns;
  readonly limits: Pick<HttpLimits, "valueBytesMax" | "connectionsMax">;
  readonly config: Pick<NodeConfig, "settings" | "redisAddress">;
  readonly observer: RedisObserver;
}): RedisServer {
  const nowMs = (): number => node.clusterClock.nowMs();
  return new RedisServer({
    node: {
      service: node,
      change: (request) => node.change(request),
      admission: clients.admission,
      ownersNeeded: () => {
        // All partitions have the same number of owners. A small ring has fewer than N.
        const owners = node.ring.current() === undefined ? 0 : node.ring.routes(0).read.owners.length;
        return { pr: Math.min(settings.readQuorum, owners), pw: Math.min(settings.writeQuorum, owners) };
      },
      valueBytesMax: limits.valueBytesMax,
      walkMsMax: settings.requestTimeoutMsMax,
      nowMs,
    },
    signIns,
    servesRing: () => node.ring.current() !== undefined,
    nowMs,
    address,
    isCutOff: () => {
      if (node.ring.standing() === "left") return true;
      const members = node.ring.current()?.members ?? [];
      return 2 * members.filter(({ id }) => node.membership.isHealthy(id)).length <= members.length;
    },
    observer,
    connectionsMax: limits.connectionsMax,
  });
}
