import type { StoredRow } from "../../../node/core/ports/database.ts";
import { forgetAt } from "../../../node/core/version/record.ts";
import { MAX_TIME_ERROR_MS } from "../checkers/ended-records.ts";
import { soundRecord } from "../checkers/sound-record.ts";
import type { Cluster } from "../cluster.ts";
import { BUCKET } from "../workload/bucket.ts";
import { encodeValue } from "../workload/written-value.ts";
import type { DatabaseFile } from "../world/simulated-disk.ts";
import { treeOnDisk } from "../world/simulated-tree.ts";

/** The expiry phase: checks TTLs, renewals and the expiry sweep on a healthy cluster. */


/**
 * The sweep runs every minute and purges what expired a minute earlier. The third minute allows for a busy
 * disk.
 */
const LEAVES_WITHIN_MS = 180_000;
const MINUTE_MS = 60_000;
/**
 * A node that has sampled only its own, wrong clock may write an expiry time that is weeks away (seed 15141).
 */
const MAX_AWAITED_MS = 60 * MINUTE_MS;

const SESSION = {
  bucket: BUCKET,
  key: new TextEncoder().encode("session"),
  requestId: "",
  options: { r: undefined, w: undefined, pr: undefined, pw: undefined, timeoutMs: undefined },
};
const TTL_MS = 70_000;
const NEW_SESSION = {
  ...SESSION,
  value: encodeValue({ id: "session", key: "session", saw: [] }, 0),
  timeToLive: { ttlMs: TTL_MS, maxAgeMs: 3 * TTL_MS },
  attempt: 1,
  context: new Uint8Array(0),
  contentType: "text/plain",
};
const RENEWED_AFTER_MS = 60_000;
const ANSWERED_WITHIN_MS = 10_000;
const HEALED_WITHIN_MS = 30_000;

/**
 * On a healthy cluster, every record that can expire must be gone from every disk three minutes after it
 * becomes purgeable. This includes read-only nodes, because expired sessions could otherwise keep a disk full
 * forever.
 */
export async function expire(cluster: Cluster): Promise<void> {
  const { hosts, loop, ends, scenario } = cluster;
  if (!ends.isTimeKnown) return;
  if (scenario.expiry?.restMs === 0) {
    await endSession(cluster);
    await keepSession(cluster);
    await endSessionInNetsplit(cluster);
  }
  const endsMs = hosts.flatMap(({ disk }) => rowsOf(disk).map(endOf));
  const latestMs = Math.max(0, ...endsMs.filter((endMs) => endMs < ends.timeMs + MAX_AWAITED_MS));
  const full = hosts.find(({ disk }) => rowsOf(disk).some((row) => endOf(row) > 0));
  full?.setReadOnly(true);
  await loop.runUntil(loop.nowMs + Math.max(0, latestMs + LEAVES_WITHIN_MS - ends.timeMs));
  full?.setReadOnly(false);
  if (full !== undefined) cluster.marks.hit("rows expired at a read-only node");
  for (const { id, disk } of hosts) {
    const left = rowsOf(disk).find((row) => endOf(row) > 0 && endOf(row) + LEAVES_WITHIN_MS <= ends.timeMs);
    if (left !== undefined) cluster.violated("expired_row_left", `${id.slice(-2)} has a row that has ended`);
  }
  cluster.marks.hit("expired rows left in time");
}

/**
 * Puts, renews and deletes a session, each through a different node. The delete has observed only the put but
 * must still win over the renewal.
 */
async function endSession(cluster: Cluster): Promise<void> {
  const { hosts, loop } = cluster;
  const nodes = hosts.flatMap(({ node }) => (node?.ring.current() === undefined ? [] : node));
  const answered = async <T>(asking: Promise<T>): Promise<T> => {
    await loop.runUntil(loop.nowMs + ANSWERED_WITHIN_MS);
    return asking;
  };
  const written = await answered(nodes[0]!.put(NEW_SESSION));
  if (written.kind !== "written") return;
  const renewed = await answered(nodes.at(-1)!.renew({ ...SESSION, ttlMs: 2 * TTL_MS }));
  const { context } = written;
  const deleted = await answered(nodes[nodes.length >> 1]!.delete({ ...SESSION, context, attempt: 1 }));
  if (renewed.kind !== "renewed" || deleted.kind !== "written") return;
  for (const outcome of await answered(Promise.all(nodes.map((node) => node.get(SESSION)))))
    if (outcome.kind === "read" && outcome.siblings.length > 0)
      cluster.violated("superseded_value_resurrected", "a session was renewed, then deleted, and is there");
}

