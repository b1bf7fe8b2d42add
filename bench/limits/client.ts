import { setMaxListeners } from "node:events";
import { Redis } from "ioredis";

/** Sends requests to the nodes of a cluster, and counts their outcomes. */

export interface HttpRequest {
  readonly body?: string | Buffer;
  readonly headers?: Readonly<Record<string, string>>;
  /** Taken modulo the number of nodes. */
  readonly node?: number;
}

export type RedisCommand = readonly (string | Buffer)[];

export class Client {
  /** By HTTP status or Redis error code. */
  readonly outcomes = new Map<string, number>();
  readonly #endpoints: readonly string[];
  readonly #redisPorts: readonly number[];
  readonly #signal: AbortSignal;

  constructor(endpoints: readonly string[], redisPorts: readonly number[], signal: AbortSignal) {
    this.#endpoints = endpoints;
    this.#redisPorts = redisPorts;
    this.#signal = signal;
    setMaxListeners(0, signal);
  }

  /** `path` follows /v1/. Returns the headers of the response, whose body is discarded. */
  async http(method: string, path: string, { body, headers, node = 0 }: HttpRequest = {}): Promise<Headers> {
    const endpoint = this.#endpoints[node % this.#endpoints.length]!;
    const url = `http://${endpoint}/v1/${path}${path.includes("?") ? "&" : "?"}timeout_ms=10000`;
    try {
      const response = await fetch(url, {
        method,
        headers: { "Content-Type": "application/json", ...headers },
        body: body ?? null,
        signal: AbortSignal.any([this.#signal]),
      });
      await response.body?.pipeTo(new WritableStream());
      this.#count(String(response.status));
      return response.headers;
    } catch {
      this.#count("no response");
      return new Headers();
    }
  }

  /** Sends the commands as one pipeline on a new connection. Of a transaction, only EXEC is counted. */
  async redis(commands: readonly RedisCommand[], node = 0): Promise<void> {
    const port = this.#redisPorts[node % this.#redisPorts.length]!;
    const redis = new Redis(port, "127.0.0.1", { enableReadyCheck: false, retryStrategy: () => null });
    const disconnect = (): void => redis.disconnect();
    redis.on("error", disconnect);
    this.#signal.addEventListener("abort", disconnect);
    const outcomes = await Promise.all(
      commands.map(([name, ...args]) =>
        redis.callBuffer(String(name), args).then(
          (reply) =>
            Array.isArray(reply) ? (reply as unknown[]).find((each) => each instanceof Error) : "OK",
          (error: unknown) => error,
        ),
      ),
    );
    disconnect();
    for (const outcome of commands[0]![0] === "MULTI" ? outcomes.slice(-1) : outcomes)
      this.#count(
        outcome instanceof Error ? (/^[A-Z]{3,}/.exec(outcome.message)?.[0] ?? "no response") : "OK",
      );
  }

  #count(outcome: string): void {
    this.outcomes.set(outcome, (this.outcomes.get(outcome) ?? 0) + 1);
  }
}
