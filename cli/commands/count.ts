import type { Command } from "commander";
import { nameOf } from "../../client/entry.ts";
import { pathSegment } from "../../client/http.ts";
import type { Named } from "../../client/options.ts";
import { partPassed, placesAtStart, walkSegments } from "../export/export.ts";
import { globalOptions, type GlobalOptions, openClient } from "../global-options.ts";
import { type CliIo, EXIT, type ExitCode } from "../io.ts";
import { formatTable } from "../output.ts";
import { WalkProgress } from "../progress.ts";
import { WALK_COST } from "./list.ts";

/** `dynamokv count` and `dynamokv buckets`: count keys with a scan that omits the values. */
export function addCountCommand(program: Command, io: CliIo, exit: (code: ExitCode) => void): void {
  program
    .command("count")
    .description("count the keys of the store or of one bucket")
    .option("--bucket <bucket>", "only the keys of this bucket")
    .addHelpText(
      "after",
      `${WALK_COST}
With --output json: {"keys": 42}.

Examples:
  dynamokv count
  dynamokv count --bucket carts`,
    )
    .action(async (_: unknown, command: Command) => {
      const options = globalOptions(command);
      let keys = 0;
      await walkNames(options, io, {
        ...command.opts<{ bucket?: string }>(),
        take: (names) => (keys += names.length),
      });
      io.out(options.output === "json" ? `${JSON.stringify({ keys })}\n` : `${keys}\n`);
      exit(EXIT.ok);
    });
}

export function addBucketsCommand(program: Command, io: CliIo, exit: (code: ExitCode) => void): void {
  program
    .command("buckets")
    .description("list the buckets that have keys, and how many")
    .addHelpText(
      "after",
      `${WALK_COST}
With --output json: {"buckets": [{"name": "carts", "keys": 42}]}. There, names are written as in a path.`,
    )
    .action(async (_: unknown, command: Command) => {
      const options = globalOptions(command);
      const keysOf = new Map<string, number>();
      let left = 0;
      const take = (names: readonly Named[]): void => {
        for (const { bucket } of names) {
          const name = pathSegment(bucket, "bucket");
          const keys = keysOf.get(name);
          if (keys === undefined && keysOf.size === MAX_BUCKETS) left += 1;
          else keysOf.set(name, (keys ?? 0) + 1);
        }
      };
      await walkNames(options, io, { take });
      const buckets = [...keysOf].map(([name, keys]) => ({ name, keys }));
      buckets.sort((a, b) => (a.name < b.name ? -1 : 1));
      if (options.output === "json") io.out(`${JSON.stringify({ buckets })}\n`);
      else
        io.out(
          formatTable(
            ["BUCKET", "KEYS"],
            buckets.map(({ name, keys }) => [readable(name), String(keys)]),
          ),
        );
      if (left > 0) io.err(`There are more than ${MAX_BUCKETS} buckets: the others have ${left} keys.\n`);
      exit(EXIT.ok);
    });
}

/** Decodes a name to the form that other commands accept, unless it cannot be printed in a table. */
function readable(escaped: string): string {
  const name = nameOf(escaped);
  return typeof name !== "string" || /\p{Control}/u.test(name) ? escaped : name;
}

/** Bounds memory usage. */
const MAX_BUCKETS = 10_000;

async function walkNames(
  options: GlobalOptions,
  io: CliIo,
  { bucket, take }: { bucket?: string; take: (names: readonly Named[]) => void },
): Promise<void> {
  const client = openClient(options);
  const progress = new WalkProgress(io, "counting");
  const places = placesAtStart();
  const only = { limit: NAMES_IN_PAGE, ...(bucket === undefined ? {} : { bucket }) };
  let count = 0;
  try {
    await walkSegments(
      places,
      (page) => client.scanKeys({ ...page, ...only }),
      (names) => {
        take(names);
        count += names.length;
        progress.show(partPassed(places), () => `${count} keys`);
      },
    );
  } finally {
    progress.close();
    client.close();
  }
}

/** The largest page that a node returns without values. */
const NAMES_IN_PAGE = 10_000;
