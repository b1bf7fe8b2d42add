import { findDivergence } from "../checkers/convergence.ts";
import { mergeAllReplicas } from "../checkers/durable-records.ts";
import { hasClockJumped } from "../checkers/expiry.ts";
import type { Cluster } from "../cluster.ts";
import { DocumentClients } from "../workload/document-clients.ts";
import type { SeededRandom } from "../world/seeded-random.ts";
import { convergenceLimitMs } from "./converge.ts";
import { reconnect, settle } from "./settle.ts";

/** The nodes' `documentIdleMs` in this phase. Half of it is well above the clock skew. */
const DAY_MS = 120_000;
/** How long all members must have been up before a node compacts, with a margin. */
const HOUR_MS = DAY_MS / 24 + 1_000;
const DAYS = 4;
const MAX_BURST_MS = 300_000;

/**
 * The document aging phase: clients update documents in one burst a day, so that counter cells become idle and
 * are compacted while others are incremented and removed. Network partitions last for days. After a final quiet
 * day, each counter must have one cell.
 *
 * A day passes with all nodes paused, which costs no events. It is a phase of its own because compaction assumes
 * that hints are delivered within an hour, and here the replicas converge before any time passes.
 */
export async function checkDocumentAging(cluster: Cluster, keys: readonly string[]): Promise<void> {
  const { hosts, network } = cluster;
  const random = cluster.random.fork("document aging");
  for (const host of hosts) {
    host.settings = { ...host.settings, documentIdleMs: DAY_MS };
    cluster.recordDisruption("crash", [host.id]);
    host.crash("kill");
    host.start();
  }
  const documents = keys.map((key) => new DocumentClients(cluster, key));
  let isPartitioned = false;
  await heal(cluster);
  for (let day = 1; day <= DAYS && cluster.violations.length === 0; day++) {
    if (!isPartitioned && random.chance(0.4)) {
      partition(cluster, random);
      isPartitioned = true;
    }
    await complete(
      cluster,
      documents.map((each) => each.burst(2, 20)),
    );
    if (isPartitioned && (day === DAYS || random.chance(0.3))) {
      network.heal();
      isPartitioned = false;
    }
    if (!isPartitioned) await heal(cluster);
    await skipDay(cluster);
  }
  if (cluster.violations.length > 0) return;
  const touched = await complete(
    cluster,
    documents.map((each) => each.touch()),
  );
  await heal(cluster);
  await checkDocuments(cluster, documents);
  if (hosts.some(hasClockJumped)) return;
  for (const [i, key] of keys.entries()) if (touched?.[i] === true) checkCompacted(cluster, key);
}

/** Checks the final state of each document. The cluster must have converged. */
export async function checkDocuments(
  cluster: Cluster,
  documents: readonly Pick<DocumentClients, "checkFinalState">[],
): Promise<void> {
  if (documents.length === 0) return;
  await reconnect(cluster);
  await complete(
    cluster,
    documents.map((each) => each.checkFinalState()),
  );
}

function checkCompacted(cluster: Cluster, key: string): void {
  const cells = mergeAllReplicas(cluster.hosts, key)?.document?.cells ?? [];
  const paths = cells.filter(({ kind }) => kind === "counter").map(({ path }) => path);
  cluster.marks.hit("compacted counter checked");
  if (new Set(paths).size < paths.length)
    cluster.reportViolation(
      "counter_not_compacted",
      `${key} has ${paths.length} counter cells after a quiet day`,
    );
}

function partition({ hosts, network }: Cluster, random: SeededRandom): void {
  const shuffled = random.shuffled(hosts);
  const half = shuffled.splice(0, hosts.length >> 1);
  for (const left of half) for (const right of shuffled) network.disconnect(left.id, right.id);
}

/** Waits until all nodes are connected and their replicas have converged. */
async function heal(cluster: Cluster): Promise<void> {
  const { loop, scenario } = cluster;
  await settle(cluster);
  const untilMs = loop.nowMs + convergenceLimitMs(scenario);
  while (findDivergence(cluster) !== undefined && loop.nowMs < untilMs) await loop.runUntil(loop.nowMs + 500);
  const problem = findDivergence(cluster);
  if (problem !== undefined) cluster.reportViolation("not_converged", `${problem}, while documents age`);
}

async function skipDay(cluster: Cluster): Promise<void> {
  const { hosts, loop } = cluster;
  cluster.recordDisruption(
    "process paused",
    hosts.map(({ id }) => id),
  );
  for (const host of hosts) host.pause(DAY_MS);
  await loop.runUntil(loop.nowMs + DAY_MS + HOUR_MS);
}

async function complete<T>(cluster: Cluster, work: readonly Promise<T>[]): Promise<T[] | undefined> {
  let results: T[] | undefined;
  void Promise.all(work).then((all) => (results = all));
  await cluster.loop.runUntil(cluster.loop.nowMs + MAX_BURST_MS, () => results !== undefined);
  if (results === undefined)
    cluster.reportViolation("deadline_missed", "requests for documents never completed");
  return results;
}
