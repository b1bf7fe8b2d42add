import { randomUUID } from "node:crypto";
import type {
  AdminMembers,
  AdminPreferenceList,
  AdminQuotas,
  AdminRing,
  AdminStatus,
  BucketList,
  BucketListResult,
  BootstrapRingRequest,
  BootstrapRingResult,
  Readiness,
} from "../common/api/admin.ts";
import type { AccessRules, AccessVersion } from "../common/api/auth.ts";
import type { AdminCluster } from "../common/api/cluster.ts";
import { READINESS_PATH } from "../common/api/deployment.ts";
import { REQUEST_ID_HEADER } from "../common/api/http.ts";
import type { AdminPartitions, AdminRepair, AdminReplica } from "../common/api/replicas.ts";
import type {
  PlanRingChangeRequest,
  RecoverRingRequest,
  RecoverRingResult,
  RingChangeProgress,
  RingChangeRequest,
  RingChangeResult,
  RingPlan,
} from "../common/api/ring.ts";
import { DynamoError } from "./errors.ts";
import {
  type HttpResponse,
  type RequestMeta,
  errorFromResponse,
  errorFromTransport,
  TransportError,
  getHeader,
  HttpConnections,
  isObject,
  parseJson,
  namePath,
  pathSegment,
} from "./http.ts";
import { type Key, type Name, toBucketKey } from "./options.ts";
import { parseEndpoint } from "./routing.ts";

/** Client for a node's admin API, and helpers that fail over between several nodes. */

type Method = "GET" | "PUT" | "POST";

interface RequestOptions {
  readonly body?: unknown;
  /** Status codes that count as success. Default: 200. */
  readonly expected?: readonly number[];
  readonly headers?: Readonly<Record<string, string>>;
  /** Whether to send the credentials. By default they are sent with every write, and with reads only over TLS. */
  readonly authenticate?: boolean;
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

export class AdminClient {
  readonly endpoint: string;
  readonly #token: string | undefined;
  readonly #credentials: AdminClientOptions["credentials"];
  readonly #timeoutMs: number;
  readonly #connections: HttpConnections;

  constructor(options: AdminClientOptions) {
    this.endpoint = parseEndpoint(options.endpoint);
    this.#token = options.token;
    this.#credentials = options.credentials;
    this.#timeoutMs = options.timeoutMs;
    this.#connections = new HttpConnections(4, options);
  }

