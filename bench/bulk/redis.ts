import { type ChildProcess, spawn } from "node:child_process";
import { once } from "node:events";
import { Redis } from "ioredis";
import { BENCH_PORT_OFFSET } from "../cluster.ts";

/** A Redis server to import from, with the state of a fleet of devices. */

export const REDIS_HASHES = 100_000;
const PORT = 6_379 + BENCH_PORT_OFFSET;

export class RedisServer {
  readonly url = `redis://127.0.0.1:${PORT}`;
  readonly #interrupted: AbortSignal;
  #process: ChildProcess | undefined;

  constructor(interrupted: AbortSignal) {
    this.#interrupted = interrupted;
  }

  /** Has the same hashes of six fields after every start. Rejects if the port is taken. */
  async start(): Promise<void> {
    const flags = ["--port", String(PORT), "--bind", "127.0.0.1", "--save", ""];
    this.#process = spawn("redis-server", flags, { stdio: "ignore" });
    await once(this.#process, "spawn");
    // Connections are refused until the server listens. The library gives up after twenty attempts.
    const client = new Redis(this.url, { retryStrategy: () => 500 }).on("error", () => undefined);
    try {
      if (!(await client.info("server")).includes(`process_id:${this.#process.pid}\r`))
        throw new Error(`another Redis server has port ${PORT}`);
      for (let first = 0; first < REDIS_HASHES; first += 1_000) {
        this.#interrupted.throwIfAborted();
        const ids = Array.from({ length: 1_000 }, (_, i) => first + i);
        await Promise.all(ids.map((id) => client.hset(`device:${id}`, deviceState(id))));
      }
    } finally {
      client.disconnect();
    }
  }

  async stop(): Promise<void> {
    if (this.#process?.kill() === true) await once(this.#process, "exit");
  }
}

function deviceState(id: number): Record<string, string | number> {
  return {
    model: `sensor-${id % 7}`,
    firmware: `2.${id % 13}.0`,
    site: `site-${id % 500}`,
    battery: id % 101,
    online: id % 2,
    seen: 1_790_000_000 + id,
  };
}
