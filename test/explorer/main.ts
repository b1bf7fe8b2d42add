import { writeFileSync } from "node:fs";
import { isDeepStrictEqual, parseArgs } from "node:util";
import { compareWithModel, COUNTS_FILE, explore, nameOfCounts, readCounts } from "./explore.ts";
import { type Fault, FAULTS } from "./history.ts";
import { VERDICTS } from "./oracle.ts";
import { BASIC_WORKLOADS, hasModel, WORKLOADS } from "./workloads.ts";

const USAGE = `Usage: npm run explore -- [OPTIONS]

Tries every short history of one key in which one or two writes are retried, and prints the shortest that breaks the
promise as a scenario. See docs/contributing/testing.md.

  --steps N          the length of the histories (default: 4). Each further step takes about 15 times as long.
  --workloads A,B    "all", or any of ${Object.keys(WORKLOADS).join(", ")}
                     (default: ${Object.keys(BASIC_WORKLOADS).join(", ")})
  --faults A,B       any of ${FAULTS.join(", ")} (default: all)
  --examples         also print the shortest history of each verdict
  --write            record the counts in test/explorer/verdicts.json, instead of comparing them
  --output json      print one JSON object for each workload and fault
`;

const options = parseOptions();
const steps = Number(options.steps);
const workloads = options.workloads === "all" ? Object.keys(WORKLOADS) : options.workloads.split(",");
const faults = options.faults.split(",") as Fault[];
if (options.help === true) {
  process.stdout.write(USAGE);
  process.exit(0);
}
if (!Number.isInteger(steps) || steps < 2)
  refuse(`--steps must be an integer of at least 2, not ${options.steps}`);
for (const each of workloads) if (!(each in WORKLOADS)) refuse(`unknown workload: ${each}`);
for (const each of faults) if (!FAULTS.includes(each)) refuse(`unknown fault: ${each}`);

for (const workload of workloads) {
  for (const fault of faults) {
    const { counts, examples, failure } = await explore(workload, fault, steps);
    const name = nameOfCounts(workload, fault, steps);
    let change: string | undefined;
    const recorded = readCounts();
    const isRecorded = steps === 4 || (steps === 5 && workload in BASIC_WORKLOADS);
    const sorted = Object.entries({ ...recorded, [name]: counts }).sort(([a], [b]) =>
      a.localeCompare(b, "en"),
    );
    if (options.write === true)
      writeFileSync(COUNTS_FILE, `${JSON.stringify(Object.fromEntries(sorted), undefined, 2)}\n`);
    else if (isRecorded && !isDeepStrictEqual(counts, recorded[name]))
      change = `The recorded counts are ${JSON.stringify(recorded[name])}. If the change is intended, use --write.`;
    const summary = VERDICTS.flatMap((verdict) => (verdict in counts ? `${counts[verdict]} ${verdict}` : []));
    report(
      name,
      summary.join(", "),
      { counts },
      failure ?? change,
      options.examples ? Object.values(examples) : [],
    );
  }
  if (hasModel(WORKLOADS[workload]!)) {
    const { count, failure } = await compareWithModel(workload, steps);
    report(`${workload}, model, ${steps} steps`, `${count} compared`, { count }, failure);
  }
}

function report(
  name: string,
  summary: string,
  fields: object,
  failure?: string,
  examples: string[] = [],
): void {
  if (failure !== undefined) process.exitCode = 1;
  if (options.output === "json") return console.log(JSON.stringify({ name, ...fields, failure, examples }));
  console.log(`${failure === undefined ? "ok    " : "FAILED"} ${name.padEnd(38)} ${summary}`);
  for (const text of [...examples, ...(failure === undefined ? [] : [failure])]) console.log(`\n${text}\n`);
}

function parseOptions() {
  try {
    return parseArgs({
      options: {
        steps: { type: "string", default: "4" },
        workloads: { type: "string", default: Object.keys(BASIC_WORKLOADS).join() },
        faults: { type: "string", default: FAULTS.join() },
        examples: { type: "boolean" },
        write: { type: "boolean" },
        output: { type: "string" },
        help: { type: "boolean" },
      },
    }).values;
  } catch (error) {
    return refuse((error as Error).message);
  }
}

function refuse(message: string): never {
  process.stderr.write(`${message}\n\n${USAGE}`);
  process.exit(2);
}
