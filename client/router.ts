import { createHash } from "node:crypto";
import { CLUSTER_HEADER, type RoutingTable } from "../common/api/http.ts";
import { parseEndpoint } from "./endpoints.ts";
import { DynamoError } from "./errors.ts";
import { type HttpConnections, TransportError, mergeHeaders } from "./http.ts";

/**
 * Sends a call's first attempt straight to an owner of its key, which saves a hop (Dynamo §6.4). The rules are under
 * "Rules for routing" in docs/clients.md. No call waits for the table or for a probe.
 */

const REFRESH_MS = 5_000;
/** For a cluster in which every node owns every key. */
const SLOW_REFRESH_MS = 60_000;
const MAX_TABLE_AGE_MS = 10_000;
const PROBE_MS = 2_000;
/** The members share this many attempts in flight equally, which bounds the client's connections. */
const MAX_ROUTED = 200;
/** A key is hot after this many gets. The counts start over with each table, and after MAX_COUNTED keys. */
const HOT_GETS = 8;
const MAX_COUNTED = 1_024;
/** The application is warned once this many probes and fetches have failed, with no routed call between them. */
const WARN_AFTER = 3;
export const KEY_PATH = /^\/v1\/(?:kv|items)\/([^/]+)\/([^/]+)/;

type Headers = Readonly<Record<string, string>>;

interface Member {
  readonly endpoint: string;
  /** A suspended member is being probed, or has failed. The next table makes it unknown again. */
  state: "unknown" | "suspended" | "ready";
  inFlight: number;
}

interface Table {
  readonly headers: Headers;
  readonly expiresMs: number;
  readonly members: ReadonlyMap<string, Member>;
  /** For each partition, its first reachable owner, and those for plain requests. */
  readonly owners: readonly { readonly first: Member | undefined; readonly nearby: readonly Member[] }[];
  /** The number of recent gets, by the top 16 bits of the key's position. */
  readonly gets: Map<number, number>;
}

/** Where one attempt goes. */
export interface Route {
  readonly endpoint: string;
  readonly headers: Headers;
  /** Call this once, when the attempt has ended in whatever way. */
  release(): void;
  /** Records the attempt's error, and returns whether the call should go on to the configured endpoints. */
  record(error: DynamoError): boolean;
}

interface RouterDeps {
  /** Fetches the table from the configured endpoints. It need not check the result. */
  readonly load: () => Promise<RoutingTable>;
  readonly connections: HttpConnections;
  readonly getHeaders: () => { readonly headers: Headers };
}

export class Router {
  readonly #deps: RouterDeps;
  readonly #endpoints: readonly URL[];
  readonly #scheme: string;
  #table: Table | undefined;
  #refreshAtMs = 0;
  #failures = 0;
  #hasWarned = false;

  /**
   * Returns undefined if an endpoint has a path, and so is a proxy's, or if a password would go to the members in the
   * clear: an http endpoint may be a sidecar that adds TLS.
   *
   * @param endpoints the configured ones
   */
  static create(deps: RouterDeps, endpoints: readonly URL[], hasPassword: boolean): Router | undefined {
    const isTls = endpoints.some(({ protocol }) => protocol === "https:");
    if (endpoints.some(({ pathname }) => pathname !== "/") || (hasPassword && !isTls)) return undefined;
    return new Router(deps, endpoints, isTls ? "https" : "http");
  }

  private constructor(deps: RouterDeps, endpoints: readonly URL[], scheme: string) {
    this.#deps = deps;
    this.#endpoints = endpoints;
    this.#scheme = scheme;
  }

