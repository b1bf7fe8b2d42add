import type { StoredRow } from "../../../node/core/ports/database.ts";
import { erasableAt } from "../../../node/core/version/erasure.ts";
import { removableAt } from "../../../node/core/version/record.ts";
import { rowKeyFor } from "../checkers/durable-records.ts";
import { hasClockJumped, MAX_TIME_ERROR_MS, purgeTimeMs } from "../checkers/expiry.ts";
import { decodeValidRecord } from "../checkers/valid-record.ts";
import type { Cluster } from "../cluster.ts";
import { FaultExecutor } from "../faults/fault-executor.ts";
import { BUCKET, bucketAndKey } from "../workload/bucket.ts";
import { encodeValue } from "../workload/written-value.ts";
import { execute } from "../../support/virtual/world/execute.ts";
import { awaitConvergence } from "./converge.ts";
import { checkGarbageRemoved } from "./garbage.ts";
import { reconnect } from "./settle.ts";

/** The expiry phase: checks TTLs, renewals and the expiry sweep on a healthy cluster. */

/**
 * The sweep runs every minute and purges what expired a minute earlier. The third minute allows for a busy
 * disk.
 */
const MAX_PURGE_DELAY_MS = 180_000;
const MINUTE_MS = 60_000;
const DAY_MS = 86_400_000;
/**
 * A node that has sampled only its own, wrong clock may write an expiry time that is weeks away (seed 15141).
 */
const MAX_EXPIRY_WAIT_MS = 60 * MINUTE_MS;

const SESSION = {
  bucket: BUCKET,
  key: new TextEncoder().encode("session"),
  requestId: "",
  options: { r: undefined, w: undefined, pr: undefined, pw: undefined, timeoutMs: undefined },
};
const TTL_MS = 70_000;
const NEW_SESSION = {
  ...SESSION,
  value: encodeValue({ id: "session", key: "session", observedIds: [] }, 0),
  timeToLive: { ttlMs: TTL_MS, maxAgeMs: 3 * TTL_MS },
  attempt: 1,
  context: new Uint8Array(0),
  contentType: "text/plain",
};
const RENEW_DELAY_MS = 60_000;
const RESPONSE_WAIT_MS = 10_000;
const HEAL_WAIT_MS = 30_000;

/**
 * On a healthy cluster, every record that can expire must be gone from every disk three minutes after it
 * becomes purgeable, and every value three minutes after it has expired. This includes read-only nodes, because expired sessions could otherwise keep a disk full
 * forever.
 */
export async function checkExpiry(cluster: Cluster): Promise<void> {
  const { hosts, loop, expiry, scenario } = cluster;
  if (!expiry.isClusterTimeReliable) return;
  if (scenario.idleMs === undefined) {
    await checkDeleteAfterRenewal(cluster);
    await checkRenewal(cluster);
    await checkRenewalDuringPartition(cluster);
  }
  const records = hosts.flatMap(({ disk }) => allRows(disk).flatMap((row) => decodeValidRecord(row) ?? []));
  const purgeTimesMs = records.flatMap((record) => [erasableAt(record), removableAt(record)]);
  const latestMs = Math.max(
    0,
    ...purgeTimesMs.filter((purgeAtMs) => purgeAtMs < expiry.timeMs + MAX_EXPIRY_WAIT_MS),
  );
  const readOnlyHost = hosts.find(({ disk }) => allRows(disk).some((row) => purgeTimeMs(row) > 0));
  readOnlyHost?.setReadOnly(true);
  await loop.runUntil(loop.nowMs + Math.max(0, latestMs + MAX_PURGE_DELAY_MS - expiry.timeMs));
  readOnlyHost?.setReadOnly(false);
  if (readOnlyHost !== undefined) cluster.marks.hit("rows expired on a read-only node");
  for (const { id, disk } of hosts) {
    const overdueRow = allRows(disk).find(
      (row) => purgeTimeMs(row) > 0 && purgeTimeMs(row) + MAX_PURGE_DELAY_MS <= expiry.timeMs,
    );
    if (overdueRow !== undefined)
      cluster.reportViolation("expired_row_not_purged", `${id.slice(-2)} has not purged an expired row`);
  }
  cluster.marks.hit("expired rows purged in time");
  // An expired value that superseded one without a TTL is left to tombstone GC.
  if (cluster.hasTombstoneGc) await checkGarbageRemoved(cluster);
}

/**
 * Puts, renews and deletes a session, each through a different node. The delete has observed only the put but
 * must still win over the renewal.
 */
