import { compareBytes } from "../../../node/core/codec/bytes.ts";
import type { StoredRow } from "../../../node/core/ports/database.ts";
import { decodeRecord, encodeRecord } from "../../../node/core/version/codec.ts";
import { logEndMs, withEmptiedLog } from "../../../node/core/version/decision-log.ts";
import { finalExpiry } from "../../../node/core/version/kind.ts";
import { withAttempts } from "../../../node/core/version/record.ts";
import { compareDots, includes } from "../../../node/core/version/vector-clock.ts";
import { findReplicaDifference, findDivergence, findInconsistentLeaf } from "../checkers/convergence.ts";
import { readDurableRecords } from "../checkers/durable-records.ts";
import { findUnindexedRow } from "../checkers/expiry.ts";
import { findOutdatedEntry } from "../checkers/gossip.ts";
import { countPendingHints } from "../checkers/hints.ts";
import { decodeValidRecord } from "../checkers/valid-record.ts";
import type { Cluster } from "../cluster.ts";
import { LOSSLESS_FAULTS, type Scenario } from "../scenario.ts";
import { settle } from "./settle.ts";

/**
 * The convergence phase: after faults stop, checks that replicas converge and the data then stays unchanged.
 */

/** The interval between convergence checks. */
const POLL_INTERVAL_MS = 50;
/** Enough gossip rounds for an update to reach seven nodes, with a margin. */
const GOSSIP_ROUNDS = 12;
const UNLIMITED_HINT_BYTES = 2 ** 30;

/**
 * The sum of the longest backoffs: after a failed handoff, after a corrupt row with no valid replica, and for
 * an anti-entropy exchange.
 */
const MAX_TOTAL_BACKOFF_MS = 60_000 + 15_000 + 15_000;

/**
 * The allowance for a ring change that is in progress when faults stop, and for the data that it leaves
 * misplaced.
 */
const MAX_CHANGE_MS = 120_000;

/**
 * The time limit for a healed cluster to converge: the longest backoffs plus two rounds of each repair
 * mechanism.
 */
export function convergenceLimitMs({ settings, unjoinedNodes }: Scenario): number {
  const { handoffIntervalMs, antiEntropyIntervalMs, scrubIntervalMs } = settings;
  const changeMs = unjoinedNodes === undefined ? 0 : MAX_CHANGE_MS;
  return changeMs + MAX_TOTAL_BACKOFF_MS + 2 * (handoffIntervalMs + antiEntropyIntervalMs + scrubIntervalMs);
}

/**
 * I4: all data must reach its owners without any client reads or writes. Fallback nodes hand off their hints,
 * owners run anti-entropy, and the scrub finds corrupt rows and leaves. After that, nothing may change.
 * Returns the time that convergence took.
 */
export async function converge(cluster: Cluster): Promise<number> {
  const { loop, hosts, scenario } = cluster;
  const startedMs = loop.nowMs;
  for (const host of hosts) {
    const inconsistency = cluster.corruptTrees.has(host.id)
      ? undefined
      : findInconsistentLeaf(host.disk.data);
    if (inconsistency !== undefined)
      cluster.reportViolation("merkle_tree_inconsistent", `on ${host.id.slice(-2)}, ${inconsistency}`);
    const unindexed = findUnindexedRow(host.disk.data) ?? findUnindexedRow(host.disk.hints);
    if (unindexed !== undefined)
      cluster.reportViolation("expired_row_not_purged", `${host.id.slice(-2)} ${unindexed}`);
  }
  let problem = findDivergence(cluster);
  let expectsHandoffOnly = mustConvergeByHints(cluster);
  while (problem !== undefined && loop.nowMs - startedMs < convergenceLimitMs(scenario)) {
    if (expectsHandoffOnly && hosts.every((host) => countPendingHints(host) === 0)) {
      expectsHandoffOnly = false;
      checkHandoffComplete(cluster);
    }
    await loop.runUntil(loop.nowMs + POLL_INTERVAL_MS);
    problem = findDivergence(cluster);
  }
  const elapsedMs = loop.nowMs - startedMs;
  if (problem !== undefined)
    cluster.reportViolation("not_converged", `${problem}, ${elapsedMs.toFixed(0)} ms after the last fault`);
  return elapsedMs;
}

/** Waits until the replicas have converged after the faults of a phase. `when` completes the violation's message. */
export async function awaitConvergence(cluster: Cluster, when: string): Promise<void> {
  const { loop, scenario } = cluster;
  await settle(cluster);
  const untilMs = loop.nowMs + convergenceLimitMs(scenario);
  while (findDivergence(cluster) !== undefined && loop.nowMs < untilMs) await loop.runUntil(loop.nowMs + 500);
  const problem = findDivergence(cluster);
  if (problem !== undefined) cluster.reportViolation("not_converged", `${problem}, ${when}`);
}

/**
 * Whether hinted handoff alone must make the replicas equal. That is the case if no data was lost and the
 * hint limit is large enough, because every missed write then has a hint on some node.
 */
function mustConvergeByHints({ scenario, combinations }: Cluster): boolean {
  const { settings, maxPurgeDelayMs } = scenario;
  return (
    // A node that purges a tombstone after a new write retains more of the old vector clock until
    // anti-entropy runs.
    maxPurgeDelayMs === undefined &&
    settings.maxHintBytes >= UNLIMITED_HINT_BYTES &&
    combinations.hasOnlyFaults(LOSSLESS_FAULTS)
  );
}

