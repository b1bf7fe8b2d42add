import type { AdminStatus, NodeState } from "../../contract/admin-types.ts";
import type { NodeReport } from "../../contract/cluster-types.ts";
import type { AdminHistory } from "../../contract/history-types.ts";
import { trendsOf } from "./node-trends.ts";

/** What one node says of itself to the node that was asked about the cluster. */
export interface OwnReport {
  readonly state: NodeState;
  readonly stateReason: string;
  readonly report: NodeReport;
}

const OWNERS_MAX = 32;
const UNEQUAL_MAX = 8;
const MAX_PEERS_AHEAD = 8;
/** Co-owners compare their copies every few minutes. */
const EQUAL_AGO_MS_MAX = 60 * 60_000;

/** At most 4 KiB, however large the cluster is. */
export function ownReport(status: AdminStatus, history: AdminHistory): OwnReport {
  const {
    state,
    stateReason,
    ring,
    storage,
    tombstones,
    hints,
    recovery,
    antiEntropy,
    access,
    uptimeSeconds,
  } = status;
  const kept = Object.entries(hints.pending).toSorted(([, a], [, b]) => b - a);
  const unequal = Object.entries(antiEntropy.lastExchange)
    .map(([other, { equalAgoMs }]) => ({ with: other, agoMs: equalAgoMs ?? uptimeSeconds * 1_000 }))
    .filter(({ agoMs }) => agoMs > EQUAL_AGO_MS_MAX)
    .toSorted((a, b) => b.agoMs - a.agoMs);
  return {
    state,
    stateReason,
    report: {
      ringHash: ring.hash,
      ringGeneration: ring.generation,
      ringEpoch: ring.epoch,
      keys: storage.keys,
      tombstones: tombstones.count,
      bytes: storage.bytes,
      freeBytes: storage.volumeFreeBytes,
      keptFor: Object.fromEntries(kept.slice(0, OWNERS_MAX)),
      partitionsLeft: recovery.recovering ? recovery.partitionsLeft : 0,
      unequal: unequal.slice(0, UNEQUAL_MAX),
      peersAhead: recovery.peersAhead.slice(0, MAX_PEERS_AHEAD),
      accessProblem: access.problem,
      trends: trendsOf(history),
      uptimeSeconds,
    },
  };
}