  /** Returns undefined if the call should start at the configured endpoints. */
  route(call: {
    readonly method: string;
    readonly path: string;
    readonly query: string;
    readonly headers: Headers;
  }): Route | undefined {
    const [, bucket, key] = KEY_PATH.exec(call.path) ?? [];
    if (bucket === undefined || key === undefined) return undefined;
    if (performance.now() >= this.#refreshAtMs) void this.#refresh();
    const table = this.#table;
    if (table === undefined || performance.now() >= table.expiresMs) return undefined;
    const position = positionOf(decode(bucket), decode(key));
    const { first, nearby = [] } = table.owners[partitionOf(position, table.owners.length)] ?? {};
    // Other owners would forward the conditional requests of a busy key to the first.
    const isConditional =
      "If-Match" in call.headers || "If-None-Match" in call.headers || call.query.includes("consistent=true");
    const isGet = call.method === "GET" || call.method === "HEAD";
    const turn = isGet && !isConditional ? countGet(table.gets, partitionOf(position, 65_536)) : 0;
    const member = isConditional ? first : nearby[turn % nearby.length];
    if (member?.state === "unknown") void this.#probe(member, table.headers);
    if (
      member?.state !== "ready" ||
      member.inFlight >= Math.max(1, Math.floor(MAX_ROUTED / table.members.size))
    )
      return undefined;
    member.inFlight += 1;
    this.#failures = 0;
    return {
      endpoint: member.endpoint,
      headers: table.headers,
      // undici frees a connection only in the next iteration of the event loop. Until then it would open another.
      release: () => void setImmediate(() => (member.inFlight -= 1)),
      record: (error) => this.#record(member, error),
    };
  }

  #record(member: Member, error: DynamoError): boolean {
    if (error.code === "stamp_refused") return false;
    // The member stays in use, because forwarding would only add to an overload.
    if (error.code === "overloaded") return true;
    if (!error.retriable && error.code !== "misdirected_request" && error.code !== "invalid_response")
      return false;
    // If the path to all members is cut, calls must not find that out by waiting for each of them.
    if (error.code === "timeout")
      for (const other of this.#table?.members.values() ?? [])
        if (other.state === "ready") other.state = "unknown";
    member.state = "suspended";
    return true;
  }

  async #probe(member: Member, headers: Headers): Promise<void> {
    member.state = "suspended";
    try {
      const { status } = await this.#deps.connections.send({
        method: "HEAD",
        endpoint: member.endpoint,
        path: "/v1/time",
        headers: mergeHeaders(this.#deps.getHeaders().headers, headers),
        body: undefined,
        timeoutMs: PROBE_MS,
        signal: undefined,
        isBackground: true,
      });
      if (status !== 200) return this.#countFailure(`${member.endpoint} returned status ${status}`);
      member.state = "ready";
      this.#failures = 0;
    } catch (error) {
      // It stays suspended.
      if (!isAborted(error)) this.#countFailure((error as Error).message);
    }
  }

  #countFailure(reason: string): void {
    if (++this.#failures < WARN_AFTER || this.#hasWarned) return;
    this.#hasWarned = true;
    process.emitWarning(
      `DynamoKV: routing does not work, so calls take an extra hop (${reason}). Let this client reach the nodes' ` +
        "own addresses, or switch routing off.",
      { code: "DYNAMOKV_ROUTING" },
    );
  }

  async #refresh(): Promise<void> {
    this.#refreshAtMs = Infinity;
    let delayMs = REFRESH_MS;
    try {
      const table = await this.#deps.load();
      const savesHops = table.members.length > table.replicas;
      this.#table = savesHops ? this.#index(table) : undefined;
      if (!savesHops) delayMs = SLOW_REFRESH_MS;
    } catch (error) {
      // Calls work without a table. If the endpoints are really failing, the calls report that.
      this.#table = undefined;
      if (!isAborted(error)) this.#countFailure(`no routing table: ${(error as Error).message}`);
    }
    this.#refreshAtMs = performance.now() + delayMs;
  }

  /** Throws if the table is malformed, or if FIPS mode forbids MD5. */
  #index({ clusterId, zone, members, owners }: RoutingTable): Table {
    positionOf(new Uint8Array(), new Uint8Array());
    const byAddress = new Map<string, Member>();
    for (const { address } of members.filter((each) => each.address !== "")) {
      const endpoint = parseEndpoint(`${this.#scheme}://${address}`);
      const member = this.#table?.members.get(address) ?? { endpoint, state: "unknown", inFlight: 0 };
      if (member.state === "suspended") member.state = "unknown";
      byAddress.set(address, member);
    }
    const listed = members.filter(({ address }) => this.#endpoints.some(({ host }) => host === address));
    const zones = new Set([zone, ...listed.map((each) => each.zone)]);
    return {
      headers: { [CLUSTER_HEADER]: clusterId },
      expiresMs: performance.now() + MAX_TABLE_AGE_MS,
      members: byAddress,
      gets: new Map(),
      owners: owners.map((indexes) => {
        const usable = indexes
          .map((i) => members[i]!)
          .filter((each) => each.reachable && each.address !== "");
        const inZone = usable.filter((each) => zones.has(each.zone));
        return {
          first: usable[0] && byAddress.get(usable[0].address),
          nearby: (inZone.length > 0 ? inZone : usable).map((each) => byAddress.get(each.address)!),
        };
      }),
    };
  }
}

/** Returns 0 unless the key is hot, and then a number that rises with each get. */
function countGet(gets: Map<number, number>, position: number): number {
  if (gets.size >= MAX_COUNTED) gets.clear();
  const count = (gets.get(position) ?? 0) + 1;
  gets.set(position, count);
  return Math.max(0, count - HOT_GETS);
}

/** Whether the client has been closed. */
function isAborted(error: unknown): boolean {
  if (error instanceof TransportError) return error.reason === "aborted";
  return error instanceof DynamoError && error.code === "aborted";
}

/** A path segment can stand for any bytes, which `decodeURIComponent` would refuse. */
function decode(segment: string): Uint8Array {
  const latin1 = segment.replace(/%(..)/g, (_, hex: string) => String.fromCharCode(Number.parseInt(hex, 16)));
  return Buffer.from(latin1, "latin1");
}

/**
 * A key's position on the ring: the MD5 of the bucket length (LEB128 varint), the bucket and the key (Dynamo
 * §4.2). A test checks that this matches the nodes (node/core/ring/ring.ts). A mismatch would only cost a
 * hop, because every node serves every key.
 */
export function positionOf(bucket: Uint8Array, key: Uint8Array): Uint8Array {
  return createHash("md5").update(varint(bucket.length)).update(bucket).update(key).digest();
}

/** The top bits of the position. `partitionCount` is a power of two, up to 65,536. */
export function partitionOf(position: Uint8Array, partitionCount: number): number {
  return Math.floor((((position[0]! << 8) | position[1]!) * partitionCount) / 65_536);
}

function varint(value: number): Uint8Array {
  const bytes: number[] = [];
  let rest = value;
  while (rest >= 0x80) {
    bytes.push((rest % 0x80) | 0x80);
    rest = Math.floor(rest / 0x80);
  }
  bytes.push(rest);
  return Uint8Array.from(bytes);
}
