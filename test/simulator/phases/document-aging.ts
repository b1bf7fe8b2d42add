import { isLive } from "../../../node/core/version/cells.ts";
import { mergeAllReplicas } from "../checkers/durable-records.ts";
import { hasClockJumped } from "../checkers/expiry.ts";
import type { Cluster } from "../cluster.ts";
import { DOCUMENT_PREFIX } from "../workload/bucket.ts";
import { DocumentClients, SPLIT_MIXES } from "../workload/document-clients.ts";
import type { SeededRandom } from "../../support/seeded-random.ts";
import { awaitConvergence } from "./converge.ts";
import { reconnect, removeLimits } from "./settle.ts";

/** The nodes' `documentIdleMs` in this phase. Half of it is well above the clock skew. */
const DAY_MS = 120_000;
/** How long all members must have been up before a node compacts, with a margin. */
const HOUR_MS = DAY_MS / 24 + 1_000;
const DAYS = 4;
const SPLIT_KEYS = 10;
/** After this time, nodes no longer wait for the other side of a network partition. */
const DETECTION_MS = 4_000;
const KEYS = ["counting", "removing", "session"].map((kind) => `${DOCUMENT_PREFIX}-aging-${kind}`);

/**
 * The document aging phase: clients update documents in one burst a day, so that counter cells become idle and
 * are compacted while others are incremented and removed. Network partitions last for days, so one side
 * sweeps what has expired while the other still has it. After a final quiet
 * day, each counter must have one cell, and no removed one may be left.
 *
 * A day passes with all nodes paused, which costs no events. It is a phase of its own because compaction assumes
 * that hints are delivered within an hour, and here the replicas converge before any time passes.
 */
export async function checkDocumentAging(cluster: Cluster): Promise<void> {
  const { hosts, network } = cluster;
  const random = cluster.random.fork("document aging");
  await removeLimits(cluster);
  for (const host of hosts) {
    host.settings = { ...host.settings, documentIdleMs: DAY_MS };
    cluster.recordDisruption("crash", [host.id]);
    host.crash("kill");
    host.start();
  }
  const documents = KEYS.map((key) => new DocumentClients(cluster, key));
  /** These are written on one day only, so that no later write hides what has become of them. */
  const abandoned: DocumentClients[] = [];
  const heal = async (): Promise<void> => {
    await awaitConvergence(cluster, "while documents age");
    await reconnect(cluster);
    await cluster.complete(
      "the reads",
      Promise.all([...documents, ...abandoned].map((each) => each.check())),
    );
  };
  let isPartitioned = false;
  await heal();
  await checkSplit(cluster, random.fork("split"));
  for (let day = 1; day <= DAYS && cluster.violations.length === 0; day++) {
    if (!isPartitioned && random.chance(0.4)) {
      partition(cluster, random);
      isPartitioned = true;
    }
    const fresh = (isPartitioned ? ["a", "b", "c"] : []).map(
      (name) => new DocumentClients(cluster, `${DOCUMENT_PREFIX}-${day}${name}-deleted`),
    );
    abandoned.push(...fresh);
    const bursts = [
      ...documents.map((each) => each.burst(2, 20)),
      ...fresh.map((each) => each.burst(1, 300)),
    ];
    await cluster.complete("a burst of updates", Promise.all(bursts));
    if (isPartitioned && (day === DAYS || random.chance(0.3))) {
      network.heal();
      isPartitioned = false;
    }
    if (!isPartitioned) await heal();
    await skipDay(cluster);
  }
  if (cluster.violations.length > 0) return;
  const touched = await cluster.complete(
    "the last updates",
    Promise.all(documents.map((each) => each.touch())),
  );
  await heal();
  if (hosts.some(hasClockJumped)) return;
  for (const [i, key] of KEYS.entries()) if (touched?.[i] === true) checkCompacted(cluster, key);
}

/** Clients of many documents take turns on both sides of a network partition, and retry on either. */
async function checkSplit(cluster: Cluster, random: SeededRandom): Promise<void> {
  const documents = Object.keys(SPLIT_MIXES).flatMap((kind) =>
    Array.from(
      { length: SPLIT_KEYS },
      (_, i) => new DocumentClients(cluster, `${DOCUMENT_PREFIX}-split${i}-${kind}`),
    ),
  );
  const forAll = (action: (each: DocumentClients, i: number) => Promise<unknown>): Promise<unknown> =>
    cluster.complete("the requests around a network partition", Promise.all(documents.map(action)));
  await forAll((each) => each.takeTurns(1));
  partition(cluster, random);
  await cluster.loop.runUntil(cluster.loop.nowMs + DETECTION_MS);
  await forAll((each, i) => each.takeTurns(4 + (i % 5)));
  cluster.network.heal();
  await awaitConvergence(cluster, "after a network partition");
  await reconnect(cluster);
  await forAll((each) => each.check());
}

function checkCompacted(cluster: Cluster, key: string): void {
  const cells = mergeAllReplicas(cluster.hosts, key)?.document?.cells ?? [];
  const paths = cells.filter(({ kind }) => kind === "counter").map(({ path }) => path);
  cluster.marks.hit("compacted counter checked");
  if (new Set(paths).size < paths.length || !cells.every(isLive))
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

async function skipDay(cluster: Cluster): Promise<void> {
  const { hosts, loop } = cluster;
  cluster.recordDisruption(
    "process paused",
    hosts.map(({ id }) => id),
  );
  for (const host of hosts) host.pause(DAY_MS);
  await loop.runUntil(loop.nowMs + DAY_MS + HOUR_MS);
}
