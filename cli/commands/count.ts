import { type Command, Option } from "commander";
import { decodeName } from "../../client/entry.ts";
import { pathSegment } from "../../client/http.ts";
import type { BucketKey } from "../../client/options.ts";
import { bucketKind } from "../../common/api/http.ts";
import { scanProgress, initialCursors, scanSegments } from "../export/export.ts";
import { globalOptions, type GlobalOptions, openClient } from "../global-options.ts";
import { type CliIo, EXIT, type ExitCode } from "../io.ts";
import { formatTable } from "../output.ts";
import { ScanProgress } from "../progress.ts";
import { SCAN_COST_HELP } from "./list.ts";

/** `dynamokv count`: counts keys with a scan that omits the values. */
export function addCountCommand(program: Command, io: CliIo, exit: (code: ExitCode) => void): void {
  program
    .command("count")
    .description("count the keys in the store, in one bucket or in each")
    .option("--bucket <bucket>", "count only this bucket")
    .addOption(
      new Option("--by-bucket", "list every bucket that has keys, with its kind and count").conflicts(
        "bucket",
      ),
    )
    .addHelpText(
      "after",
      `${SCAN_COST_HELP}
Each item counts as a key.

With --output json: {"keys": 42}. --by-bucket adds "buckets": [{"name": "carts", "kind": "values", "keys": 42}], with
percent-encoded names.

Examples:
  dynamokv count
  dynamokv count --bucket carts
  dynamokv count --by-bucket`,
    )
    .action(async (flags: { bucket?: string; byBucket?: boolean }, command: Command) => {
      const options = globalOptions(command);
      const counts = new Map<string, number>();
      const countByBucket = (names: readonly BucketKey[]): void => {
        for (const { bucket } of names) {
          const name = pathSegment(bucket, "bucket");
          if (counts.has(name) || counts.size < MAX_BUCKETS) counts.set(name, (counts.get(name) ?? 0) + 1);
        }
      };
      const total = await scanAllKeys(options, io, {
        ...flags,
        ...(flags.byBucket && { onPage: countByBucket }),
      });
      const buckets = [...counts]
        .map(([name, keys]) => ({ name, kind: bucketKind(name), keys }))
        .sort((a, b) => (a.name < b.name ? -1 : 1));
      const rows = buckets.map(({ name, kind, keys }) => [displayName(name), kind, String(keys)]);
      if (options.output === "json")
        io.out(`${JSON.stringify({ keys: total, ...(flags.byBucket && { buckets }) })}\n`);
      else io.out(flags.byBucket ? formatTable(["BUCKET", "KIND", "KEYS"], rows) : `${total}\n`);
      const unlisted = buckets.reduce((rest, { keys }) => rest - keys, total);
      if (flags.byBucket && unlisted > 0)
        io.err(`Only ${MAX_BUCKETS} buckets are shown; the remaining buckets have ${unlisted} keys.\n`);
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

/** Returns the number of keys. */
async function scanAllKeys(
  options: GlobalOptions,
  io: CliIo,
  { bucket, onPage }: { bucket?: string; onPage?: (names: readonly BucketKey[]) => void },
): Promise<number> {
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
        onPage?.(names);
        count += names.length;
        progress.show(scanProgress(cursors), () => `${count} keys`);
      },
    );
    return count;
  } finally {
    progress.close();
    client.close();
  }
}

/** The largest page that a node returns without values. */
const PAGE_SIZE = 10_000;
