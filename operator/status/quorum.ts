import { type Facts, isServing } from "./facts.ts";
import { unservedPartitions, writersNeeded } from "../../node/contract/served-keys.ts";
import { preferenceLists } from "../observe/preference-lists.ts";

/**
 * Judged as the nodes themselves do (node/contract/served-keys.ts). Owners with full disks answer reads, and
 * recovering ones take writes.
 */
export interface QuorumState {
  readonly held: boolean;
  /** Partitions with fewer than R owners that answer reads. */
  readonly partitionsWithout: number;
  readonly serving: number;
}

export function quorumState({ ring, nodes, observed }: Facts): QuorumState {
  const serving = nodes.filter(isServing).length;
  if (ring === undefined) return { held: false, partitionsWithout: 0, serving };
  const readable = nodes.filter((node) => isServing(node) || node.report?.status.state === "read_only");
  const ids = new Set(readable.map(({ report }) => report!.status.node.id));
  const { replicas } = ring.parameters;
  const { members } = ring;
  const owners = preferenceLists(ring);
  const quorums = { ...observed.cluster.spec.replication, replicas, members: members.length, owners };
  const partitionsWithout = unservedPartitions(quorums, (index) => ids.has(members[index]!.id));
  const recovering = nodes.filter(({ report }) => report?.status.state === "recovering").length;
  return {
    held: partitionsWithout === 0 && serving + recovering >= writersNeeded(quorums),
    partitionsWithout,
    serving,
  };
}