async function checkDeleteAfterRenewal(cluster: Cluster): Promise<void> {
  const { hosts, loop } = cluster;
  const nodes = hosts.flatMap(({ node }) => (node?.ring.current() === undefined ? [] : node));
  const awaitResponse = async <T>(response: Promise<T>): Promise<T> => {
    await loop.runUntil(loop.nowMs + RESPONSE_WAIT_MS);
    return response;
  };
  const written = await awaitResponse(execute(nodes[0]!, { op: "put", ...NEW_SESSION }));
  if (written.kind !== "written") return;
  const renewed = await awaitResponse(execute(nodes.at(-1)!, { op: "renew", ...SESSION, ttlMs: 2 * TTL_MS }));
  const { context } = written;
  const deleted = await awaitResponse(
    execute(nodes[nodes.length >> 1]!, { op: "delete", ...SESSION, context, attempt: 1 }),
  );
  if (renewed.kind !== "renewed" || deleted.kind !== "written") return;
  for (const result of await awaitResponse(
    Promise.all(nodes.map((node) => execute(node, { op: "get", ...SESSION }))),
  ))
    if (result.kind === "read" && result.siblings.length > 0)
      cluster.reportViolation(
        "superseded_value_resurrected",
        "a session was returned after it was renewed and then deleted",
      );
}

/**
 * Puts a session through one node and renews it through another. Every node must return it until its new
 * expiry time and no longer. The sweep for the original expiry time must keep the row and reindex it.
 */
async function checkRenewal(cluster: Cluster): Promise<void> {
  const { expiry, hosts, loop } = cluster;
  const nodes = hosts.flatMap(({ node }) => (node?.ring.current() === undefined ? [] : node));
  const put = execute(nodes[0]!, { op: "put", ...NEW_SESSION });
  await loop.runUntil(loop.nowMs + RENEW_DELAY_MS);
  const renewal = execute(nodes.at(-1)!, { op: "renew", ...SESSION, ttlMs: TTL_MS });
  await loop.runUntil(loop.nowMs + RESPONSE_WAIT_MS);
  const [written, renewed] = await Promise.all([put, renewal]);
  if (written.kind !== "written" || renewed.kind !== "renewed") return;
  for (const isVisible of [true, false]) {
    const offsetMs = isVisible ? -MAX_TIME_ERROR_MS - RESPONSE_WAIT_MS : MAX_TIME_ERROR_MS;
    await loop.runUntil(loop.nowMs + renewed.expiresAtMs! + offsetMs - expiry.timeMs);
    const reads = nodes.map((node) => execute(node, { op: "get", ...SESSION }));
    await loop.runUntil(loop.nowMs + RESPONSE_WAIT_MS);
    for (const result of await Promise.all(reads)) {
      if (result.kind === "failed" && result.code !== "key_not_found") continue;
      if ((result.kind === "read" && result.siblings.length > 0) === isVisible) continue;
      cluster.reportViolation(
        isVisible ? "expired_too_early" : "expired_value_returned",
        "the renewed session",
      );
    }
  }
}

/**
 * An isolated owner renews a session while the other nodes delete it. The delete has not observed the
 * renewal, so its tombstone must be retained for as long as the session can live (checkers/expiry.ts).
 */
async function checkRenewalDuringPartition(cluster: Cluster): Promise<void> {
  const { hosts, loop, network } = cluster;
  const members = hosts.filter(({ node }) => node?.ring.isMember() === true);
  const session = { key: new TextEncoder().encode("split"), options: { ...SESSION.options, r: 1, w: 1 } };
  const put = execute(members[0]!.node!, { op: "put", ...NEW_SESSION, ...session });
  await loop.runUntil(loop.nowMs + RESPONSE_WAIT_MS);
  const written = await put;
  const isSessionRow = (row: StoredRow): boolean => decodeValidRecord(row)?.key.join() === session.key.join();
  const [isolated, other] = members.filter(({ disk }) => [...disk.data.rows.values()].some(isSessionRow));
  if (written.kind !== "written" || isolated === undefined || other === undefined) return;
  for (const { id } of hosts.filter((host) => host !== isolated)) {
    network.block(isolated.id, id);
    network.block(id, isolated.id);
  }
  const renewal = execute(isolated.node!, { op: "renew", ...SESSION, ...session, ttlMs: 2 * TTL_MS });
  const deleted = execute(other.node!, {
    op: "delete",
    ...SESSION,
    ...session,
    context: written.context,
    attempt: 1,
  });
  await loop.runUntil(loop.nowMs + TTL_MS);
  if ((await renewal).kind === "renewed" && (await deleted).kind === "written")
    cluster.marks.hit("session renewed and deleted during a network partition");
  network.heal();
  await loop.runUntil(loop.nowMs + HEAL_WAIT_MS);
}

