import { existsSync, readFileSync, statSync } from "node:fs";
import { dirname } from "node:path";
import type { Command } from "commander";
import type { Entry } from "../../client/entry.ts";
import { writeAtomic } from "../atomic-file.ts";
import { globalOptions, openClient } from "../global-options.ts";
import {
  type CliIo,
  type ExitCode,
  parseFileName,
  reportError,
  reportUnreadable,
  UsageError,
} from "../io.ts";
import { nameToJson } from "../names.ts";
import { siblingJson } from "./get.ts";

/** `dynamokv changes`: prints the change feed of a bucket. */

interface ChangesFlags {
  readonly now?: boolean;
  readonly follow?: boolean;
  readonly cursorFile?: string;
}

export function addChangesCommand(program: Command, io: CliIo, exit: (code: ExitCode) => void): void {
  program
    .command("changes")
    .description("print the keys of a bucket that have changed")
    .argument("<bucket>")
    .option("--now", "omit the existing keys; has no effect once the cursor file exists")
    .option("--follow", "wait for further changes, until interrupted")
    .option(
      "--cursor-file <file>",
      "resume from this file if it exists, and update it after each page",
      parseFileName,
    )
    .addHelpText(
      "after",
      `
The bucket needs a change feed: dynamokv bucket set BUCKET --changes 24h.

Begins with every existing key, and ends when there are no more changes. With either --output, each line is the current
state of a key or item: {"bucket", "key" and "sort" (percent-encoded), "siblings", "context" and "etag" (as in get)}.
No siblings means that it is deleted or expired. A key can be repeated, and intermediate states can be skipped.
An expiry is reported late, so apply the "expires" of each sibling yourself.

The cursor is saved once a page has been written to stdout. Lines that are still in a pipe when its reader fails are
not printed again, so append to a file if none may be lost.

With --follow, errors that are retried are reported on stderr, and the command continues.

A key without an intact copy is not printed. The command warns, continues, and exits with 7.

Exit code 10 means that the cursor has expired, which routine maintenance can cause. Delete the cursor file, run the
command without --now and --follow, and discard the keys that it does not print.

Examples:
  dynamokv changes carts --now --follow
  dynamokv changes carts --cursor-file carts.cursor >> carts.jsonl`,
    )
    .action(async (bucket: string, { now, follow, cursorFile }: ChangesFlags, command: Command) => {
      if (now && !follow && cursorFile === undefined)
        throw new UsageError("--now requires --follow or --cursor-file");
      const options = globalOptions(command);
      const after = cursorFile === undefined ? undefined : readCursor(cursorFile);
      const start = now && after === undefined ? "now" : undefined;
      const onError = (error: Error): void => {
        if (!follow) throw error;
        reportError(error, io, options.output);
      };
      const client = openClient(options);
      try {
        for await (const { records, next, more, unreadable } of client.changes(bucket, {
          after,
          start,
          onError,
        })) {
          io.out(records.map(formatRecord).join(""));
          if (unreadable !== undefined) exit(reportUnreadable(unreadable, io));
          await io.flush();
          if (cursorFile !== undefined) writeAtomic(cursorFile, `${next}\n`);
          if (!more && !follow) break;
        }
      } finally {
        client.close();
      }
    });
}

function readCursor(file: string): string | undefined {
  if (!existsSync(dirname(file))) throw new UsageError(`the directory of ${file} does not exist`);
  if (!existsSync(file)) return undefined;
  const cursor = statSync(file).isDirectory() ? "" : readFileSync(file, "utf8").trim();
  // Starting over in silence would leave deleted keys in the reader's copy.
  if (!/^\S+$/.test(cursor))
    throw new UsageError(`${file} does not contain a cursor; to start over, name a file that does not exist`);
  return cursor;
}

function formatRecord(entry: Entry): string {
  const { siblings, context, etag } = entry;
  const state = { siblings: siblings.map(siblingJson), context: context || undefined, etag };
  return `${JSON.stringify({ ...nameToJson(entry), ...state })}\n`;
}
