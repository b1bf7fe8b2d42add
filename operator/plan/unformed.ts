import { zoneShares } from "../desired/zone-plan.ts";
import { claimName } from "../desired/names.ts";
import { notedNode } from "../observe/claim-notes.ts";
import { latestRing, wasFormed } from "../observe/latest-ring.ts";
import type { NodeView } from "../observe/node-view.ts";
import type { ObservedState } from "../observe/observed-state.ts";
import { isKnownEmpty } from "./data-safety.ts";
import { marked, scaled } from "./pod-counts.ts";
import type { Step } from "./step.ts";
import { isVolumeGoing } from "./volumes.ts";

/**
 * Before there is a ring, each StatefulSet gets exactly as many pods as the size asks for. The ring is formed
 * when all pods answer. So a pod that will never answer and is no longer wanted must go.
 *
 * If the cluster has had a ring and no member responds, pods are only added, because any pod may be a member.
 */
export function unformedSizeStep(observed: ObservedState, nodes: readonly NodeView[]): Step | undefined {
  if (latestRing(nodes) !== undefined) return undefined;
  const { cluster, statefulSets, claims } = observed;
  const viewOf = new Map(nodes.map((node) => [node.pod, node]));
  const wanted = zoneShares(cluster).flatMap(({ statefulSet, nodes: count }) =>
    Array.from({ length: count }, (_, ordinal) => viewOf.get(`${statefulSet}-${ordinal}`)),
  );
  const areWantedHere = wanted.every((node) => node?.report !== undefined);
  for (const { statefulSet, nodes: size } of zoneShares(cluster)) {
    const set = statefulSets.find(({ metadata }) => metadata?.name === statefulSet);
    const replicas = set?.spec?.replicas;
    if (set === undefined || replicas === undefined) continue;
    let to = replicas;
    // A new node must not get the volume of a node that has left.
    while (to < size && !isLeftAt(`${statefulSet}-${to}`, claims)) to++;
    while (
      to > size &&
      !wasFormed(observed) &&
      mayRemovePod(viewOf.get(`${statefulSet}-${to - 1}`)!, areWantedHere)
    )
      to--;
    const going = Array.from({ length: replicas - to }, (_, i) => viewOf.get(`${statefulSet}-${to + i}`)!);
    const unmarked = going.map(markOf).find((mark) => mark !== undefined);
    if (unmarked !== undefined) return unmarked;
    if (to !== replicas) return scaled(set, replicas, to);
  }
  return undefined;
}

function isLeftAt(pod: string, claims: ObservedState["claims"]): boolean {
  return claims.some((claim) => claim.metadata?.name === claimName(pod) && notedNode(claim) !== undefined);
}

/**
 * An unwanted pod that does not respond is removed once all wanted ones do. Its claim stays unmarked, so it is
 * never deleted automatically, and formation.ts asks an administrator about it.
 */
function mayRemovePod(node: NodeView, areWantedHere: boolean): boolean {
  return isKnownEmpty(node) || (node.report === undefined && areWantedHere && !isVolumeGoing(node));
}

/** Then the claim is kept or deleted by the policy for nodes that have left. */
function markOf({ claim, report }: NodeView): Step | undefined {
  const id = report?.status.node.id;
  if (claim === undefined || id === undefined || notedNode(claim) === id) return undefined;
  return marked(claim, id);
}
