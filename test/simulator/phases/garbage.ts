import { rowKeyFor } from "../checkers/durable-records.ts";
import type { Allows } from "../checkers/excuses.ts";
import { type Finding, RENEWAL_FACTOR, type Write } from "../checkers/key-history.ts";
import { decodeValidRecord } from "../checkers/valid-record.ts";
import type { Cluster } from "../cluster.ts";
import { readFromAllOwners } from "../workload/observed-key.ts";
import { awaitConvergence } from "./converge.ts";

const POLL_INTERVAL_MS = 1_000;
/** A key may stay until the maximum age of its values. Keys for which that is further away are not waited for. */
const MAX_AGE_WAIT_MS = 100_000;
/** The sweep runs every minute, and takes what expired a minute earlier. GC takes a value for expired only then. */
const SWEEP_LAG_MS = 130_000;
/** One GC round may be in progress, one succeeds, and one resends lost purge requests. */
const MAX_GC_ROUNDS = 3;
/** The maximum duration of a GC round, including retries but not the grace period. */
const MAX_ROUND_MS = 30_000;
/** A clock that was further ahead has given a write a timestamp that is not waited for. */
const MAX_CLOCK_LEAD_MS = 10_000;

/**
 * I4: what no read can return leaves the disks. A get says which keys are missing, and their clients' requests how long
 * they may stay. All nodes must be up, and tombstone GC enabled.
 */
export async function checkGarbageRemoved(cluster: Cluster): Promise<void> {
  const { loop, histories, marks, scenario, verdicts } = cluster;
  const missing: string[] = [];
  const findMissing = async (): Promise<void> => {
    for (const [key, { writes }] of histories) {
      const isDue = writes.length > 0 && writes.every((each) => maxAgeMs(each) <= MAX_AGE_WAIT_MS);
      if (isDue && (await readFromAllOwners(cluster, key))?.siblings.length === 0) missing.push(key);
    }
  };
  await cluster.complete("the reads of missing keys", findMissing());
  const { tombstoneGcIntervalMs = 0, tombstoneGcGraceMs = 0 } = scenario.settings;
  const roundMs = 2 * tombstoneGcIntervalMs + 1.1 * tombstoneGcGraceMs + MAX_ROUND_MS;
  const untilMs = loop.nowMs + MAX_AGE_WAIT_MS + SWEEP_LAG_MS + MAX_GC_ROUNDS * roundMs;
  while (loop.nowMs < untilMs && missing.some((key) => findRow(cluster, key, () => true) !== undefined))
    await loop.runUntil(loop.nowMs + POLL_INTERVAL_MS);
  for (const key of missing)
    if (verdicts.judge(key, (allows) => findRow(cluster, key, allows)))
      marks.hit("missing key left the disks");
  await awaitConvergence(cluster, "after tombstone GC");
}

function maxAgeMs({ ttlMs = 0, maxAgeMs: limitMs = 0 }: Write): number {
  return Math.max(ttlMs * RENEWAL_FACTOR, limitMs);
}

/** A corrupt row does not count, because it stays if no other replica exists. */
function findRow(
  { hosts, histories, expiry, loop }: Cluster,
  key: string,
  allows: Allows,
): Finding | undefined {
  const holder = hosts.find(({ disk }) =>
    [disk.data, disk.hints].some(({ rows }) => {
      const row = rows.get(rowKeyFor(key));
      return row !== undefined && decodeValidRecord(row) !== undefined;
    }),
  );
  if (holder === undefined) return undefined;
  const { writes, reads } = histories.get(key)!;
  const wasAhead = [...reads, ...writes.flatMap(({ attempts, runs }) => [...attempts, ...runs])].some(
    ({ maxOffsetMs }) => loop.nowMs + maxOffsetMs > expiry.timeMs + MAX_CLOCK_LEAD_MS,
  );
  if ((wasAhead || !expiry.isClusterTimeReliable) && allows("clock skew")) return undefined;
  return {
    kind: "tombstone_not_collected",
    detail: `it reads as missing, but stays on ${holder.id.slice(-2)}`,
  };
}
