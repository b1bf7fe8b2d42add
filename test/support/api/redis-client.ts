import { Redis } from "ioredis";

/** Opens a client that reconnects, but neither follows redirects nor retries or queues commands. */
export function openRedis(url: string, options: { readonly commandTimeout?: number } = {}): Redis {
  return new Redis(url, {
    maintNotifications: "disabled",
    maxRetriesPerRequest: 0,
    enableOfflineQueue: false,
    retryStrategy: () => 200,
    ...options,
  }).on("error", () => undefined);
}
