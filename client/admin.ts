import { randomUUID } from "node:crypto";
import type { AdminPreferenceList, Readiness } from "../common/api/admin.ts";
import type { AccessRules, AccessVersion } from "../common/api/auth.ts";
import { READINESS_PATH } from "../common/api/deployment.ts";
import { REQUEST_ID_HEADER } from "../common/api/http.ts";
import type { AdminReplica } from "../common/api/replicas.ts";
import type { RingChangeProgress, RingPlan } from "../common/api/ring.ts";
import {
  buildRequest,
  ROUTE_NAMES,
  type RouteArguments,
  type RouteName,
  type RouteRequest,
  type RouteResponse,
  ROUTES,
} from "../common/api/routes.ts";
import { parseEndpoint, secureEndpoints } from "./endpoints.ts";
import { DynamoError } from "./errors.ts";
import {
  type HttpResponse,
  errorFromResponse,
  errorFromTransport,
  TransportError,
  getHeader,
  HttpConnections,
  isObject,
  parseJson,
  namePath,
} from "./http.ts";
import { type Key, type Name, toBucketKey } from "./options.ts";

/** Client for a node's admin API, and helpers that fail over between several nodes. */

interface AdminRequest extends RouteRequest {
  /** Status codes that count as success. Default: 200. */
  readonly expected?: readonly number[];
  readonly headers?: Readonly<Record<string, string>>;
  /** Whether anyone may send this request. If so, credentials are omitted unless TLS protects them. */
  readonly isPublic: boolean;
}

interface AdminResponse<Body> {
  readonly parsed: Body;
  readonly response: HttpResponse;
}

/**
 * Options for a client of one node's admin port. Each response is that node's own view of the cluster, so
 * calls are never retried on another node. All calls reject with DynamoError.
 */
export interface AdminClientOptions {
  /** For example "http://127.0.0.1:9081". */
  readonly endpoint: string;
  /** The token that is derived from the cluster secret. See common/api/credentials.ts. */
  readonly token?: string | undefined;
  /**
   * Returns the user to authenticate as if there is no token. Writes, `access` and all reads over TLS require an
   * administrator. `replica` and `partitions` require permission to read the data.
   */
  readonly credentials?: () => { readonly user?: string | undefined; readonly password?: string | undefined };
  readonly timeoutMs: number;
  /** See `DynamoClientOptions.ca`. */
  readonly ca?: string | undefined;
  /** The host name to verify the node's certificate against. Default: the endpoint's host. */
  readonly servername?: string | undefined;
}

type RouteMethods = {
  [Route in RouteName]: (...params: RouteArguments<Route>) => Promise<RouteResponse<Route>>;
};

// oxlint-disable-next-line typescript/no-unsafe-declaration-merging -- the static block adds these methods
export interface AdminClient extends Omit<
  RouteMethods,
  "preferenceList" | "replica" | "ringChangeProgress" | "access" | "setAccess"
> {}

/**
 * Has one method for each route of common/api/routes.ts, which describes them. The class declares only the methods that
 * convert their arguments or results.
 */