  async readiness(): Promise<Readiness> {
    return (await this.#json("GET", READINESS_PATH, { expected: [200, 503] })) as Readiness;
  }

  async status(): Promise<AdminStatus> {
    return (await this.#json("GET", "/admin/v1/status", {})) as AdminStatus;
  }

  /** The state of the entire cluster, as seen by this node. */
  async cluster(): Promise<AdminCluster> {
    return (await this.#json("GET", "/admin/v1/cluster", {})) as AdminCluster;
  }

  /**
   * Fetches another node's status through this node. Rejects with members_unreachable if it does not respond.
   */
  async nodeStatus(node: string): Promise<AdminStatus> {
    return (await this.#json("GET", `/admin/v1/status?node=${node}`, {})) as AdminStatus;
  }

  async members(): Promise<AdminMembers> {
    return (await this.#json("GET", "/admin/v1/members", {})) as AdminMembers;
  }

  /** Rejects with no_ring if the node has no ring yet. */
  async ring(): Promise<AdminRing> {
    return (await this.#json("GET", "/admin/v1/ring", {})) as AdminRing;
  }

  async preferenceList(bucket: string | Uint8Array, key: string | Uint8Array): Promise<AdminPreferenceList> {
    const path = `/admin/v1/preference-list/${pathSegment(bucket, "bucket")}/${pathSegment(key, "key")}`;
    return (await this.#json("GET", path, {})) as AdminPreferenceList;
  }

  /**
   * Fetches the metadata of the replica of a key or item on the given node, without the values. Rejects with no_replica if
   * the node has none, and with members_unreachable if it does not respond.
   */
  async replica(node: string, bucket: Name, key: Key): Promise<AdminReplica> {
    const path = `/admin/v1/replica/${namePath(toBucketKey(bucket, key))}?node=${node}`;
    return (await this.#json("GET", path, { authenticate: true })) as AdminReplica;
  }

  async partitions(): Promise<AdminPartitions> {
    return (await this.#json("GET", "/admin/v1/partitions", { authenticate: true })) as AdminPartitions;
  }

  /**
   * Runs anti-entropy between this node and all its peer replicas, for up to `timeoutMs`. That must be
   * shorter than this client's own timeout, or the response arrives too late. Rejects with busy if a repair
   * is already running on the node.
   */
  async repair(timeoutMs: number): Promise<AdminRepair> {
    return (await this.#json("POST", `/admin/v1/anti-entropy?timeout_ms=${timeoutMs}`, {})) as AdminRepair;
  }

  /** Idempotent: bootstrapping the same ring again succeeds. */
  async bootstrapRing(request: BootstrapRingRequest): Promise<BootstrapRingResult> {
    return (await this.#json("POST", "/admin/v1/ring/bootstrap", { body: request })) as BootstrapRingResult;
  }

  /**
   * Previews what a membership change would move, without changing anything. Rejects with the ring's error
   * code if the change is not allowed.
   */
  async planRingChange(request: PlanRingChangeRequest): Promise<RingPlan> {
    return (await this.#json("POST", "/admin/v1/ring/plan", { body: request })) as RingPlan;
  }

  /**
   * Resolves once the change has started. Idempotent: resending the request does not start a second change.
   * The API specification lists the error codes.
   */
  async beginRingChange(request: RingChangeRequest): Promise<RingChangeResult> {
    return (await this.#json("POST", "/admin/v1/ring/changes", { body: request })) as RingChangeResult;
  }

  /** Resolves once the previous owners are restored. Rejects with invalid_phase after the cutover. */
  async cancelRingChange(changeId: string): Promise<RingChangeResult> {
    const body = { changeId };
    return (await this.#json("POST", "/admin/v1/ring/changes/cancel", { body })) as RingChangeResult;
  }

  /** Returns undefined if no change is in progress. */
  async ringChangeProgress(): Promise<RingChangeProgress | undefined> {
    const response = (await this.#json("GET", "/admin/v1/ring/changes/current", {})) as
      RingChangeProgress | Record<string, never>;
    return "changeId" in response ? (response as RingChangeProgress) : undefined;
  }

  /** Disaster recovery: use only after a majority of the voters is permanently lost. */
  async recoverRing(request: RecoverRingRequest): Promise<RecoverRingResult> {
    return (await this.#json("POST", "/admin/v1/ring/recover", { body: request })) as RecoverRingResult;
  }

  /**
   * Replaces the entire list of bucket settings, which is part of the ring. The API specification lists the
   * error codes.
   */
  async setBuckets(list: BucketList): Promise<BucketListResult> {
    return (await this.#json("PUT", "/admin/v1/buckets", { body: list })) as BucketListResult;
  }

  async quotas(): Promise<AdminQuotas> {
    return (await this.#json("GET", "/admin/v1/quotas", {})) as AdminQuotas;
  }

  /** Fetches the ACL. `etag` is opaque. */
  async access(): Promise<{ readonly etag: string; readonly rules: AccessRules }> {
    const { parsed, response } = await this.#request("GET", "/admin/v1/access", { authenticate: true });
    return { etag: getHeader(response, "etag"), rules: parsed as AccessRules };
  }

  /** Replaces the ACL. Rejects with version_conflict unless `etag`, as returned by `access`, is current. */
  async setAccess(rules: AccessRules, etag: string): Promise<AccessVersion> {
    const headers = { "If-Match": etag };
    const { parsed } = await this.#request("PUT", "/admin/v1/access", { body: rules, headers });
    return parsed as AccessVersion;
  }

  /** Accepts this node's data even though its GC epoch is behind. Does nothing if the data is not stale. */
  async acceptStaleData(): Promise<void> {
    await this.#json("POST", "/admin/v1/stale-data/accept", {});
  }

  /**
   * Makes an empty node adopt the ID of a member whose volume was lost. The node then restarts itself.
   * Rejects with identity_rejected if the node is not empty or the ID is in use.
   */
  async adoptIdentity(id: string): Promise<void> {
    await this.#json("POST", "/admin/v1/identity", { body: { id } });
  }

  /** Makes the node dial each peer address (host:port) once. Resolves before the connections are open. */
  async dialPeers(addresses: readonly string[]): Promise<void> {
    await this.#json("POST", "/admin/v1/peers/dial", { body: { addresses } });
  }

  close(): void {
    this.#connections.close();
  }

  /** Without TLS credentials could be intercepted, so they are omitted from reads that do not need them. */
  get #isEncrypted(): boolean {
    return this.endpoint.startsWith("https:");
  }

  #authorization(): Readonly<Record<string, string>> {
    if (this.#token !== undefined) return { Authorization: `Bearer ${this.#token}` };
    const { user, password = "" } = this.#credentials?.() ?? {};
    if (user === undefined) return {};
    return { Authorization: `Basic ${Buffer.from(`${user}:${password}`).toString("base64")}` };
  }

  async #json(method: Method, path: string, options: RequestOptions): Promise<unknown> {
    return (await this.#request(method, path, options)).parsed;
  }

  async #request(
    method: Method,
    path: string,
    options: RequestOptions,
  ): Promise<{ readonly parsed: unknown; readonly response: HttpResponse }> {
    const meta = { endpoint: this.endpoint, requestId: randomUUID(), writes: method !== "GET" };
    const response = await this.#send(method, path, { ...options, meta });
    const parsed = parseJson(response.body);
    if (!(options.expected ?? [200]).includes(response.status)) throw errorFromResponse(response, meta);
    if (isObject(parsed)) return { parsed, response };
    throw new DynamoError(
      `${this.endpoint} is not the admin port of a DynamoKV node: ${path} did not return JSON`,
      {
        ...meta,
        code: "invalid_response",
        status: response.status,
      },
    );
  }

  async #send(
    method: Method,
    path: string,
    {
      body,
      meta,
      authenticate = method !== "GET" || this.#isEncrypted,
      headers: extraHeaders,
    }: RequestOptions & { meta: RequestMeta },
  ): Promise<HttpResponse> {
    const headers = {
      ...extraHeaders,
      [REQUEST_ID_HEADER]: meta.requestId,
      ...(authenticate ? this.#authorization() : {}),
      ...(body === undefined ? {} : { "Content-Type": "application/json" }),
    };
    const bytes = body === undefined ? undefined : Buffer.from(JSON.stringify(body));
    try {
      const { endpoint } = this;
      const timeoutMs = this.#timeoutMs;
      return await this.#connections.send({
        method,
        endpoint,
        path,
        headers,
        body: bytes,
        timeoutMs,
        signal: undefined,
      });
    } catch (error) {
      throw error instanceof TransportError ? errorFromTransport(error, meta) : error;
    }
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
  { nodes }: Pick<RingPlan, "nodes">,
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
