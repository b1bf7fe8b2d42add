import { once } from "node:events";
import http, { type IncomingMessage } from "node:http";
import { json, text } from "node:stream/consumers";
import { adminTokenFrom, clusterPasswordFrom } from "../../../cli/secrets.ts";
import { CLUSTER_USER } from "../../../common/api/credentials.ts";
import { openRedis } from "../api/redis-client.ts";

/**
 * Requests as plain data, which a fixture can hold and a node of any version can answer. They bypass the client
 * library, which knows only today's nodes.
 */
export interface HttpRequest {
  readonly method: string;
  /** With the query. A path under /admin goes to the admin port. */
  readonly path: string;
  readonly headers?: Readonly<Record<string, string>>;
  /** Latin-1, which can hold any bytes. */
  readonly body?: string;
}

export interface RedisRequest {
  readonly redis: readonly string[];
}

export type Request = HttpRequest | RedisRequest;

export interface Reply {
  /** 200 for a Redis command. */
  readonly status: number;
  readonly headers: Readonly<Record<string, string>>;
  readonly body: Body;
}

/** The fields of JSON responses that the fixtures use. A Redis reply is in `reply`. */
export interface Body {
  readonly siblings?: readonly Sibling[];
  readonly records?: readonly Body[];
  readonly items?: readonly Body[];
  readonly bucket?: string;
  readonly key?: string;
  readonly sort?: string;
  readonly context?: string;
  readonly etag?: string;
  readonly next?: string;
  readonly more?: boolean;
  readonly caughtUp?: boolean;
  readonly error?: { readonly code: string };
  readonly [field: string]: unknown;
}

export interface Sibling {
  /** Base64. */
  readonly value: string;
  readonly contentType: string;
  readonly modified: string;
  readonly expires?: string;
  readonly renewableUntil?: string;
}

export interface Ports {
  readonly client: number;
  readonly admin: number;
  readonly redis: number;
}

const SIBLINGS_TYPE = "application/vnd.dynamokv.siblings+json";
const TIMEOUT_MS = 30_000;

export function basicAuthorization(user: string, password: string): string {
  return `Basic ${btoa(`${user}:${password}`)}`;
}

/** The public interfaces of one node on loopback, used with all permissions unless a request has credentials. */
export class Api {
  readonly #ports: Ports;
  readonly #secretFile: string;

  constructor(ports: Ports, secretFile: string) {
    this.#ports = ports;
    this.#secretFile = secretFile;
  }

  /** Rejects if the node does not respond within 30 s, or a Redis command fails. */
  send(request: Request): Promise<Reply> {
    return "redis" in request ? this.#sendRedis(request) : this.#sendHttp(request);
  }

  /** Like `send`, but also rejects unless the status is 2xx. */
  async call(request: Request): Promise<Reply> {
    const reply = await this.send(request);
    if (reply.status >= 300) throw new Error(`${JSON.stringify(request)}: ${JSON.stringify(reply)}`);
    return reply;
  }

  /** The sum of a metric over all its labels. */
  async metric(name: string): Promise<number> {
    const lines = (await text(await this.#open({ method: "GET", path: "/metrics" }, true))).split("\n");
    const samples = lines.filter((line) => line.split(/[ {]/)[0] === name);
    return samples.reduce((sum, line) => sum + Number(line.split(" ").at(-1)), 0);
  }

  async #sendHttp(request: HttpRequest): Promise<Reply> {
    const response = await this.#open(request, /^\/(?:admin|readyz)/.test(request.path));
    const headers = response.headers as Record<string, string>;
    const isJson = headers["content-type"]?.includes("json") === true && response.statusCode !== 304;
    const body = isJson ? ((await json(response)) as Body) : { text: await text(response) };
    return { status: response.statusCode!, headers, body };
  }

  async #open({ method, path, headers, body }: HttpRequest, isAdmin: boolean): Promise<IncomingMessage> {
    const authorization = isAdmin
      ? `Bearer ${await adminTokenFrom(this.#secretFile)}`
      : basicAuthorization(CLUSTER_USER, clusterPasswordFrom(this.#secretFile));
    const defaults = { authorization, accept: SIBLINGS_TYPE };
    const request = http.request({
      host: "127.0.0.1",
      port: isAdmin ? this.#ports.admin : this.#ports.client,
      method,
      path,
      // An empty header removes the default.
      headers: Object.fromEntries(Object.entries({ ...defaults, ...headers }).filter(([, value]) => value)),
      agent: false,
      signal: AbortSignal.timeout(TIMEOUT_MS),
    });
    request.end(body === undefined ? undefined : Buffer.from(body, "latin1"));
    return ((await once(request, "response")) as [IncomingMessage])[0];
  }

  async #sendRedis({ redis: [command, ...args] }: RedisRequest): Promise<Reply> {
    const password = clusterPasswordFrom(this.#secretFile);
    const url = `redis://${CLUSTER_USER}:${password}@127.0.0.1:${this.#ports.redis}`;
    const redis = openRedis(url, { commandTimeout: TIMEOUT_MS });
    try {
      await once(redis, "ready");
      return { status: 200, headers: {}, body: { reply: await redis.call(command!, ...args) } };
    } finally {
      redis.disconnect();
    }
  }
}
