import { invariant } from "../invariant.ts";
import type { NodeId } from "../node-id.ts";
import type { PartitionRoutes } from "../ring/routes.ts";
import { majorityQuorum, type QuorumDefaults, type QuorumOverrides, resolveQuorumFor } from "./quorum.ts";
import { writeTargets } from "./sloppy-quorum.ts";
import { WriteTally } from "./write-tally.ts";

export interface WriteAvailability {
  /** The default W, limited to the size of the largest replica set. */
  readonly w: number;
  /** Partitions in which a put with the default quorum fails. */
  readonly failingPartitions: number;
  /** Partitions in which a conditional write fails, because a replica set lacks a majority of its owners. */
  readonly failingConditionalPartitions: number;
}

const NO_OVERRIDES: QuorumOverrides = { r: undefined, w: undefined, pr: undefined, pw: undefined };

/**
 * Predicts which writes succeed, for health reports. It is a dry run of the routing and counting code that
 * coordinators use, so that the report cannot disagree with them.
 */
export function predictWrites(
  partitions: readonly PartitionRoutes[],
  defaults: QuorumDefaults,
  isWritable: (node: NodeId) => boolean,
): WriteAvailability {
  const result = { w: 0, failingPartitions: 0, failingConditionalPartitions: 0 };
  for (const routes of partitions) {
    const targets = writeTargets(routes.writeSets, { isHealthy: isWritable });
    const dryRun = (overrides: QuorumOverrides) => {
      const resolved = resolveQuorumFor(routes, overrides, defaults);
      invariant(resolved.ok, "a default or majority quorum is out of range");
      const tally = new WriteTally(resolved.quorum, routes.writeSets);
      for (const { node, standsInFor } of targets) tally.acked(node, standsInFor);
      return { w: resolved.quorum.w, succeeds: tally.reached };
    };
    const put = dryRun(NO_OVERRIDES);
    result.w = Math.max(result.w, put.w);
    if (!put.succeeds) result.failingPartitions += 1;
    if (!dryRun(majorityQuorum(routes)).succeeds) result.failingConditionalPartitions += 1;
  }
  return result;
}