export class AdminClient {
  static {
    for (const name of ROUTE_NAMES.filter((each) => !(each in this.prototype)))
      Object.assign(this.prototype, {
        async [name](this: AdminClient, params?: object): Promise<object> {
          return (await this.#call(name, params)).parsed;
        },
      });
  }

  readonly endpoint: string;
  readonly #token: string | undefined;
  readonly #credentials: AdminClientOptions["credentials"];
  readonly #timeoutMs: number;
  readonly #connections: HttpConnections;

  constructor(options: AdminClientOptions) {
    this.endpoint = parseEndpoint(secureEndpoints([options.endpoint], options.ca)[0]!);
    this.#token = options.token;
    this.#credentials = options.credentials;
    this.#timeoutMs = options.timeoutMs;
    this.#connections = new HttpConnections(4, options);
  }

  async readiness(): Promise<Readiness> {
    const request = { method: "GET", target: READINESS_PATH, expected: [200, 503], isPublic: true } as const;
    return (await this.#request<Readiness>(request)).parsed;
  }

  async preferenceList(bucket: Name, key: Name): Promise<AdminPreferenceList> {
    return (await this.#call("preferenceList", { key: namePath({ bucket, key }) })).parsed;
  }

  /** Fetches the metadata of the replica of a key or item on the given node. */
  async replica(node: string, bucket: Name, key: Key): Promise<AdminReplica> {
    return (await this.#call("replica", { key: namePath(toBucketKey(bucket, key)), node })).parsed;
  }

  /** Returns undefined if no change is in progress. */
  async ringChangeProgress(): Promise<RingChangeProgress | undefined> {
    const { parsed } = await this.#call("ringChangeProgress");
    return "changeId" in parsed ? parsed : undefined;
  }

  /** Fetches the ACL. `etag` is opaque. */
  async access(): Promise<{ readonly etag: string; readonly rules: AccessRules }> {
    const { parsed, response } = await this.#call("access");
    return { etag: getHeader(response, "etag"), rules: parsed };
  }

  /** Replaces the ACL. Rejects with version_conflict unless `etag`, as returned by `access`, is current. */
  async setAccess(rules: AccessRules, etag: string): Promise<AccessVersion> {
    return (await this.#call("setAccess", rules, { "If-Match": etag })).parsed;
  }

  close(): void {
    this.#connections.close();
  }

  #authorization(): Readonly<Record<string, string>> {
    if (this.#token !== undefined) return { Authorization: `Bearer ${this.#token}` };
    const { user, password = "" } = this.#credentials?.() ?? {};
    if (user === undefined) return {};
    return { Authorization: `Basic ${Buffer.from(`${user}:${password}`).toString("base64")}` };
  }

  #call<Route extends RouteName>(
    name: Route,
    params?: object,
    headers: Readonly<Record<string, string>> = {},
  ): Promise<AdminResponse<RouteResponse<Route>>> {
    return this.#request({
      ...buildRequest(name, params),
      headers,
      isPublic: ROUTES[name].role === "public",
    });
  }

  async #request<Body>(request: AdminRequest): Promise<AdminResponse<Body>> {
    const { method, target: path, body, expected = [200], isPublic } = request;
    const { endpoint } = this;
    const meta = { endpoint, requestId: randomUUID(), writes: method !== "GET" };
    const headers = {
      ...request.headers,
      [REQUEST_ID_HEADER]: meta.requestId,
      ...(isPublic && !endpoint.startsWith("https:") ? {} : this.#authorization()),
      ...(body === undefined ? {} : { "Content-Type": "application/json" }),
    };
    const bytes = body === undefined ? undefined : Buffer.from(body);
    const response = await this.#connections
      .send({ method, endpoint, path, headers, body: bytes, timeoutMs: this.#timeoutMs, signal: undefined })
      .catch((error: unknown) => {
        throw error instanceof TransportError ? errorFromTransport(error, meta) : error;
      });
    if (!expected.includes(response.status)) throw errorFromResponse(response, meta);
    const parsed = parseJson(response.body);
    if (isObject(parsed)) return { parsed: parsed as Body, response };
    const message = `${endpoint} is not the admin port of a DynamoKV node: ${path} did not return JSON`;
    throw new DynamoError(message, { ...meta, code: "invalid_response", status: response.status });
  }
}

/**
 * Tries each admin port in order until one responds, with either a result or an error. If none responds,
 * rejects with the first retriable error, or else the last error.
 */
export function callAnyNode<T>(
  admins: readonly AdminClient[],
  call: (admin: AdminClient) => Promise<T>,
): Promise<T> {
  return callWithFailover(admins, call, isUnresponsive);
}

/**
 * Like `callAnyNode`, but also skips nodes that have no ring. During a join, --admin lists the joining nodes
 * as well as the members.
 */
export function callAnyMember<T>(
  admins: readonly AdminClient[],
  call: (admin: AdminClient) => Promise<T>,
): Promise<T> {
  return callWithFailover(admins, call, isUnavailableMember);
}

/**
 * Like `callAnyMember`, but also skips members that cannot reach consensus, for example because they are
 * partitioned or have lost their ring store.
 */
export function callAnyProposer<T>(
  admins: readonly AdminClient[],
  call: (admin: AdminClient) => Promise<T>,
): Promise<T> {
  return callWithFailover(
    admins,
    call,
    (error) => isUnavailableMember(error) || error.code === "consensus_timeout",
  );
}

async function callWithFailover<T>(
  admins: readonly AdminClient[],
  call: (admin: AdminClient) => Promise<T>,
  shouldSkip: (error: DynamoError) => boolean,
): Promise<T> {
  const errors: DynamoError[] = [];
  for (const admin of admins) {
    try {
      return await call(admin);
    } catch (error) {
      if (!(error instanceof DynamoError) || !shouldSkip(error)) throw error;
      errors.push(error);
    }
  }
  throw mostUsefulError(errors);
}

/** Picks the error that best shows whether a retry can help. If no node responded, it lists all endpoints. */
export function mostUsefulError(errors: readonly DynamoError[]): DynamoError {
  const noEndpointError = new DynamoError("no admin endpoint; specify one with --admin", {
    code: "invalid_argument",
  });
  const error = errors.find(({ retriable }) => retriable) ?? errors.at(-1) ?? noEndpointError;
  if (errors.length < 2 || !errors.every(isUnresponsive)) return error;
  const endpoints = errors.map(({ endpoint }) => endpoint).join(", ");
  const { code, requestId, retriable } = error;
  const message = `no response from any of ${endpoints}: ${error.message}`;
  return new DynamoError(message, { code, requestId, retriable, cause: error });
}

function isUnavailableMember(error: DynamoError): boolean {
  return isUnresponsive(error) || error.code === "no_ring";
}

function isUnresponsive({ status, retriable }: DynamoError): boolean {
  return status === undefined && retriable;
}

/** A node without enough free space for the data that a change would move to it. */
export interface CapacityShortfall {
  readonly id: string;
  /** An estimate, from the RingPlan. */
  readonly incomingBytes: number;
  readonly freeBytes: number;
  /** The incoming data with a safety margin, plus the reserve that the node always keeps free. */
  readonly requiredBytes: number;
}

/** Safety margin on the estimate. In addition, a node needs RESERVE_BYTES free or it becomes read-only. */
const ESTIMATE_FACTOR = 1.2;
const RESERVE_BYTES = 128 * 2 ** 20;

/**
 * Returns the nodes of a plan that lack capacity, in plan order. Nodes without an estimate are assumed to
 * have enough.
 *
 * @param freeBytesByNode `storage.volumeFreeBytes` by node ID; nodes that are missing are assumed to have
 * enough
 */
export function findCapacityShortfalls(
  { nodes }: { readonly nodes: readonly Pick<RingPlan["nodes"][number], "id" | "incomingBytes">[] },
  freeBytesByNode: ReadonlyMap<string, number>,
): CapacityShortfall[] {
  return nodes.flatMap(({ id, incomingBytes: estimate }) => {
    const incomingBytes = estimate ?? 0;
    const freeBytes = freeBytesByNode.get(id);
    const requiredBytes = Math.ceil(incomingBytes * ESTIMATE_FACTOR) + RESERVE_BYTES;
    return incomingBytes === 0 || freeBytes === undefined || freeBytes >= requiredBytes
      ? []
      : [{ id, incomingBytes, freeBytes, requiredBytes }];
  });
}

/** @param name the node's display name */
export function formatCapacityShortfall(
  { incomingBytes, freeBytes, requiredBytes }: CapacityShortfall,
  name: string,
): string {
  return (
    `${name} would receive about ${formatMebibytes(incomingBytes)} and needs ${formatMebibytes(requiredBytes)} free, ` +
    `but has ${formatMebibytes(freeBytes)}`
  );
}

function formatMebibytes(bytes: number): string {
  return `${Math.ceil(bytes / 2 ** 20)} MiB`;
}
