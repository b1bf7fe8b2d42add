import type { V1Pod } from "@kubernetes/client-node";
import { AdminClient } from "../../client/admin.ts";
import { DynamoError } from "../../client/errors.ts";
import { TLS_ADMIN_PORT } from "../../common/api/deployment.ts";
import type { LeavePreview, NodeReport } from "../observe/state.ts";

const TIMEOUT_MS = 3_000;

/** What the nodes of a cluster ask for, and how the operator knows that they are the right ones. */
export interface NodeAccess {
  /** See common/api/credentials.ts. */
  readonly token: string;
  /** The authority of their certificates, as PEM. */
  readonly ca: string;
}

/**
 * Asks nodes for their state, directly at the addresses of their pods, and tells them what to do. If a node
 * does not answer in time, its report says so.
 */
export class NodeInquiry {
  /**
   * Clients with open connections, by cluster ("namespace/name"), then by the pod's address and the access.
   */
  readonly #clients = new Map<string, Map<string, AdminClient>>();
  readonly #endpointOf: (pod: V1Pod) => string;

  /** @param endpointOf the URL of a pod's admin API; by default, the TLS admin port at the pod's IP address */
  constructor(endpointOf = adminEndpointOf) {
    this.#endpointOf = endpointOf;
  }

  /** One report for each pod of the cluster that has an address and is not terminating. Never rejects. */
  async reports(cluster: string, pods: readonly V1Pod[], access: NodeAccess): Promise<NodeReport[]> {
    this.#forgetExcept(cluster, pods);
    const running = pods.filter(
      ({ metadata, status }) => status?.podIP !== undefined && metadata?.deletionTimestamp === undefined,
    );
    return Promise.all(
      running.map((pod) => this.#report(this.at(cluster, pod, access), pod.metadata!.name!)),
    );
  }

  /** What a leave would move, or why a node cannot tell. Never rejects. */
  async preview(
    cluster: string,
    pod: V1Pod,
    { access, leaving }: { access: NodeAccess; leaving: readonly string[] },
  ): Promise<LeavePreview> {
    try {
      const plan = await this.at(cluster, pod, access).planRingChange({ type: "leave", leaving });
      return { kind: "planned", plan };
    } catch (error) {
      return { kind: "refused", message: error instanceof Error ? error.message : String(error) };
    }
  }

  /** Every change at a node goes through this client. Its calls reject with DynamoError. */
  at(cluster: string, pod: V1Pod, { token, ca }: NodeAccess): AdminClient {
    const endpoint = this.#endpointOf(pod);
    const key = `${endpoint} ${token} ${ca}`;
    const clients = this.#clients.get(cluster) ?? new Map<string, AdminClient>();
    this.#clients.set(cluster, clients);
    let client = clients.get(key);
    if (client === undefined) {
      client = new AdminClient({ endpoint, token, ca, servername: nameOf(pod), timeoutMs: TIMEOUT_MS });
      clients.set(key, client);
    }
    return client;
  }

  /** For a cluster that was deleted. No request to its nodes may be under way. */
  forget(cluster: string): void {
    this.#forgetExcept(cluster, []);
    this.#clients.delete(cluster);
  }

  close(): void {
    for (const cluster of this.#clients.keys()) this.forget(cluster);
  }

  async #report(client: AdminClient, pod: string): Promise<NodeReport> {
    try {
      const [status, members, ring] = await Promise.all([
        client.status(),
        client.members(),
        client.ring().catch((error: unknown) => {
          if (error instanceof DynamoError && error.code === "no_ring") return undefined;
          throw error;
        }),
      ]);
      const [progress, keysKept] = await Promise.all([
        ring === undefined || ring.change === null ? undefined : client.ringChangeProgress(),
        status.state === "left" ? keysOf(client) : undefined,
      ]);
      return { pod, answered: true, status, members: members.members, ring, progress, keysKept };
    } catch (error) {
      return { pod, answered: false, reason: error instanceof Error ? error.message : String(error) };
    }
  }

  /**
   * Kubernetes gives the addresses of deleted pods to other pods, so their connections are closed. Only those
   * of this cluster: passes over other clusters run at the same time and may use theirs.
   */
  #forgetExcept(cluster: string, pods: readonly V1Pod[]): void {
    const clients = this.#clients.get(cluster) ?? new Map<string, AdminClient>();
    const present = new Set(pods.map(this.#endpointOf));
    for (const [key, client] of clients) {
      if (present.has(key.split(" ")[0]!)) continue;
      client.close();
      clients.delete(key);
    }
  }
}

/** Number of keys in all partitions that the node has copies of. */
async function keysOf(client: AdminClient): Promise<number> {
  const { partitions } = await client.partitions();
  return partitions.reduce((sum, { keys }) => sum + keys, 0);
}

function adminEndpointOf({ status }: V1Pod): string {
  return `https://${hostOf(status?.podIP ?? "")}:${TLS_ADMIN_PORT}`;
}

/**
 * The pod's name in DNS, which its certificate has. The operator does not ask DNS, which may not know a new
 * pod yet. Another pod could have got the address meanwhile, but not a certificate for this name.
 */
function nameOf({ metadata, spec }: V1Pod): string {
  return `${metadata?.name}.${spec?.subdomain}.${metadata?.namespace}.svc`;
}

function hostOf(address: string): string {
  return address.includes(":") ? `[${address}]` : address;
}
