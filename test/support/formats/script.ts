import { hash, randomUUID } from "node:crypto";
import type { RoutingTable } from "../../../common/api/http.ts";
import type { Api, HttpRequest, Reply, Request } from "./api.ts";

/** What a client does after the upgrade with something that it has held since before. */
export interface Sequel {
  readonly about: string;
  readonly writes: readonly SequelWrite[];
  readonly read: Request;
  /** What `read` must then return: the sorted values of the key, or a Redis reply. */
  readonly result: unknown;
}

export interface SequelWrite {
  readonly request: Request;
  /** The default is any 2xx. */
  readonly status?: number;
  /** An earlier fencing token, which that of the response must exceed. */
  readonly tokenAbove?: string;
}

export interface Options {
  readonly query?: string;
  readonly context?: string | undefined;
  readonly type?: string;
  readonly headers?: Readonly<Record<string, string>>;
}

/** `name` is BUCKET/KEY or BUCKET/KEY/SORT, percent-encoded. */
function request(method: string, name: string, body: string | undefined, options: Options): HttpRequest {
  const { query, context, type = "text/plain" } = options;
  const headers = {
    ...(body !== undefined && { "content-type": type }),
    ...(context !== undefined && { "x-dynamo-context": context }),
    ...(method !== "GET" && { "x-dynamo-request-id": randomUUID() }),
    ...options.headers,
  };
  const path = `/v1/${name.split("/").length > 2 ? "items" : "kv"}/${name}${query ? `?${query}` : ""}`;
  return { method, path, headers, ...(body !== undefined && { body }) };
}

export function get(name: string, options: Options = {}): HttpRequest {
  return request("GET", name, undefined, options);
}

/** An object is sent as JSON. */
export function put(name: string, value: string | object, options: Options = {}): HttpRequest {
  return typeof value === "string"
    ? request("PUT", name, value, options)
    : request("PUT", name, JSON.stringify(value), { type: "application/json", ...options });
}

export function remove(name: string, options: Options = {}): HttpRequest {
  return request("DELETE", name, undefined, options);
}

export function renew(name: string, ttlSeconds: number): HttpRequest {
  return request("PATCH", name, undefined, { query: `ttl_s=${ttlSeconds}` });
}

export function update(name: string, operations: readonly object[], options: Options = {}): HttpRequest {
  return request("POST", name, JSON.stringify({ operations }), { type: "application/json", ...options });
}

/** Adds to the field `n` of a document. */
export function increment(name: string, by: number, options: Options = {}): HttpRequest {
  return update(name, [{ op: "increment", path: ["n"], by }], options);
}

export function withHeaders(base: HttpRequest, headers: Readonly<Record<string, string>>): HttpRequest {
  return { ...base, headers: { ...base.headers, ...headers } };
}

/** The same request for a node that reaches no other. */
export function alone(base: HttpRequest): HttpRequest {
  const hasRead = base.headers?.["x-dynamo-context"] === undefined;
  return { ...base, path: `${base.path}${base.path.includes("?") ? "&" : "?"}w=1${hasRead ? "&r=1" : ""}` };
}

export function contextOf({ headers, body }: Reply): string {
  return headers["x-dynamo-context"] ?? body.context!;
}

/** Runs histories against a cluster, and collects what to ask that cluster after an upgrade. */
export class Script {
  readonly sequels: Sequel[] = [];
  /** The node that gets the requests. */
  api: Api;
  readonly #reads = new Map<string, Request>();
  /** Fetched once, because a node that has restarted does not know the address of one that is down. */
  #ring: RoutingTable | undefined;

  constructor(api: Api) {
    this.api = api;
  }

  get reads(): Request[] {
    return [...this.#reads.values()];
  }

  addReads(...reads: Request[]): void {
    for (const read of reads) this.#reads.set(JSON.stringify(read), read);
  }

  /** Sends the requests in order, adds a read of each key, and returns the last reply. Rejects if one fails. */
  async run(...requests: [Request, ...Request[]]): Promise<Reply> {
    let reply: Reply | undefined;
    for (const each of requests) {
      reply = await this.api.call(each);
      if ("path" in each) this.addReads({ method: "GET", path: each.path.split("?")[0]! });
    }
    return reply!;
  }

  /** Reads a key, and returns its context. */
  async context(name: string): Promise<string> {
    return contextOf(await this.run(get(name)));
  }

  later(about: string, writes: readonly (Request | SequelWrite)[], read: Request, result: unknown): void {
    const steps = writes.map((write) => ("request" in write ? write : { request: write }));
    this.sequels.push({ about, writes: steps, read, result });
  }

  /** The first attempt and the retry of a request that is first sent now. */
  async attempts(base: HttpRequest): Promise<[first: HttpRequest, retry: HttpRequest]> {
    const { headers } = await this.api.call({ method: "GET", path: "/v1/time" });
    const first = withHeaders(base, { "x-dynamo-first-sent-ms": headers["x-dynamo-time-ms"]! });
    return [first, withHeaders(first, { "x-dynamo-attempt": "2" })];
  }

  /** Extends BUCKET/KEY to a name whose owners include the nodes with these client ports. */
  async ownedBy(name: string, ports: readonly number[]): Promise<string> {
    this.#ring ??= (await this.api.call({ method: "GET", path: "/v1/ring" })).body as unknown as RoutingTable;
    const { partitions, members, owners } = this.#ring;
    const [bucket, key] = name.split("/") as [string, string];
    for (let i = 0; i < MAX_NAMES; i++) {
      const position = hash("md5", `${String.fromCharCode(bucket.length)}${bucket}${key}-${i}`, "buffer");
      const partition = Math.floor((position.readUInt32BE() / 2 ** 32) * partitions);
      const found = owners[partition]!.map((member) => Number(members[member]!.address.split(":")[1]));
      if (ports.every((port) => found.includes(port))) return `${name}-${i}`;
    }
    throw new Error(`no partition has owners with the ports ${ports.join(" and ")}`);
  }
}

const MAX_NAMES = 1_000;