/**
 * An owner restarts in a network partition with a minority whose clocks are a day ahead. Together they are a majority, and
 * its cluster time is wrong, but it must not sweep a value that has an hour left.
 */
export async function checkWrongClocks(cluster: Cluster): Promise<void> {
  const { hosts, loop, network } = cluster;
  if (hosts.length < 5 || cluster.changesRing || hosts.some(hasClockJumped)) return;
  await reconnect(cluster);
  const key = "unswept";
  cluster.keys.add(key);
  const owner = cluster.host(cluster.preferenceList(key).owners[0]!);
  const timeToLive = { ttlMs: 60 * MINUTE_MS, maxAgeMs: undefined };
  await cluster.complete(
    "a put",
    execute(owner.node!, { op: "put", ...NEW_SESSION, ...bucketAndKey(key), timeToLive }),
  );
  await awaitConvergence(cluster, "before the clocks jump");
  if (!owner.disk.data.rows.has(rowKeyFor(key))) return;

  const others = hosts.filter((host) => host !== owner);
  const ahead = others.splice(0, (hosts.length - 1) >> 1);
  const faults = new FaultExecutor(cluster);
  const jump = (byMs: number): void => {
    for (const { id } of ahead) faults.inject({ kind: "wall_jump", node: id, byMs });
    faults.inject({ kind: "kill", node: owner.id, downMs: 1 });
  };
  for (const left of [owner, ...ahead]) for (const right of others) network.disconnect(left.id, right.id);
  jump(DAY_MS);
  await loop.runUntil(loop.nowMs + MINUTE_MS + RESPONSE_WAIT_MS);
  if (!owner.disk.data.rows.has(rowKeyFor(key)))
    cluster.reportViolation("expired_too_early", `${owner.id.slice(-2)} swept by the clocks of a minority`);
  jump(-DAY_MS);
  network.heal();
  await awaitConvergence(cluster, "after the clocks were corrected");
}

/**
 * After a sweep, all clocks are set back by a day. Two concurrent values with an hour to live then end before the time
 * of that sweep, and must both stay. This is the last phase, because the nodes sweep nothing for an hour afterward.
 */
export async function checkClocksSetBack(cluster: Cluster): Promise<void> {
  const { hosts, loop } = cluster;
  // That phase has left the cluster degraded.
  if (cluster.scenario.phases.includes("unconfirmed_quarantine") || hosts.some(hasClockJumped)) return;
  await reconnect(cluster);
  await loop.runUntil(loop.nowMs + MINUTE_MS);
  const faults = new FaultExecutor(cluster);
  for (const { id } of hosts) faults.inject({ kind: "wall_jump", node: id, byMs: -DAY_MS });
  await loop.runUntil(loop.nowMs + HEAL_WAIT_MS);

  const key = "set-back";
  const { owners } = cluster.preferenceList(key);
  const node = cluster.host(owners[0]!).node!;
  const options = { ...SESSION.options, w: owners.length, pw: owners.length, r: 1, pr: 1 };
  const request = { ...SESSION, ...bucketAndKey(key), options };
  const timeToLive = { ttlMs: 60 * MINUTE_MS, maxAgeMs: undefined };
  for (let i = 0; i < 2; i++) {
    const result = await cluster.complete(
      "a put",
      execute(node, { op: "put", ...NEW_SESSION, ...request, timeToLive }),
    );
    if (result?.kind !== "written") return;
  }
  const read = await cluster.complete("a get", execute(node, { op: "get", ...request }));
  if (read?.kind === "read" && read.siblings.length < 2)
    cluster.reportViolation(
      "acknowledged_write_lost",
      `${key}: ${read.siblings.length} of 2 values are left`,
    );
  for (const id of owners.filter((owner) => !cluster.host(owner).disk.data.rows.has(rowKeyFor(key))))
    cluster.reportViolation("acknowledged_before_durable", `${id.slice(-2)} has not stored ${key}`);
}

function allRows({ data, hints }: Cluster["hosts"][number]["disk"]): StoredRow[] {
  return [...data.rows.values(), ...hints.rows.values()];
}
