import { decodeForwarded } from "../../../node/core/coordinator/forward.ts";
import type { NodeId } from "../../../node/core/node-id.ts";
import { decodeMessage } from "../../../node/core/rpc/messages.ts";
import type { Cluster } from "../cluster.ts";

/** Only a node that a client asked may hand a write on. The node that gets it must keep it. */
export function checkForwarded(cluster: Cluster, from: NodeId, message: Uint8Array): void {
  const decoded = decodeMessage(message);
  if (decoded.kind !== "request" || decoded.request.kind !== "forward") return;
  const { operation, request } = decodeForwarded(decoded.request.body);
  const write = cluster.history.write(request.requestId);
  if (operation === "get" || write === undefined || write.asked.has(from)) return;
  const detail = `${write.id} was handed on by ${from.slice(-2)}, which no client had asked`;
  cluster.violated("forwarded_twice", detail);
}
