import { positionOf, isReportedDamaged } from "../../../node/core/ring/ring.ts";
import { isLossMarker } from "../../../node/core/storage/rows.ts";
import { rowKeyFor } from "../checkers/durable-records.ts";
import type { Cluster } from "../cluster.ts";
import { FaultExecutor } from "../faults/fault-executor.ts";
import { bucketAndKey } from "../workload/bucket.ts";
import { encodeValue } from "../workload/written-value.ts";
import { execute } from "../../support/virtual/world/execute.ts";
import { simulatedHash } from "../../support/virtual/world/simulated-hash.ts";
import { awaitConvergence } from "./converge.ts";
import { reconnect, removeLimits } from "./settle.ts";

const KEY = "damaged";
const STEP_MS = 250;
const DOWN_STEPS = 20;
const MAX_STEPS = 600;

/**
 * The damaged keys phase: one owner's row of a key is corrupt. Each other owner has a corrupt row too, loses its
 * data.db, or keeps the key but is down for a while.
 *
 * Invariants: the key is reported as lost exactly if no copy is intact, and no owner takes it for absent before an
 * administrator has acknowledged that. All refills finish either way. If the key survives, but W owners have lost it in
 * the same way, its partition is reported as incomplete.
 */
export async function checkDamagedKeys(cluster: Cluster): Promise<void> {
  await removeLimits(cluster);
  await awaitConvergence(cluster, "before a key is damaged");
  await reconnect(cluster);
  const problem = await cluster.complete("the damage of a key", damageKey(cluster));
  if (problem !== undefined) return cluster.reportViolation("damaged_key_mishandled", problem);
  await awaitConvergence(cluster, "after a key was damaged");
  await reconnect(cluster);
}

async function damageKey(cluster: Cluster): Promise<string | undefined> {
  const random = cluster.random.fork("damaged keys");
  const owners = cluster.preferenceList(KEY).owners.map((id) => cluster.host(id));
  const node = () => owners[0]!.node!;
  const request = (count: number) => ({
    ...bucketAndKey(KEY),
    requestId: KEY,
    options: { r: count, w: count, pr: count, pw: count, timeoutMs: 5_000 },
  });
  const value = encodeValue({ id: KEY, key: KEY, observedIds: [] }, 0);
  const put = { ...request(owners.length), attempt: 1, value, contentType: "", context: new Uint8Array(0) };
  if ((await execute(node(), { op: "put", ...put })).kind !== "written") return undefined;
  // A fallback node that has stood in for a slow owner would be another copy.
  await cluster.sleep(DOWN_STEPS * STEP_MS);
  const hasHint = cluster.hosts.some(({ disk }) => disk.hints.rows.has(rowKeyFor(KEY)));
  if (hasHint || node().ring.current()!.loss !== undefined) return undefined;

  const faults = new FaultExecutor(cluster);
  const fates = owners.map((_, i) => (i === 0 ? "corrupt" : random.pick(["corrupt", "emptied", "intact"])));
  for (const [i, host] of owners.entries()) {
    // The restart empties the node's cache.
    const restart = { node: host.id, downMs: fates[i] === "intact" ? DOWN_STEPS * STEP_MS : 1 };
    if (fates[i] === "emptied")
      faults.inject({
        kind: "lost_database",
        databases: ["data"],
        ageMs: 0,
        includesAcks: false,
        ...restart,
      });
    else faults.inject({ kind: "kill", ...restart });
    if (fates[i] === "corrupt")
      faults.damageRow(host, rowKeyFor(KEY), { kind: "corrupt_row", database: "data" }, random);
  }

  const get = async (count: number, isConsistent = false): Promise<string> => {
    const via = random.pick(owners).node;
    const result = via && (await execute(via, { op: "get", ...request(count), isConsistent }));
    if (result?.kind !== "read") return result?.code ?? "down";
    return result.siblings.length > 0 ? "found" : "absent";
  };
  const isLost = !fates.includes("intact");
  const position = positionOf(bucketAndKey(KEY), simulatedHash);
  const rows = () => owners.flatMap(({ disk }) => disk.data.rows.get(rowKeyFor(KEY)) ?? []);
  const failure = (what: string): string => `with the copies ${fates.join(", ")}, the key ${what}`;
  for (let step = 0, isSettled = false; !isSettled; step++) {
    if (step === MAX_STEPS) return failure("is neither repaired nor marked as lost on all owners");
    await cluster.sleep(STEP_MS);
    const isMarked = rows().filter(isLossMarker).length === owners.length;
    const results = [await get(1), await get(owners.length, true), await get(owners.length)];
    const isReported = isReportedDamaged(owners[0]!.node?.ring.current(), position);
    if (results.includes("absent")) return failure("was taken for absent");
    if (isReported && !isLost) return failure("was reported as lost");
    const expected = isLost ? "key_lost" : "found";
    isSettled = results.every((result) => result === expected) && (!isLost || (isMarked && isReported));
  }
  cluster.marks.hit(isLost ? "lost key acknowledged" : "key repaired from its last copies");
  if (!isLost) return checkIncomplete(cluster, fates);
  for (let step = 0; rows().length > 0 || (await get(owners.length)) !== "absent"; step++) {
    if (step === MAX_STEPS) return failure("is still lost after that was acknowledged");
    await node().ringChanges.acknowledgeLoss(node().ring.current()!.epoch);
    await cluster.sleep(STEP_MS);
  }
  return undefined;
}

/** Owners with different fates need not notice each other's loss, because one may be repaired before the other is read. */
async function checkIncomplete(cluster: Cluster, fates: readonly string[]): Promise<undefined> {
  const count = (fate: string): number => fates.filter((each) => each === fate).length;
  if (Math.max(count("corrupt"), count("emptied")) < cluster.scenario.writeQuorum) return;
  const { partition } = cluster.preferenceList(KEY);
  for (let step = 0; step < MAX_STEPS; step++) {
    if (cluster.lostNodes.latestRing(cluster.hosts)?.loss?.incompletePartitions.includes(partition)) return;
    await cluster.sleep(STEP_MS);
  }
  cluster.reportViolation("loss_not_reported", `with the copies ${fates.join(", ")}, no loss is reported`);
}
