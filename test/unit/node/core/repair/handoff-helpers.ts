import type { NodeId } from "../../../../../node/core/node-id.ts";
import type { StoreResult } from "../../../../../node/core/ports/replica-store.ts";
import {
  type FencedRequest,
  REPLICATE,
  type ReplicateRequest,
  type OutdatedRing,
} from "../../../../../node/core/rpc/replica-endpoints.ts";
import type { Ring } from "../../../../../node/core/ring/ring.ts";
import { defaultSettings } from "../../../../../node/core/settings.ts";
import { ClusterHarness, type InterceptedCall } from "../../../../support/virtual/cluster-harness.ts";
import { keyNamed } from "../../../../support/virtual/sample-writes.ts";

export const INTERVAL_MS = defaultSettings.handoffIntervalMs;

export type SentHint = InterceptedCall<FencedRequest<ReplicateRequest>, StoreResult | OutdatedRing>;
export type Handoff = Awaited<ReturnType<typeof startHandoff>>;

/** Starts node 0 of ten, which holds the hints. The test responds on behalf of the recipients. */
export async function startHandoff(ring: Ring, handoffBatchRows = 128) {
  const cluster = new ClusterHarness({ nodes: 10, settings: { handoffBatchRows } });
  const node = cluster.nodes[0]!;
  const intercepted: SentHint[] = [];
  cluster.intercept(REPLICATE, (call) => void intercepted.push(call));
  // The peers need no ring.
  cluster.drop(({ endpoint }) => endpoint === "ring.state");
  await cluster.start([node]);
  await cluster.install(ring, [node]);

  return {
    cluster,
    node,

    /** Starts peers, without connections among them because those would only slow the test down. */
    async connect(...peers: readonly NodeId[]): Promise<void> {
      for (const peer of peers.map((id) => cluster.node(id))) {
        for (const other of cluster.nodes.slice(1)) cluster.network.disconnect(peer.id, other.id);
        peer.start();
      }
      await cluster.connected();
    },

    /** Writes a key as a hint for `owners`. */
    storeHint: (name: string, text: string, ...owners: readonly NodeId[]) =>
      node.put(name, text, { hintFor: owners }),

    /** Writes a key to the node's own data, with a hint marker for `owners`. */
    async addHintMarker(name: string, text: string, ...owners: readonly NodeId[]): Promise<void> {
      await node.put(name, text);
      await cluster.run(node.store.addHintMarker({ position: keyNamed(name).position, owners }));
    },

    /** Returns the hints that were sent since the last call. If there are none, waits for the next batch. */
    async sent(withinMs = 0): Promise<SentHint[]> {
      await cluster.until(() => intercepted.length > 0, withinMs);
      await cluster.settle();
      return intercepted.splice(0);
    },

    async respond(hint: SentHint, response: StoreResult | OutdatedRing = { kind: "ok" }): Promise<void> {
      hint.respond(response);
      await cluster.settle();
    },

    /** The number of hints by owner, as the store counts them. */
    pending: (): Record<string, number> => Object.fromEntries(node.store.rows().hintsByOwner),
  };
}
