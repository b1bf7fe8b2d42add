import { setTimeout as pause } from "node:timers/promises";
import type { Principal } from "../core/auth/acl.ts";
import { ownExpiryMs } from "../core/version/lifetime.ts";
import { toKeyword } from "./commands/command.ts";
import { scanAll } from "./commands/scan.ts";
import { BUCKETS, type KeyPage, Keyspace, type RedisBackend } from "./keyspace.ts";
import { RedisError } from "./resp.ts";
import { REDIS_VERSION } from "./session.ts";

/** The INFO command, which `redis-cli --stat` and monitoring agents read. */

interface InfoDeps {
  readonly node: RedisBackend;
  /** Reported as `loading`, which clients wait on. */
  readonly hasRing: () => boolean;
  readonly connections: () => number;
  readonly maxConnections: number;
  /** Called for an error that is a bug. */
  readonly onError: (error: unknown) => void;
}

type Fields = Readonly<Record<string, string | number>>;

interface DatabaseCount {
  keys: number;
  expires: number;
  ttlSumMs: number;
}

const ALL_SECTIONS: ReadonlySet<string> = new Set(["DEFAULT", "ALL", "EVERYTHING"]);
/** A count scans all databases, so the pause after it is this many times its duration. */
const RECOUNT_PAUSE_FACTOR = 50;
/** How long the INFO that starts a count waits for it. */
const COUNT_WAIT_MS = 500;

/** The keyspace is that of the cluster. All other figures are this node's, and none is invented. */
export class ServerInfo {
  readonly #deps: InfoDeps;
  connectionsReceived = 0;
  commandsProcessed = 0;
  errorReplies = 0;
  /** The last complete count. `startMs` is monotonic time. */
  #count:
    | { readonly databases: readonly DatabaseCount[]; readonly startMs: number; readonly hasGap: boolean }
    | undefined;
  /** Infinity while a count is running. */
  #recountAtMs = 0;

  constructor(deps: InfoDeps) {
    this.#deps = deps;
  }

  /** `args` names the sections. The keyspace lists only the databases that `principal` may read. */
  async report(args: readonly Buffer[], principal: Principal | undefined, library: string): Promise<Buffer> {
    const names = args.map(toKeyword);
    const isAll = names.length === 0 || names.some((name) => ALL_SECTIONS.has(name));
    const isWanted = (section: string): boolean => isAll || names.includes(section.toUpperCase());
    const sections = Object.entries(this.#nodeSections()).filter(([section]) => isWanted(section));
    // ioredis sends INFO whenever it connects, only to read `loading`. That must not start a scan.
    const isReadyCheck = names.length === 0 && library.startsWith("ioredis");
    if (isWanted("Keyspace") && !isReadyCheck) sections.push(...(await this.#keyspaceSections(principal)));
    const format = ([section, fields]: [string, Fields]): string =>
      [`# ${section}`, ...Object.entries(fields).map(([name, value]) => `${name}:${value}`), ""].join("\r\n");
    return Buffer.from(sections.map(format).join("\r\n"));
  }

  #nodeSections(): Record<string, Fields> {
    const { node, hasRing, connections, maxConnections } = this.#deps;
    const rss = process.memoryUsage.rss();
    const { user, system } = process.cpuUsage();
    return {
      Server: {
        redis_version: REDIS_VERSION,
        redis_mode: "standalone",
        process_id: process.pid,
        uptime_in_seconds: Math.floor(process.uptime()),
        uptime_in_days: Math.floor(process.uptime() / 86_400),
      },
      // There are no blocking commands.
      Clients: { connected_clients: connections(), maxclients: maxConnections, blocked_clients: 0 },
      Memory: {
        used_memory: rss,
        used_memory_human: `${(rss / 2 ** 20).toFixed(2)}M`,
        used_memory_rss: rss,
        maxmemory: 0,
        maxmemory_policy: "noeviction",
      },
      Persistence: { loading: hasRing() ? 0 : 1 },
      Stats: {
        total_connections_received: this.connectionsReceived,
        total_commands_processed: this.commandsProcessed,
        total_error_replies: this.errorReplies,
        evicted_keys: 0,
        keyspace_hits: node.lookups.hits,
        keyspace_misses: node.lookups.misses,
      },
      Replication: { role: "master", connected_slaves: 0 },
      CPU: { used_cpu_sys: (system / 1e6).toFixed(6), used_cpu_user: (user / 1e6).toFixed(6) },
      Cluster: { cluster_enabled: 0 },
    };
  }

  /** Empty until a count has completed. */
  async #keyspaceSections(principal: Principal | undefined): Promise<[string, Fields][]> {
    const readable = [...BUCKETS.keys()].filter((each) => principal?.hasPermission("read", BUCKETS[each]));
    if (readable.length > 0 && performance.now() >= this.#recountAtMs) {
      const waitMs = COUNT_WAIT_MS * this.#deps.node.timeoutScale;
      await Promise.race([this.#recount(principal!.name), pause(waitMs, undefined, { ref: false })]);
    }
    if (this.#count === undefined) return [];
    const fields: Record<string, string> = {};
    for (const database of readable) {
      const { keys, expires, ttlSumMs } = this.#count.databases[database]!;
      const averageTtlMs = Math.round(ttlSumMs / Math.max(1, expires));
      if (keys > 0) fields[`db${database}`] = `keys=${keys},expires=${expires},avg_ttl=${averageTtlMs}`;
    }
    // Parsers expect only databases in the section Keyspace.
    const ageSeconds = Math.floor((performance.now() - this.#count.startMs) / 1_000);
    return [
      ["Keyspace", fields],
      [
        "DynamoKV",
        { keyspace_age_in_seconds: ageSeconds, ...(this.#count.hasGap && { keyspace_incomplete: 1 }) },
      ],
    ];
  }

  /** If the scan fails, the last count remains, and its age shows that. */
  async #recount(user: string): Promise<void> {
    const { node, onError } = this.#deps;
    const startMs = performance.now();
    this.#recountAtMs = Infinity;
    const databases = BUCKETS.map(() => ({ keys: 0, expires: 0, ttlSumMs: 0 }));
    try {
      let hasGap = false;
      for (const [database, count] of databases.entries()) {
        const visit = async ({ records }: KeyPage): Promise<void> => {
          for (const { siblings } of records) {
            count.keys += 1;
            const expiresAtMs = ownExpiryMs(siblings[0]!.lifetime);
            if (expiresAtMs === Infinity) continue;
            count.expires += 1;
            count.ttlSumMs += Math.max(0, expiresAtMs - node.nowMs());
          }
        };
        const scanned = await scanAll(new Keyspace(node, database, user), visit, { projection: "metadata" });
        hasGap ||= scanned.hasGap;
      }
      this.#count = { databases, startMs, hasGap };
    } catch (error) {
      if (!(error instanceof RedisError)) onError(error);
    }
    const endMs = performance.now();
    this.#recountAtMs = endMs + RECOUNT_PAUSE_FACTOR * (endMs - startMs);
  }
}
