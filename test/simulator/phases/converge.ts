import type { StoredRow } from "../../../node/core/ports/database.ts";
import { decodeRecord } from "../../../node/core/version/codec.ts";
import { compareBytes, endsAt } from "../../../node/core/version/record.ts";
import { compareDots, includes } from "../../../node/core/version/vector-clock.ts";
import { differenceOfOwners, divergence, wrongLeaf } from "../checkers/convergence.ts";
import { notHeardOf } from "../checkers/gossip.ts";
import { hintsLeft } from "../checkers/hints.ts";
import { tombstonesLeft } from "../checkers/seals.ts";
import { soundRecord } from "../checkers/sound-record.ts";
import type { Cluster } from "../cluster.ts";
import { HARMLESS_FAULTS, type Scenario } from "../scenario.ts";
import { expire, unlistedRow } from "./expire.ts";

/**
 * The convergence phase: after faults stop, checks that replicas converge, tombstones are purged and the data
 * then stays unchanged.
 */


/** The interval between convergence checks. */
const LOOK_MS = 50;
/** Enough gossip rounds for an update to reach seven nodes, with a margin. */
const GOSSIP_ROUNDS = 12;
/** One in this many seeds keeps running after convergence to check that nothing changes. */
const RESTING_SEEDS = 5;
/** One in this many seeds with TTLs keeps running until all values have expired, which takes minutes. */
const EXPIRING_SEEDS = 3;
const ROOM_FOR_ALL_HINTS = 2 ** 30;

const COLLECT_LOOK_MS = 500;
/**
 * One GC round may be in progress when the last fault ends, one succeeds, and one resends lost purge
 * requests.
 */
const ROUNDS_TO_COLLECT = 3;
/** The maximum duration of a GC round, including retries but not the grace period. */
const MAX_ROUND_MS = 30_000;

/**
 * The sum of the longest backoffs: after a failed handoff, after a corrupt row with no valid replica, and for
 * an anti-entropy exchange.
 */
const MAX_PAUSES_MS = 60_000 + 15_000 + 15_000;

/**
 * The allowance for a ring change that is in progress when faults stop, and for the data that it leaves
 * misplaced.
 */
const MAX_CHANGE_MS = 120_000;

/**
 * The time limit for a healed cluster to converge: the longest backoffs plus two rounds of each repair
 * mechanism.
 */
export function convergenceLimitMs({ settings, spares }: Scenario): number {
  const { handoffIntervalMs, antiEntropyIntervalMs, scrubIntervalMs } = settings;
  const changeMs = spares === undefined ? 0 : MAX_CHANGE_MS;
  return changeMs + MAX_PAUSES_MS + 2 * (handoffIntervalMs + antiEntropyIntervalMs + scrubIntervalMs);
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
    const wrong = cluster.treeSpoilt.has(host.id) ? undefined : wrongLeaf(host.disk.data);
    if (wrong !== undefined) cluster.violated("tree_wrong", `at ${host.id.slice(-2)} ${wrong}`);
    const unlisted = unlistedRow(host.disk.data) ?? unlistedRow(host.disk.hints);
    if (unlisted !== undefined) cluster.violated("expired_row_left", `${host.id.slice(-2)} ${unlisted}`);
  }
  let left = divergence(cluster);
  let byHints = mustConvergeByHints(scenario);
  for (let look = 1; left !== undefined && loop.nowMs - startedMs < convergenceLimitMs(scenario); look++) {
    if (byHints && hosts.every((host) => hintsLeft(host) === 0)) {
      byHints = false;
      checkNobodyLeftBehind(cluster);
    }
    await loop.runUntil(loop.nowMs + LOOK_MS);
    left = divergence(cluster);
  }
  const tookMs = loop.nowMs - startedMs;
  if (left !== undefined)
    cluster.violated("not_converged", `${left}, ${tookMs.toFixed(0)} ms after the last fault`);
  else {
    if (cluster.hasSeals) await collect(cluster);
    if (scenario.seed % RESTING_SEEDS === 0) await rest(cluster);
    if (scenario.expiry !== undefined && scenario.seed % EXPIRING_SEEDS === 0) await expire(cluster);
  }
  return tookMs;
}

/**
 * Whether hinted handoff alone must make the replicas equal. That is the case if no data was lost and the
 * hint limit is large enough, because every missed write then has a hint on some node.
 */
function mustConvergeByHints({ faults, settings, maxLateSealsMs }: Scenario): boolean {
  return (
    // A node that purges a tombstone after a new write retains more of the old vector clock until
    // anti-entropy runs.
    maxLateSealsMs === undefined &&
    !faults.has("ring_change") &&
    settings.maxHintBytes >= ROOM_FOR_ALL_HINTS &&
    [...faults].every((kind) => HARMLESS_FAULTS.has(kind))
  );
}

