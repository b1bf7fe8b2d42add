import path from "node:path";
import { ensureClusterSecret } from "../../../cli/secrets.ts";
import { RecordedCluster } from "../real/recorded-cluster.ts";
import { eventually, until } from "../until.ts";
import { findGaps } from "./coverage.ts";
import {
  awaitFirstTwo,
  loseValue,
  setClocksBack,
  writeDuringFaults,
  writeUntilCrash,
} from "./fault-histories.ts";
import { saveDataDirectories, writeContents } from "./fixture.ts";
import { configure, writeAll, writeEarly } from "./histories.ts";
import { findFailedSequels, observe } from "./observe.ts";
import { get, Script } from "./script.ts";

/** Longer than a document remembers its requests. */
const PAUSE_MS = 2 * 86_400_000;
const [MINUTE_MS, UNTIL_SWEEP_MS] = [60_000, 10_000];
/** One less than the nodes, so that each key has a fallback node, which stores hints with records. */
const REPLICAS = 2;
const MAX_CRASHES = 6;
const FIRST_SCHEMA_WITH_LOSS_MARKERS = 6;

/**
 * Fills the empty directory `fixture` (fixture.ts) by running the compiled code in `checkout`. Throws if the result
 * lacks something that this code can store, or if that code does not answer as the histories expect.
 */
export async function recordData(fixture: string, checkout: string, schemaVersion: number): Promise<void> {
  const secretFile = path.join(fixture, "cluster-secret");
  await ensureClusterSecret(secretFile);
  const hasLossMarkers = schemaVersion >= FIRST_SCHEMA_WITH_LOSS_MARKERS;
  // The tests' default is longer, which would delay every write to a node that is down.
  const settings = { "timeout-scale": "4" };
  const cluster = new RecordedCluster({
    nodes: 3,
    secretFile,
    nowMs: Date.now() - PAUSE_MS,
    checkout,
    settings,
  });
  try {
    const script = await runHistories(cluster, hasLossMarkers);
    for (let crash = 1; ; crash++) {
      await writeUntilCrash(script, cluster, crash);
      saveDataDirectories(cluster, fixture);
      const gaps = await findGaps(fixture, checkout, hasLossMarkers);
      if (gaps.length === 0) break;
      if (!gaps.includes("consensus.proposal") || crash === MAX_CRASHES)
        throw new Error(
          `the fixture lacks ${gaps.join(", ")}: add a history to test/support/formats/histories.ts`,
        );
      console.log("crashing again, because no conditional write was between its accept and its commit");
      await cluster.start([0, 1]);
      await awaitFirstTwo(script, cluster);
    }
    const stoppedMs = cluster.nowMs;

    console.log("reading everything back");
    await cluster.start();
    const api = await cluster.settle();
    const reads = [];
    // Consistent reads can complete a write, which the others must then see.
    const isConsistent = (read: object): number => Number(JSON.stringify(read).includes("consistent=true"));
    for (const read of script.reads.sort((a, b) => isConsistent(b) - isConsistent(a)))
      reads.push(await observe(api, read));

    console.log("making backups and an export");
    if (hasLossMarkers) {
      await cluster.run("acknowledge-loss", "--yes");
      await eventually(() => api.call(get("damaged/lost")));
    }
    const key = await cluster.run("backup", "key", path.join(fixture, "backup-key"), "--output", "json");
    const { publicKey } = JSON.parse(key) as { publicKey: string };
    await eventually(() => cluster.run("export", path.join(fixture, "export.jsonl")));
    await cluster.run("backup", "create", "--to", path.join(fixture, "backup"));
    await cluster.run(
      "backup",
      "create",
      "--to",
      path.join(fixture, "encrypted-backup"),
      "--encrypt-to",
      publicKey,
    );

    const failures = await findFailedSequels(api, script.sequels);
    if (failures.length > 0)
      throw new Error(`the recorded version fails these sequels:\n${failures.join("\n")}`);
    writeContents(fixture, { stoppedMs, reads, sequels: script.sequels });
  } finally {
    await cluster.remove();
  }
}

/** Leaves the third node stopped. */
async function runHistories(cluster: RecordedCluster, hasLossMarkers: boolean): Promise<Script> {
  console.log("writing to a new cluster");
  await cluster.start();
  await cluster.bootstrap(REPLICAS);
  const script = new Script(await cluster.settle());
  await setClocksBack(script, cluster);
  await configure(script, cluster.run);
  await writeEarly(script);
  await (hasLossMarkers ? loseValue(script, cluster) : cluster.stop());

  console.log("writing two days later");
  // Nodes erase expired values at each full minute, which then comes soon after they have started.
  cluster.advanceClock(PAUSE_MS - (cluster.nowMs % MINUTE_MS) - UNTIL_SWEEP_MS);
  await cluster.start();
  await cluster.settle();
  if (hasLossMarkers)
    await eventually(
      async () => (await script.api.send(get("damaged/lost"))).body.error?.code === "key_lost",
    );
  await writeAll(script);
  const nodes = await Promise.all([0, 1, 2].map((index) => cluster.api(index)));
  await until("the expiry sweep", async () => {
    const expired = await Promise.all(
      nodes.map((node) => node.metric("dynamokv_storage_expired_rows_total")),
    );
    return expired.filter((count) => count > 0).length >= REPLICAS;
  });
  console.log("writing while nodes fail");
  await writeDuringFaults(script, cluster);
  return script;
}
