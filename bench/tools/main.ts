import { parseArgs } from "node:util";
import { chromium } from "playwright-core";
import { type Cluster, OWN_DIST, startCluster } from "../cluster.ts";
import { whileRunning } from "../run.ts";
import { commandBench, commandTime } from "./command-line.ts";
import { openingTime, watchingCost } from "./console.ts";
import { warmLoads } from "./warm-loads.ts";

const HELP = `usage: node bench/tools/main.ts [--rounds 5] [--seconds 4] [--only times|loads]

Measures the command line and the console on a cluster of three nodes.

  times   how long \`dynamokv get\` takes, and how long the console takes to open
  loads   \`dynamokv bench\` beside wrk, and what requests cost while ten browsers watch
Needs wrk and Chromium.`;

const { values } = parseArgs({
  options: {
    rounds: { type: "string", default: "5" },
    seconds: { type: "string", default: "4" },
    only: { type: "string" },
    help: { type: "boolean", default: false },
  },
});

async function measure(cluster: Cluster, interrupted: AbortSignal): Promise<void> {
  const [rounds, seconds] = [Number(values.rounds), Number(values.seconds)];
  const browser = await chromium.launch({
    executablePath: "/usr/bin/chromium",
    args: ["--no-sandbox"],
    // It would end this process before the nodes are stopped.
    handleSIGINT: false,
  });
  try {
    if (values.only !== "loads") {
      await openingTime(cluster, browser, rounds);
      await commandTime(cluster, rounds);
    }
    if (values.only === "times") return;
    const loads = await warmLoads(cluster, { rounds, seconds }, interrupted);
    await commandBench(cluster, loads);
    await watchingCost(cluster, browser, loads);
  } finally {
    await browser.close();
  }
}

if (values.help) console.log(HELP);
else
  await whileRunning(
    [(directory) => startCluster(directory, { name: "dynamokv", dist: OWN_DIST })],
    ([cluster], interrupted) => measure(cluster as Cluster, interrupted),
  );
