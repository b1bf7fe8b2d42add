import { parseArgs } from "node:util";
import { type GcMetrics, measureGc } from "../../test/simulator/scale-gc.ts";
import { type ClusterMetrics, measureCluster } from "../../test/simulator/scale-metrics.ts";
import { gcTable, markdownReport } from "./report.ts";
import { ringCosts } from "./ring-costs.ts";

const HELP = `Measures how costs grow with cluster size; see docs/contributing/simulator.md.

  npm run scale             print the tables in Markdown
      --nodes LIST          cluster sizes to simulate (10,30,100), each with N=3 and 256 partitions; 300 nodes
                            take many minutes of CPU time and several GiB
      --epochs COUNT        epochs to propagate by each of the two methods (5)
      --idle SECONDS        virtual time for measuring idle traffic (60)
      --gc MINUTES          measure tombstone GC instead, for this much virtual time and with one stall of 800 ms
                            per node and hour
      --seed N              random seed (1)
      --costs LIST          member counts of the rings to plan (10,30,100,300,1000)
      --partitions LIST     their partition counts (64,256,1024,4096), if at least the member count

Cluster figures use virtual time, so a seed gives the same results everywhere. Planning times depend on this machine.
`;

const { values } = parseArgs({
  options: {
    nodes: { type: "string", default: "10,30,100" },
    epochs: { type: "string", default: "5" },
    idle: { type: "string", default: "60" },
    gc: { type: "string" },
    seed: { type: "string", default: "1" },
    costs: { type: "string", default: "10,30,100,300,1000" },
    partitions: { type: "string", default: "64,256,1024,4096" },
    help: { type: "boolean" },
  },
});

/** The default for clusters of any size. */
const PARTITIONS = 256;

process.exitCode = await main();

async function main(): Promise<number> {
  if (values.help === true) {
    process.stdout.write(HELP);
    return 0;
  }
  if (values.gc !== undefined) {
    const runs: GcMetrics[] = [];
    for (const nodes of counts("nodes")) {
      process.stderr.write(`simulating ${nodes} nodes\n`);
      runs.push(
        await measureGc({
          nodes,
          seed: count("seed"),
          partitions: PARTITIONS,
          durationMs: parsePositiveInteger("gc", values.gc) * 60_000,
        }),
      );
    }
    process.stdout.write(`${gcTable(runs)}\n`);
    return 0;
  }
  const clusters: ClusterMetrics[] = [];
  for (const nodes of counts("nodes")) {
    const [seed, epochs, idleSeconds] = [count("seed"), count("epochs"), count("idle")];
    const plan = { nodes, seed, epochs, restMs: idleSeconds * 1_000, partitions: PARTITIONS };
    const startedMs = performance.now();
    clusters.push(await measureCluster(plan));
    const residentMib = process.memoryUsage().rss / 1024 ** 2;
    const elapsedSeconds = (performance.now() - startedMs) / 1_000;
    process.stderr.write(`${nodes} nodes: ${elapsedSeconds.toFixed(0)} s, ${residentMib.toFixed(0)} MiB\n`);
  }
  const costs = counts("costs").flatMap((nodes) =>
    counts("partitions")
      .filter((partitions) => partitions >= nodes)
      .map((partitions) => ringCosts(nodes, partitions)),
  );
  process.stdout.write(`${markdownReport(clusters, costs)}\n`);
  return 0;
}

/** Parses a comma-separated list of integers, which may be empty. */
function counts(name: "nodes" | "costs" | "partitions"): number[] {
  const items = values[name].split(",").filter((item) => item !== "");
  return items.map((item) => parsePositiveInteger(name, item));
}

function count(name: "epochs" | "idle" | "seed"): number {
  return parsePositiveInteger(name, values[name]);
}

function parsePositiveInteger(name: string, text: string): number {
  const value = Number(text);
  if (Number.isInteger(value) && value > 0) return value;
  process.stderr.write(`--${name} must be positive integers, got ${JSON.stringify(text)}\n`);
  return process.exit(2);
}
