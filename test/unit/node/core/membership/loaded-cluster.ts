import type { NodeId } from "../../../../../node/core/node-id.ts";
import type { EndpointName } from "../../../../../node/core/rpc/endpoint.ts";
import { execute } from "../../../../support/virtual/world/execute.ts";
import {
  type ClusterHarness,
  startCluster,
  type TestNode,
} from "../../../../support/virtual/cluster-harness.ts";
import { noOptions } from "../../../../support/virtual/coordinator-harness.ts";
import { makeMembers, makeRing } from "../../../../support/virtual/ring-fixtures.ts";

const utf8 = new TextEncoder();
const REQUEST_INTERVAL_MS = 20;

/** A cluster with an open-loop client, which sends puts, gets and conditional puts to all nodes in turn. */
export class LoadedCluster {
  readonly cluster: ClusterHarness;
  options = noOptions;
  #count = 0;

  constructor(cluster: ClusterHarness) {
    this.cluster = cluster;
  }

  /** Forgets earlier events, and returns the error codes. */
  async load(durationMs: number, receivers = this.cluster.nodes): Promise<string[]> {
    const { cluster } = this;
    for (const { events } of cluster.nodes) events.length = 0;
    const requests = [];
    for (let ms = 0; ms < durationMs; ms += REQUEST_INTERVAL_MS) {
      requests.push(this.#send(receivers));
      await cluster.advance(REQUEST_INTERVAL_MS);
    }
    const results = await cluster.run(Promise.all(requests));
    return results.flatMap((result) => (result.kind === "failed" ? result.code : []));
  }

  #send(receivers: readonly TestNode[]) {
    const n = this.#count++;
    const { core } = receivers[n % receivers.length]!;
    const request = {
      bucket: utf8.encode("b"),
      key: utf8.encode(`k${n}`),
      requestId: `r${n}`,
      options: this.options,
    };
    const put = {
      ...request,
      context: new Uint8Array(0),
      value: utf8.encode("v"),
      contentType: "",
      attempt: 1,
    };
    const turn = Math.floor(n / receivers.length) % 3;
    if (turn === 0) return execute(core, { op: "get", ...request });
    return execute(core, { op: "put", ...(turn === 1 ? put : { ...put, precondition: { kind: "absent" } }) });
  }

  /** The nodes that any node tries last. */
  slowNodes(): NodeId[] {
    const { nodes } = this.cluster;
    return nodes.map(({ id }) => id).filter((id) => nodes.some(({ core }) => core.membership.isSlow(id)));
  }

  /** What each node has learned from the others about this one. */
  verdictsOn({ id }: TestNode): unknown[] {
    return [...new Set(this.cluster.nodes.map(({ core }) => core.membership.view(id).slowness))];
  }

  extraRequests(): number {
    const events = this.cluster.nodes.flatMap((node) => node.events);
    return events.filter(({ kind }) => kind === "hedge_sent" || kind === "request_failed_over").length;
  }

  delayMessages(delayMs: (from: TestNode, to: TestNode, endpoint: EndpointName) => number): void {
    this.cluster.drop(({ from, to, endpoint, deliver }) => {
      const ms = delayMs(from, to, endpoint);
      if (ms > 0) this.cluster.loop.after(ms, deliver);
      return ms > 0;
    });
  }
}

export async function start(nodes = 6): Promise<LoadedCluster> {
  const ring = makeRing({ members: makeMembers(nodes), partitions: 32 });
  const loaded = new LoadedCluster(await startCluster({ nodes, ring, tasks: ["membership", "rebalance"] }));
  await loaded.load(2_000);
  return loaded;
}

/** A commit then takes up to 5 ms times `factor`. */
export function slowDown({ disk }: TestNode, factor: number): void {
  Object.assign(disk, { slowness: factor, slowUntilMs: Infinity });
}
