import type { Command } from "commander";
import { decodeName } from "../../client/entry.ts";
import { pathSegment } from "../../client/http.ts";
import type { BucketKey } from "../../client/options.ts";
import { scanProgress, initialCursors, scanSegments } from "../export/export.ts";
import { globalOptions, type GlobalOptions, openClient } from "../global-options.ts";
import { type CliIo, EXIT, type ExitCode } from "../io.ts";
import { formatTable } from "../output.ts";
import { ScanProgress } from "../progress.ts";
import { SCAN_COST_HELP } from "./list.ts";

/** `dynamokv count` and `dynamokv buckets`: count keys with a scan that omits the values. */
export function addCountCommand(program: Command, io: CliIo, exit: (code: ExitCode) => void): void {
  program
    .command("count")
    .description("count the keys in the store or in one bucket")
    .option("--bucket <bucket>", "count only this bucket")
    .addHelpText(
      "after",
      `${SCAN_COST_HELP}
Each item counts as a key.

With --output json: {"keys": 42}.

Examples:
  dynamokv count
  dynamokv count --bucket carts`,
    )
    .action(async (_: unknown, command: Command) => {
      const options = globalOptions(command);
      let keys = 0;
      await scanAllKeys(options, io, {
        ...command.opts<{ bucket?: string }>(),
        onPage: (names) => (keys += names.length),
      });
      io.out(options.output === "json" ? `${JSON.stringify({ keys })}\n` : `${keys}\n`);
      exit(EXIT.ok);
    });
}

export function addBucketsCommand(program: Command, io: CliIo, exit: (code: ExitCode) => void): void {
  program
    .command("buckets")
    .description("list the buckets that contain keys")
    .addHelpText(
      "after",
      `${SCAN_COST_HELP}

With --output json: {"buckets": [{"name": "carts", "keys": 42}]}. Names in JSON are percent-encoded.`,
    )
    .action(async (_: unknown, command: Command) => {
      const options = globalOptions(command);
      const keyCounts = new Map<string, number>();
      let overflowKeys = 0;
      const onPage = (names: readonly BucketKey[]): void => {
        for (const { bucket } of names) {
          const name = pathSegment(bucket, "bucket");
          const keys = keyCounts.get(name);
          if (keys === undefined && keyCounts.size === MAX_BUCKETS) overflowKeys += 1;
          else keyCounts.set(name, (keys ?? 0) + 1);
        }
      };
      await scanAllKeys(options, io, { onPage });
      const buckets = [...keyCounts].map(([name, keys]) => ({ name, keys }));
      buckets.sort((a, b) => (a.name < b.name ? -1 : 1));
      if (options.output === "json") io.out(`${JSON.stringify({ buckets })}\n`);
      else
        io.out(
          formatTable(
            ["BUCKET", "KEYS"],
            buckets.map(({ name, keys }) => [displayName(name), String(keys)]),
          ),
        );
      if (overflowKeys > 0)
        io.err(`Only ${MAX_BUCKETS} buckets are shown; the remaining buckets have ${overflowKeys} keys.\n`);
      exit(EXIT.ok);
    });
}

/** Decodes a name to the form that other commands accept, unless it cannot be printed in a table. */
function displayName(escaped: string): string {
  const name = decodeName(escaped);
  return typeof name !== "string" || /\p{Control}/u.test(name) ? escaped : name;
}

/** Bounds memory usage. */
const MAX_BUCKETS = 10_000;

async function scanAllKeys(
  options: GlobalOptions,
  io: CliIo,
  { bucket, onPage }: { bucket?: string; onPage: (names: readonly BucketKey[]) => void },
): Promise<void> {
  const client = openClient(options);
  const progress = new ScanProgress(io, "counting");
  const cursors = initialCursors();
  const filter = { limit: PAGE_SIZE, ...(bucket === undefined ? {} : { bucket }) };
  let count = 0;
  try {
    await scanSegments(
      cursors,
      (page) => client.scanKeys({ ...page, ...filter }),
      (names) => {
        onPage(names);
        count += names.length;
        progress.show(scanProgress(cursors), () => `${count} keys`);
      },
    );
  } finally {
    progress.close();
    client.close();
  }
}

/** The largest page that a node returns without values. */
const PAGE_SIZE = 10_000;
