import type { NodeId } from "../../../node/core/node-id.ts";
import type { CoreEvent } from "../../../node/core/ports/events.ts";
import type { RingState } from "../../../node/core/ring/preference-list.ts";
import type { Cluster } from "../cluster.ts";
import type { SimulatedHost } from "../world/simulated-host.ts";
import { treeOnDisk } from "../world/simulated-tree.ts";

type Found = Extract<CoreEvent, { kind: "recovery_started" | "copies_obsolete" }>;

/**
 * I13, first half: only a node that lost copies may find a loss. Otherwise every restart would cost votes. A
 * node with obsolete copies starts again without them. If data.db is one of them, the node also starts
 * without its ring store.
 */
export function lossFound(cluster: Cluster, id: NodeId, event: Found): void {
  if (event.kind === "copies_obsolete") {
    // checkers/false-claims.ts decides whether the node may do this.
    cluster.destroyed(cluster.host(id));
    if (event.databases.includes("data")) cluster.rings.lost(id);
  } else if (cluster.destroyedMs(id) !== undefined) cluster.marks.hit("loss found");
  else if (cluster.rings.everLost(id)) cluster.marks.hit("ring found lost");
  else if (!cluster.claims.excusesRecovery(cluster.host(id), event.reason))
    cluster.violated("loss_made_up", `${id.slice(-2)} lost nothing and is recovering: ${event.reason}`);
}

/**
 * I13: if data.db says that the node is recovering, a restart must not end that. A node that owns no
 * partition together with others has nobody to wait for.
 */
export function checkRestarted(cluster: Cluster, { id, disk, node }: SimulatedHost): void {
  if (node === undefined || treeOnDisk(disk.data).identity()?.recovering !== true) return;
  cluster.marks.hit("recovering node restarted");
  if (!node.recovery.isRecovering && hasCoOwners(id, node.ring))
    cluster.violated("whole_too_early", `${id.slice(-2)} was recovering and is whole after a restart`);
}

function hasCoOwners(id: NodeId, ring: RingState): boolean {
  const partitions = ring.current()?.parameters.partitions ?? 0;
  return Array.from({ length: partitions }, (_, i) => ring.preferenceList(i).owners).some(
    (owners) => owners.length > 1 && owners.includes(id),
  );
}
