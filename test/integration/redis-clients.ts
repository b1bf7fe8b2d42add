import { Redis } from "ioredis";
import { useSharedCluster } from "./shared-cluster.ts";

interface ClientOptions {
  readonly db?: number;
  readonly username?: string;
  readonly password?: string;
}

/** Gives the enclosing `describe` the shared cluster, and connections that end with each test. Nodes count from 1. */
export function useRedisClients() {
  const harness = useSharedCluster();
  const open: Redis[] = [];

  afterEach(() => {
    for (const client of open.splice(0)) client.disconnect();
  });

  function portOf(node: number): number {
    return Number(harness.nodes(node).at(-1)!.redis.split(":")[1]);
  }

  function connect(port: number, options: ClientOptions = {}): Redis {
    const client = new Redis(port, { maxRetriesPerRequest: 0, ...options });
    client.on("error", () => undefined);
    open.push(client);
    return client;
  }

  return { harness, portOf, connect };
}