/**
 * Puts a session through one node and renews it through another. Every node must return it until its new
 * expiry time and no longer. The sweep for the original expiry time must keep the row and reindex it.
 */
async function keepSession(cluster: Cluster): Promise<void> {
  const { ends, hosts, loop } = cluster;
  const nodes = hosts.flatMap(({ node }) => (node?.ring.current() === undefined ? [] : node));
  const put = nodes[0]!.put(NEW_SESSION);
  await loop.runUntil(loop.nowMs + RENEWED_AFTER_MS);
  const renewal = nodes.at(-1)!.renew({ ...SESSION, ttlMs: TTL_MS });
  await loop.runUntil(loop.nowMs + ANSWERED_WITHIN_MS);
  const [written, renewed] = await Promise.all([put, renewal]);
  if (written.kind !== "written" || renewed.kind !== "renewed") return;
  for (const isShown of [true, false]) {
    const aheadMs = isShown ? -MAX_TIME_ERROR_MS - ANSWERED_WITHIN_MS : MAX_TIME_ERROR_MS;
    await loop.runUntil(loop.nowMs + renewed.expiresAtMs! + aheadMs - ends.timeMs);
    const reads = nodes.map((node) => node.get(SESSION));
    await loop.runUntil(loop.nowMs + ANSWERED_WITHIN_MS);
    for (const outcome of await Promise.all(reads)) {
      if (outcome.kind === "failed" && outcome.code !== "key_not_found") continue;
      if ((outcome.kind === "read" && outcome.siblings.length > 0) === isShown) continue;
      cluster.violated(isShown ? "expired_too_early" : "expired_value_shown", "the renewed session");
    }
  }
}

/**
 * An isolated owner renews a session while the other nodes delete it. The delete has not observed the
 * renewal, so its tombstone must be retained for as long as the session can live (checkers/ended-records.ts).
 */
async function endSessionInNetsplit(cluster: Cluster): Promise<void> {
  const { hosts, loop, network } = cluster;
  const members = hosts.filter(({ node }) => node?.ring.isMember() === true);
  const session = { key: new TextEncoder().encode("split"), options: { ...SESSION.options, r: 1, w: 1 } };
  const put = members[0]!.node!.put({ ...NEW_SESSION, ...session });
  await loop.runUntil(loop.nowMs + ANSWERED_WITHIN_MS);
  const written = await put;
  const has = (row: StoredRow): boolean => soundRecord(row)?.key.join() === session.key.join();
  const [alone, other] = members.filter(({ disk }) => [...disk.data.rows.values()].some(has));
  if (written.kind !== "written" || alone === undefined || other === undefined) return;
  for (const { id } of hosts.filter((host) => host !== alone)) {
    network.block(alone.id, id);
    network.block(id, alone.id);
  }
  const renewal = alone.node!.renew({ ...SESSION, ...session, ttlMs: 2 * TTL_MS });
  const deleted = other.node!.delete({ ...SESSION, ...session, context: written.context, attempt: 1 });
  await loop.runUntil(loop.nowMs + TTL_MS);
  if ((await renewal).kind === "renewed" && (await deleted).kind === "written")
    cluster.marks.hit("session renewed and deleted in a netsplit");
  network.heal();
  await loop.runUntil(loop.nowMs + HEALED_WITHIN_MS);
}

/** Checks that every row that can expire is in the expiry index, at its expiry minute or earlier. */
export function unlistedRow({ rows, tree }: DatabaseFile): string | undefined {
  const listed = new Map<string, number>();
  for (const [, part] of treeOnDisk({ tree }).merged()) {
    if (part.kind !== "due" || part.entry.minute === 0) continue;
    const place = part.entry.position.join();
    listed.set(place, Math.min(part.entry.minute, listed.get(place) ?? Infinity));
  }
  for (const row of rows.values()) {
    const endMs = endOf(row);
    if (endMs === 0 || (listed.get(row.position.join()) ?? Infinity) * MINUTE_MS < endMs + MINUTE_MS)
      continue;
    return "has a row that is not in its list of due rows";
  }
  return undefined;
}

function rowsOf({ data, hints }: Cluster["hosts"][number]["disk"]): StoredRow[] {
  return [...data.rows.values(), ...hints.rows.values()];
}

/** When the row becomes purgeable, or 0 if the expiry sweep never purges it. */
function endOf(row: StoredRow): number {
  const record = soundRecord(row);
  const endMs = record === undefined ? Infinity : forgetAt(record);
  return endMs === Infinity ? 0 : endMs;
}
