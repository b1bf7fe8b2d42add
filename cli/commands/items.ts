import { type Command, Option } from "commander";
import type { Entry, Items } from "../../client/client.ts";
import { nameBytes, pathSegment } from "../../client/http.ts";
import type { DeleteRangeOptions, RangeOptions } from "../../client/options.ts";
import { globalOptions, openClient, parseCount } from "../global-options.ts";
import { type CliIo, EXIT, type ExitCode, reportError, reportUnreadable, UsageError } from "../io.ts";
import { parseQuorum, siblingJson } from "./get.ts";
import { textOutput } from "./list.ts";

/** `dynamokv items`: lists or deletes a range of the items of a key. */

interface ItemsOptions
  extends Pick<DeleteRangeOptions, "from" | "to" | "prefix" | "r">, Pick<RangeOptions, "reverse" | "limit"> {
  readonly delete?: boolean;
  readonly all?: boolean;
  readonly watch?: boolean;
}

export function addItemsCommand(program: Command, io: CliIo, exit: (code: ExitCode) => void): void {
  program
    .command("items")
    .description("list or delete the items of a key, in the order of their sort keys")
    .argument("<bucket>")
    .argument("<key>")
    .option("--from <sort>", "lowest sort key (inclusive)")
    .option("--to <sort>", "upper bound of the sort keys (exclusive)")
    .option("--prefix <text>", "only sort keys with this prefix")
    .option("--reverse", "list in descending order")
    .addOption(
      new Option("--limit <n>", "list at most this many items").argParser((text) =>
        parseCount(text, { min: 1, max: 1_000_000_000 }),
      ),
    )
    .addOption(new Option("--r <n>", "read quorum: owners that must respond").argParser(parseQuorum))
    .addOption(
      new Option("--delete", "delete the items instead of listing them").conflicts(["reverse", "limit"]),
    )
    .addOption(new Option("--all", "with --delete: delete every item").conflicts(["from", "to", "prefix"]))
    .addOption(
      new Option("--watch", "list the items, then again after each change, until interrupted").conflicts(
        "delete",
      ),
    )
    .addHelpText(
      "after",
      `
Prints one sort key a line. To read or write one item, pass --sort to get, put, delete or renew.

With --output json, each line is an item: {"sort" (percent-encoded), "siblings" and "context" (as in get)}.
With --delete and --output json: {"deleted": 42}.

--watch covers at most 1,000 items or 1 MiB, and warns if that cuts a listing short.
An empty line follows each listing. With --output json, each listing is one line:
{"items": [...], "truncated": false}.

Examples:
  dynamokv items mail ada --reverse --limit 20
  dynamokv items mail ada --reverse --limit 20 --watch
  dynamokv items mail ada --prefix 2026-12 --output json
  dynamokv items mail ada --to 2026 --delete`,
    )
    .action(async (bucket: string, key: string, flags: ItemsOptions, command: Command) => {
      const options = globalOptions(command);
      const { delete: deletes = false, all = false, watch = false, ...range } = flags;
      const bounds = [range.from, range.to, range.prefix].filter((bound) => bound !== undefined);
      if (all && !deletes) throw new UsageError("--all requires --delete");
      if (deletes && !all && (bounds.length === 0 || bounds.includes("")))
        throw new UsageError("--delete requires --from, --to or --prefix, none of them empty, or else --all");
      const client = openClient(options);
      try {
        const items = client.items(bucket, key);
        if (deletes) {
          const deleted = await items.deleteRange({ ...range, all });
          io.out(
            options.output === "json" ? `${JSON.stringify({ deleted })}\n` : `deleted ${deleted} items\n`,
          );
        } else if (watch) await watchItems(items, range, options.output, io);
        else await (options.output === "json" ? printItems : printSortKeys)(items, range, io);
        exit(EXIT.ok);
      } finally {
        client.close();
      }
    });
}

async function printSortKeys(items: Items, range: RangeOptions, io: CliIo): Promise<void> {
  const output = textOutput(io);
  for await (const sort of items.keys(range)) output.write([nameBytes(sort, "sort key")]);
}

async function printItems(items: Items, range: RangeOptions, io: CliIo): Promise<void> {
  for await (const entry of items.range(range)) io.out(`${JSON.stringify(itemJson(entry))}\n`);
}

async function watchItems(
  items: Items,
  range: RangeOptions,
  output: "text" | "json",
  io: CliIo,
): Promise<void> {
  const onError = (error: unknown): void => void reportError(error, io, output);
  for await (const { items: entries, truncated, unreadable } of items.watchRange({ ...range, onError })) {
    if (output === "json") io.out(JSON.stringify({ items: entries.map(itemJson), truncated, unreadable }));
    else textOutput(io).write(entries.map(({ sort }) => nameBytes(sort!, "sort key")));
    io.out("\n");
    if (output === "text") reportUnreadable(unreadable ?? 0, io);
    if (truncated && output === "text")
      io.err("dynamokv: the listing ends early, and later items are not watched; narrow the range\n");
  }
}

function itemJson({ sort, siblings, context }: Entry): object {
  return {
    sort: pathSegment(sort!, "sort key"),
    siblings: siblings.map(siblingJson),
    context: context || undefined,
  };
}