/** Once the last hint is delivered, the replicas must be equal without waiting for anti-entropy. */
function checkHandoffComplete(cluster: Cluster): void {
  // A round that was lost leaves its proposal on some owners, and no hint for the others.
  const hasProposal = (key: string): boolean =>
    cluster.hosts.some((host) => readDurableRecords(host, key).data?.consensus?.proposal !== undefined);
  // An owner that recognizes a retry adds the first attempt to its own log, and only anti-entropy spreads that.
  const differsInWrites = (key: string): boolean => {
    const records = cluster
      .preferenceList(key)
      .owners.map((id) => readDurableRecords(cluster.host(id), key).data);
    return (
      new Set(
        records.map(
          (each) => each && encodeRecord(withAttempts(cluster.expiry.withoutExpired(each), [])).join(),
        ),
      ).size > 1
    );
  };
  const difference = findReplicaDifference(
    cluster,
    [...cluster.keys].filter((key) => !hasProposal(key) && differsInWrites(key)),
  );
  if (difference !== undefined)
    cluster.reportViolation("owner_missed_by_handoff", `all hints were delivered, but ${difference}`);
}

/**
 * Checks that converged replicas do not change while anti-entropy and the scrub keep running. The only changes
 * allowed are that a GC round prunes a record's vector clock, and that a sweep erases its expired values or
 * empties its log of conditional requests.
 */
export async function checkStable(cluster: Cluster): Promise<void> {
  const { loop, hosts, scenario } = cluster;
  const { antiEntropyIntervalMs, scrubIntervalMs, gossipIntervalMs } = scenario.settings;
  await awaitConvergence(cluster, "after the final requests");
  // If the valid replicas of a corrupt row have expired, the owners count as equal but the row has yet to be
  // repaired.
  if (
    hosts.some(({ disk }) => [...disk.data.rows.values()].some((row) => decodeValidRecord(row) === undefined))
  )
    return;
  const before = hosts.map((host) => retainedRows(cluster, host));
  const idleMs = 2 * Math.max(antiEntropyIntervalMs, scrubIntervalMs, GOSSIP_ROUNDS * gossipIntervalMs);
  await loop.runUntil(loop.nowMs + idleMs);
  const outdatedEntry = findOutdatedEntry(hosts);
  if (outdatedEntry !== undefined) cluster.reportViolation("gossip_not_propagated", outdatedEntry);
  // The owners differ while a GC round purges, and until the next round if one of them missed the request.
  if (cluster.hasTombstoneGc) await awaitConvergence(cluster, "after a GC round");
  // They also differ after the first one's sweep has emptied a log, until the others have swept or merged it.
  const wasTrimmed = (old: StoredRow | undefined, current: StoredRow): boolean =>
    !isSame(old, current) && isTrimmed(cluster, old, current);
  if (
    hosts.some(({ disk }, i) =>
      [...disk.data.rows].some(([key, row]) => wasTrimmed(before[i]!.get(key), row)),
    )
  )
    await awaitConvergence(cluster, "after a sweep");
  const problem = findDivergence(cluster);
  if (problem !== undefined) cluster.reportViolation("changed_after_convergence", problem);
  const isStillRetained = (row: StoredRow): boolean => isRetained(cluster, row);
  const isUnchanged = (old: StoredRow | undefined, current: StoredRow): boolean =>
    isSame(old, current) ||
    isTrimmed(cluster, old, current) ||
    (cluster.hasTombstoneGc && isPruned(old, current));
  const changed = hosts.find((host, i) => {
    const current = retainedRows(cluster, host);
    const expected = [...before[i]!.values()].filter(isStillRetained);
    return (
      current.size !== expected.length ||
      [...current].some(([rowKey, row]) => !isUnchanged(before[i]!.get(rowKey), row))
    );
  });
  if (changed !== undefined)
    cluster.reportViolation(
      "changed_after_convergence",
      `rows on ${changed.id.slice(-2)} changed after convergence`,
    );
}

/**
 * Returns the rows that the expiry sweep cannot have purged by now and that tombstone GC cannot purge after
 * they expire.
 */
function retainedRows(cluster: Cluster, { disk }: Cluster["hosts"][number]): Map<string, StoredRow> {
  return new Map([...disk.data.rows].filter(([, row]) => isRetained(cluster, row)));
}

function isRetained({ expiry, hasTombstoneGc }: Cluster, row: StoredRow): boolean {
  const record = decodeValidRecord(row);
  return (
    record === undefined ||
    !(expiry.isPurgeable(record) || (hasTombstoneGc && finalExpiry(record) < Infinity))
  );
}

/**
 * Compares the bytes rather than the row objects, because a row that was corrupt is rewritten as a
 * precaution.
 */
function isSame(before: StoredRow | undefined, current: StoredRow): boolean {
  return before === current || (before !== undefined && compareBytes(before.record, current.record) === 0);
}

function isTrimmed({ expiry }: Cluster, before: StoredRow | undefined, current: StoredRow): boolean {
  const [old, now] = [before && decodeValidRecord(before), decodeValidRecord(current)];
  if (old === undefined || now === undefined) return false;
  const bytes = encodeRecord(expiry.withoutExpired(now));
  const allowed = logEndMs(old) === Infinity ? [old] : [old, withEmptiedLog(old)];
  return allowed.some((each) => compareBytes(encodeRecord(expiry.withoutExpired(each)), bytes) === 0);
}

/** Whether the record has the same siblings and its vector clock is covered by the previous one. */
function isPruned(before: StoredRow | undefined, current: StoredRow): boolean {
  if (before === undefined) return false;
  const [old, pruned] = [decodeRecord(before.record), decodeRecord(current.record)];
  const sameSiblings = pruned.siblings.every(({ dot }, i) => {
    const other = old.siblings[i]?.dot;
    return other !== undefined && compareDots(dot, other) === 0;
  });
  return (
    sameSiblings &&
    old.siblings.length === pruned.siblings.length &&
    includes(old.vectorClock, pruned.vectorClock)
  );
}
