import type { V1Pod } from "@kubernetes/client-node";
import { AdminClient } from "../../client/admin.ts";
import { DynamoError } from "../../client/errors.ts";
import { ADMIN_PORT, PEER_PORT, TLS_ADMIN_PORT } from "../../common/api/deployment.ts";
import { completeStatus } from "../observe/node-status.ts";
import {
  isConnected,
  isPodReady,
  type LeavePreview,
  type NodeReport,
  type ObservedState,
  type QueryFault,
} from "../observe/state.ts";

const TIMEOUT_MS = 3_000;
/** Outlasts the time between two reconciles, even if requests to other nodes time out. */
const QUORUM_REPORT_MS = 30_000;
/** The probe port is not authenticated, and its text goes into the status. */
const MAX_STARTUP_REASON_LENGTH = 200;

/** Credentials for a cluster's admin API. */
export interface NodeCredentials {
  /** The admin token; see common/api/credentials.ts. */
  readonly token: string;
  /** The CA of the node certificates, as PEM. */
  readonly ca: string;
  /** The cluster's `timeoutScale`, which multiplies the timeout of requests. Default: 1. */
  readonly timeoutScale?: number | undefined;
}

/**
 * A pool of admin API clients that connect directly to pod IP addresses. It collects node reports and
 * provides the clients through which steps are executed.
 */
export class NodeClients {
  /** Keyed by cluster ("namespace/name"), then by endpoint and credentials. */
  readonly #clients = new Map<string, Map<string, AdminClient>>();
  readonly #endpointOf: typeof defaultEndpoint;

  /** @param endpointOf returns the URL of a pod's admin API or of its probes; defaults to the pod's IP address */
  constructor(endpointOf = defaultEndpoint) {
    this.#endpointOf = endpointOf;
  }

  /** Returns a report for each pod that has an IP address and is not terminating. Never rejects. */
  async fetchReports(
    cluster: string,
    pods: readonly V1Pod[],
    credentials: NodeCredentials,
  ): Promise<NodeReport[]> {
    this.#closeExcept(
      cluster,
      pods.map((pod) => this.#clientKey(pod, credentials)),
    );
    const running = pods.filter(
      ({ metadata, status }) => status?.podIP !== undefined && metadata?.deletionTimestamp === undefined,
    );
    return Promise.all(running.map((pod) => this.#fetchReport(cluster, pod, credentials)));
  }

  /** What a node is doing before it opens its admin port. Undefined if its probe port does not say. Never rejects. */
  async fetchStartupReason(pod: V1Pod, { timeoutScale = 1 }: NodeCredentials): Promise<string | undefined> {
    const endpoint = this.#endpointOf(pod, "probes");
    const client = new AdminClient({ endpoint, timeoutMs: TIMEOUT_MS * timeoutScale });
    try {
      const { ready, reason } = await client.readiness();
      return ready ? undefined : reason.slice(0, MAX_STARTUP_REASON_LENGTH);
    } catch {
      // The report already says that the node does not respond.
      return undefined;
    } finally {
      client.close();
    }
  }

  /**
   * Gives nodes that are not connected to each other their current IP addresses. They would otherwise have to wait
   * for DNS caches, which keep a pod's old address, or the absence of a new one, for half a minute or more.
   *
   * Never rejects: the next reports show which connections are still missing.
   */
  async introduce(
    cluster: string,
    { pods, reports }: Pick<ObservedState, "pods" | "reports">,
    credentials: NodeCredentials,
  ): Promise<void> {
    const responses = reports.filter((report) => report.responded);
    const podOf = (name: string): V1Pod => pods.find(({ metadata }) => metadata?.name === name)!;
    const requests = responses.map(async (report) => {
      const addresses = responses
        .filter((other) => other.pod > report.pod && !isConnected(report, other))
        .map(({ pod }) => `${formatHost(podOf(pod).status!.podIP!)}:${PEER_PORT}`);
      if (addresses.length > 0)
        await this.getClient(cluster, podOf(report.pod), credentials).dialPeers({ addresses });
    });
    await Promise.allSettled(requests);
  }

  /**
   * Tells these pods' nodes that others have a quorum (operator/plan/isolation.ts). Never rejects: the next
   * reconcile tries again, and the condition Degraded reports the isolated node meanwhile.
   */
  async reportQuorum(cluster: string, pods: readonly V1Pod[], credentials: NodeCredentials): Promise<void> {
    const validMs = QUORUM_REPORT_MS * (credentials.timeoutScale ?? 1);
    await Promise.allSettled(
      pods.map((pod) => this.getClient(cluster, pod, credentials).reportQuorum({ validMs })),
    );
  }

  /** The pods that do not present a certificate from `credentials.ca` on a new connection. Never rejects. */
  async findUnverified(pods: readonly V1Pod[], credentials: NodeCredentials): Promise<string[]> {
    const results = await Promise.all(
      pods.map(async (pod) => {
        const name = pod.metadata!.name!;
        if (pod.status?.podIP === undefined) return [name];
        const client = this.#connect(pod, credentials);
        return client
          .members()
          .then(
            () => [],
            () => [name],
          )
          .finally(() => client.close());
      }),
    );
    return results.flat();
  }

  /** Requests a dry run of a leave, to find out how much data it would move. Never rejects. */
  async previewLeave(
    cluster: string,
    pod: V1Pod,
    { credentials, leaving }: { credentials: NodeCredentials; leaving: readonly string[] },
  ): Promise<LeavePreview> {
    try {
      const plan = await this.getClient(cluster, pod, credentials).planRingChange({ type: "leave", leaving });
      return { kind: "planned", plan };
    } catch (error) {
      return { kind: "failed", message: error instanceof Error ? error.message : String(error) };
    }
  }

  /** Returns the client for a pod's node. Its methods reject with DynamoError. */
  getClient(cluster: string, pod: V1Pod, credentials: NodeCredentials): AdminClient {
    const key = this.#clientKey(pod, credentials);
    const clients = this.#clients.get(cluster) ?? new Map<string, AdminClient>();
    this.#clients.set(cluster, clients);
    const client = clients.get(key) ?? this.#connect(pod, credentials);
    clients.set(key, client);
    return client;
  }

  /** Closes the clients of a deleted cluster. No requests to its nodes may be in flight. */
  forget(cluster: string): void {
    this.#closeExcept(cluster, []);
    this.#clients.delete(cluster);
  }

  close(): void {
    for (const cluster of this.#clients.keys()) this.forget(cluster);
  }

  #clientKey(pod: V1Pod, { token, ca, timeoutScale }: NodeCredentials): string {
    return `${this.#endpointOf(pod, "admin")} ${podDnsName(pod)} ${token} ${ca} ${timeoutScale}`;
  }

  #connect(pod: V1Pod, { token, ca, timeoutScale = 1 }: NodeCredentials): AdminClient {
    const endpoint = this.#endpointOf(pod, "admin");
    return new AdminClient({
      endpoint,
      token,
      ca,
      servername: podDnsName(pod),
      timeoutMs: TIMEOUT_MS * timeoutScale,
    });
  }

  async #fetchReport(cluster: string, object: V1Pod, credentials: NodeCredentials): Promise<NodeReport> {
    const client = this.getClient(cluster, object, credentials);
    const pod = object.metadata!.name!;
    try {
      const [status, members, ring] = await Promise.all([
        client.status().then(completeStatus),
        client.members(),
        client.ring().catch((error: unknown) => {
          if (error instanceof DynamoError && error.code === "no_ring") return undefined;
          throw error;
        }),
      ]);
      const [progress, remainingKeys] = await Promise.all([
        ring === undefined || ring.change === null ? undefined : client.ringChangeProgress(),
        status.state === "left" ? countKeys(client) : undefined,
      ]);
      return { pod, responded: true, status, members: members.members, ring, progress, remainingKeys };
    } catch (error) {
      const reason = error instanceof Error ? error.message : String(error);
      const fault = classifyFault(error);
      // A port that is not open yet refuses the connection. One that times out belongs to a node with another problem.
      const mayBeStarting =
        fault === undefined && (error as DynamoError).code !== "timeout" && !isPodReady(object);
      const startupReason = mayBeStarting ? await this.fetchStartupReason(object, credentials) : undefined;
      return { pod, responded: false, reason, fault, startupReason };
    }
  }

