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

/** How often to check for convergence. */
const LOOK_MS = 50;
/** After this many rounds, news has reached all of seven nodes, with room to spare. */
const GOSSIP_ROUNDS = 12;
/** One of this many seeds runs on after it has converged. */
const RESTING_SEEDS = 5;
/** One of this many seeds whose values expire runs on until all of them have. It takes minutes. */
const EXPIRING_SEEDS = 3;
const ROOM_FOR_ALL_HINTS = 2 ** 30;

const COLLECT_LOOK_MS = 500;
/** One round may be in progress when the last fault ends, one succeeds, and one repeats lost orders. */
const ROUNDS_TO_COLLECT = 3;
/** The longest time of a round without its pause, including repeated questions. */
const MAX_ROUND_MS = 30_000;

/** The longest pause after a failed handoff, after a rotten row without a sound copy, and of an exchange. */
const MAX_PAUSES_MS = 60_000 + 15_000 + 15_000;

/** For a ring change that is in progress when all is healed, and for the copies that it leaves misplaced. */
const MAX_CHANGE_MS = 120_000;

/** The longest time for a healed cluster: two rounds of each mechanism, after the longest of their pauses. */
export function convergenceLimitMs({ settings, spares }: Scenario): number {
  const { handoffIntervalMs, antiEntropyIntervalMs, scrubIntervalMs } = settings;
  const changeMs = spares === undefined ? 0 : MAX_CHANGE_MS;
  return changeMs + MAX_PAUSES_MS + 2 * (handoffIntervalMs + antiEntropyIntervalMs + scrubIntervalMs);
}

/**
 * I4: without any reads or writes, every copy must reach its place. Stand-ins deliver their hints, owners
 * compare their copies, and nodes find rotten rows and leaves. After that, nothing may change. Returns how
 * long this took.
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
 * Whether hints alone must make the owners equal. This is so if nothing was lost and the hints had enough
 * space. Then another node remembers every owner that missed a put.
 */
function mustConvergeByHints({ faults, settings, maxLateSealsMs }: Scenario): boolean {
  return (
    // A node that forgets a tombstone after a new write keeps more of the old vector until it compares.
    maxLateSealsMs === undefined &&
    !faults.has("ring_change") &&
    settings.maxHintBytes >= ROOM_FOR_ALL_HINTS &&
    [...faults].every((kind) => HARMLESS_FAULTS.has(kind))
  );
}

/** When the last hint is delivered, the owners must be equal at once, without anti-entropy. */
function checkNobodyLeftBehind(cluster: Cluster): void {
  const difference = differenceOfOwners(cluster);
  if (difference !== undefined) cluster.violated("owner_left_behind", `no hint is left, and ${difference}`);
}

/** I4: no node is away now. So a few seal rounds must forget every deleted key on every node. */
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
 * Copies that have converged must not change, even while nodes compare and scrub them. Only a seal round may
 * shorten what a record has seen.
 */
async function rest(cluster: Cluster): Promise<void> {
  const { loop, hosts, scenario } = cluster;
  const { antiEntropyIntervalMs, scrubIntervalMs, gossipIntervalMs } = scenario.settings;
  // If the sound copies of a rotten row have expired, the owners are equal, and the row must still be mended.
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

/** Rows that the clock has not removed by now, and that tombstone GC cannot purge once they have expired. */
function lastingRows(cluster: Cluster, { disk }: Cluster["hosts"][number]): Map<string, StoredRow> {
  return new Map([...disk.data.rows].filter(([, row]) => isLasting(cluster, row)));
}

function isLasting({ ends, hasSeals }: Cluster, row: StoredRow): boolean {
  const record = soundRecord(row);
  return record === undefined || !(ends.isOver(record) || (hasSeals && endsAt(record) < Infinity));
}

/** Compares only the bytes, because a row that was rotten is written again to be safe. */
function isSame(before: StoredRow | undefined, now: StoredRow): boolean {
  return before === now || (before !== undefined && compareBytes(before.record, now.record) === 0);
}

/** Whether the record has the same siblings, and has seen nothing else than before. */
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