/** Once the last hint is delivered, the replicas must be equal without waiting for anti-entropy. */
function checkNobodyLeftBehind(cluster: Cluster): void {
  const difference = differenceOfOwners(cluster);
  if (difference !== undefined) cluster.violated("owner_left_behind", `no hint is left, and ${difference}`);
}

/** I4: all nodes are up, so a few GC rounds must purge every deleted key on every node. */
async function collect(cluster: Cluster): Promise<void> {
  const { loop, hosts, scenario } = cluster;
  const { tombstoneGcIntervalMs = 0, tombstoneGcGraceMs = 0 } = scenario.settings;
  const untilMs = loop.nowMs + ROUNDS_TO_COLLECT * (2 * tombstoneGcIntervalMs + 1.1 * tombstoneGcGraceMs + MAX_ROUND_MS);
  const isCollected = (): boolean => tombstonesLeft(hosts) === undefined && divergence(cluster) === undefined;
  while (!isCollected() && loop.nowMs < untilMs) await loop.runUntil(loop.nowMs + COLLECT_LOOK_MS);
  const left = tombstonesLeft(hosts) ?? divergence(cluster);
  if (left !== undefined) cluster.violated("tombstone_not_collected", left);
}

/**
 * Checks that converged replicas do not change while anti-entropy and the scrub keep running. The only change
 * allowed is that a GC round prunes a record's vector clock.
 */
async function rest(cluster: Cluster): Promise<void> {
  const { loop, hosts, scenario } = cluster;
  const { antiEntropyIntervalMs, scrubIntervalMs, gossipIntervalMs } = scenario.settings;
  // If the valid replicas of a corrupt row have expired, the owners count as equal but the row has yet to be
  // repaired.
  if (hosts.some(({ disk }) => [...disk.data.rows.values()].some((row) => soundRecord(row) === undefined)))
    return;
  const before = hosts.map((host) => lastingRows(cluster, host));
  const restMs = 2 * Math.max(antiEntropyIntervalMs, scrubIntervalMs, GOSSIP_ROUNDS * gossipIntervalMs);
  await loop.runUntil(loop.nowMs + restMs);
  const unheard = notHeardOf(hosts);
  if (unheard !== undefined) cluster.violated("gossip_not_spread", unheard);
  const left = divergence(cluster);
  if (left !== undefined) cluster.violated("did_not_rest", left);
  const isLeft = (row: StoredRow): boolean => isLasting(cluster, row);
  const isKept = (old: StoredRow | undefined, now: StoredRow): boolean =>
    isSame(old, now) || (cluster.hasSeals && isShortened(old, now));
  const changed = hosts.find((host, i) => {
    const now = lastingRows(cluster, host);
    const expected = [...before[i]!.values()].filter(isLeft);
    return now.size !== expected.length || [...now].some(([at, row]) => !isKept(before[i]!.get(at), row));
  });
  if (changed !== undefined) cluster.violated("did_not_rest", `rows of ${changed.id.slice(-2)} have changed`);
}

/**
 * Returns the rows that the expiry sweep cannot have purged by now and that tombstone GC cannot purge after
 * they expire.
 */
function lastingRows(cluster: Cluster, { disk }: Cluster["hosts"][number]): Map<string, StoredRow> {
  return new Map([...disk.data.rows].filter(([, row]) => isLasting(cluster, row)));
}

function isLasting({ ends, hasSeals }: Cluster, row: StoredRow): boolean {
  const record = soundRecord(row);
  return record === undefined || !(ends.isOver(record) || (hasSeals && endsAt(record) < Infinity));
}

/**
 * Compares the bytes rather than the row objects, because a row that was corrupt is rewritten as a
 * precaution.
 */
function isSame(before: StoredRow | undefined, now: StoredRow): boolean {
  return before === now || (before !== undefined && compareBytes(before.record, now.record) === 0);
}

/** Whether the record has the same siblings and its vector clock is covered by the previous one. */
function isShortened(before: StoredRow | undefined, now: StoredRow): boolean {
  if (before === undefined) return false;
  const [old, left] = [decodeRecord(before.record), decodeRecord(now.record)];
  const sameSiblings = left.siblings.every(({ dot }, i) => {
    const other = old.siblings[i]?.dot;
    return other !== undefined && compareDots(dot, other) === 0;
  });
  return (
    sameSiblings && old.siblings.length === left.siblings.length && includes(old.coverage, left.coverage)
  );
}
