import { spawn } from "node:child_process";
import { once } from "node:events";
import { mkdtempSync, rmSync } from "node:fs";
import { type AddressInfo, connect, createServer, type Server } from "node:net";
import os from "node:os";
import path from "node:path";
import { Redis } from "ioredis";
import { eventually, until } from "../until.ts";
import { reservePorts } from "./free-ports.ts";

/** Real Redis or Valkey servers on free loopback ports. */

export interface RedisServer {
  readonly port: number;
  /** Is free for a TLS listener. */
  readonly tlsPort: number;
  readonly url: string;
  readonly client: Redis;
  stop(): Promise<void>;
}

export class RedisServers {
  readonly #running: RedisServer[] = [];
  readonly #proxies: Server[] = [];
  readonly #program: string;

  constructor(program = "redis-server") {
    this.#program = program;
  }

  async start(flags: (ports: { tlsPort: number }) => string[] = () => []): Promise<RedisServer> {
    const port = reservePorts([0]);
    const tlsPort = port + 2;
    const directory = mkdtempSync(path.join(os.tmpdir(), "dynamokv-redis-"));
    const common = [
      "--port",
      `${port}`,
      "--cluster-port",
      `${port + 1}`,
      "--bind",
      "127.0.0.1",
      "--save",
      "",
    ];
    const child = spawn(this.#program, [...common, ...flags({ tlsPort })], {
      cwd: directory,
      stdio: "ignore",
    });
    const client = new Redis(port, "127.0.0.1", { retryStrategy: () => 50 }).on("error", () => undefined);
    const stop = async (): Promise<void> => {
      client.disconnect();
      if (child.kill("SIGKILL")) await once(child, "exit");
      rmSync(directory, { recursive: true, force: true });
    };
    const server = { port, tlsPort, url: `redis://127.0.0.1:${port}`, client, stop };
    this.#running.push(server);
    await eventually(() => client.ping());
    return server;
  }

  /** Returns three primaries, and then a replica of the first. */
  async startCluster(): Promise<RedisServer[]> {
    const servers: RedisServer[] = [];
    for (let i = 0; i < 4; i++) {
      const server = await this.start(() => ["--cluster-enabled", "yes", "--repl-diskless-sync-delay", "0"]);
      await server.client.call("CLUSTER", "SET-CONFIG-EPOCH", i + 1);
      if (i < 3)
        await server.client.call("CLUSTER", "ADDSLOTSRANGE", 5_462 * i, Math.min(5_462 * i + 5_461, 16_383));
      for (const { port } of servers)
        await server.client.call("CLUSTER", "MEET", "127.0.0.1", port, port + 1);
      servers.push(server);
    }
    const primary = await servers[0]!.client.cluster("MYID");
    await eventually(() => servers[3]!.client.cluster("REPLICATE", primary));
    for (const { client } of servers)
      await until(async () => (await client.cluster("INFO")).includes("cluster_state:ok"));
    return servers;
  }

  /**
   * Returns the port of a proxy that forwards to the server, but runs `action` before the nth request that has `word`.
   * It drops the connection if that returns true.
   */
  async intercept(
    target: { port: number },
    word: string,
    nth: number,
    action: () => Promise<unknown>,
  ): Promise<number> {
    let seen = 0;
    const proxy = createServer((socket) => {
      const server = connect(target.port, "127.0.0.1").on("error", () => socket.destroy());
      server.pipe(socket);
      const forward = async () => {
        for await (const chunk of socket) {
          if (chunk.includes(word) && ++seen === nth && (await action()) === true) return;
          server.write(chunk);
        }
      };
      void forward()
        .catch(() => undefined)
        .finally(() => server.destroy());
    }).listen(0, "127.0.0.1");
    this.#proxies.push(proxy);
    await once(proxy, "listening");
    return (proxy.address() as AddressInfo).port;
  }

  /** Makes the clients of one shard of the Cluster `nodes` go through `intercept`, for its nth SCAN. */
  async interceptShard(
    nodes: readonly RedisServer[],
    shard: RedisServer,
    nth: number,
    action: () => Promise<unknown>,
  ): Promise<void> {
    const port = await this.intercept(shard, "SCAN", nth, action);
    await shard.client.config("SET", "cluster-announce-port", port);
    for (const { client } of nodes)
      await until(async () => (await client.cluster("SLOTS")).some(([, , primary]) => primary![1] === port));
  }

  async stopAll(): Promise<void> {
    for (const proxy of this.#proxies.splice(0)) proxy.close();
    await Promise.all(this.#running.splice(0).map((server) => server.stop()));
  }
}