  /**
   * Closes the clients with outdated credentials, and those of deleted pods, whose addresses Kubernetes reuses.
   * Other clusters' clients are left alone, since concurrent reconciles may be using them.
   */
  #closeExcept(cluster: string, keys: readonly string[]): void {
    const clients = this.#clients.get(cluster) ?? new Map<string, AdminClient>();
    for (const [key, client] of clients) {
      if (keys.includes(key)) continue;
      client.close();
      clients.delete(key);
    }
  }
}

/** Undefined if the request did not reach the node, or timed out. */
function classifyFault(error: unknown): QueryFault | undefined {
  if (isVerificationError(error)) return "certificate";
  if (!(error instanceof DynamoError)) return "response";
  if (error.status === undefined) return undefined;
  return error.status === 401 ? "token" : "response";
}

/** Matches Node.js's codes for a certificate that it rejects. Violated name constraints are UNSPECIFIED. */
const VERIFICATION_CODES =
  /CERT|^UNABLE_TO_VERIFY_LEAF_SIGNATURE$|^INVALID_(CA|PURPOSE)$|^PATH_LENGTH_EXCEEDED$|^UNSPECIFIED$/;

function isVerificationError(error: unknown): boolean {
  if (!(error instanceof Error)) return false;
  return ("code" in error && VERIFICATION_CODES.test(String(error.code))) || isVerificationError(error.cause);
}

/** Counts the keys in all partitions that the node still stores. */
async function countKeys(client: AdminClient): Promise<number> {
  const { partitions } = await client.partitions();
  return partitions.reduce((sum, { keys }) => sum + keys, 0);
}

function defaultEndpoint({ status }: V1Pod, port: "admin" | "probes"): string {
  const host = formatHost(status?.podIP ?? "");
  return port === "admin" ? `https://${host}:${TLS_ADMIN_PORT}` : `http://${host}:${ADMIN_PORT}`;
}

/**
 * The pod's DNS name, which its certificate must cover. The operator connects by IP address because DNS may
 * not know a new pod yet. Another pod may have taken over the address, but it cannot have a certificate for
 * this name.
 */
function podDnsName({ metadata, spec }: V1Pod): string {
  return `${metadata?.name}.${spec?.subdomain}.${metadata?.namespace}.svc`;
}

function formatHost(address: string): string {
  return address.includes(":") ? `[${address}]` : address;
}
