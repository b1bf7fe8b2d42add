import { parseArgs } from "node:util";
import { simulate } from "./simulation.ts";

/** `npm run sim:operator -- --seed N` prints the trace of one seed. `--seeds COUNT [--from N]` explores many. */

const { values } = parseArgs({
  options: {
    seed: { type: "string" },
    seeds: { type: "string", default: "1" },
    from: { type: "string", default: "1" },
  },
});
const first = Number(values.seed ?? values.from);
let failures = 0;
for (let seed = first; seed < first + Number(values.seeds); seed++) {
  const { violation, trace } = await simulate(seed);
  if (values.seed !== undefined) console.log(trace.join("\n"));
  if (violation === undefined) continue;
  failures += 1;
  console.log(`seed ${seed}: ${violation.message}`);
}
console.log(`${failures} of ${values.seeds} seeds failed`);
process.exitCode = failures === 0 ? 0 : 1;
