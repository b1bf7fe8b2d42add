import { createReadStream, statSync } from "node:fs";
import type { Command } from "commander";
import { ImportProgress, linesOf } from "../export/import.ts";
import { globalOptions, openAdmins, openClient } from "../global-options.ts";
import { runImport } from "../import-run.ts";
import type { CliIo, ExitCode } from "../io.ts";

/** `dynamokv import`: loads a file from `dynamokv export` into the same or another cluster. */
export function addImportCommand(program: Command, io: CliIo, exit: (code: ExitCode) => void): void {
  program
    .command("import")
    .description("write the keys of an export into the store")
    .argument("<file>", "from `dynamokv export`")
    .option("--replace", "also write keys that were changed or deleted here", false)
    .addHelpText(
      "after",
      `
It writes only keys that the store does not know. A key that has other values here, or was deleted here, stays as it
is. With --replace it gets the values of the file. The store forgets a delete after some minutes. Then the key is
like one that it never knew.

All values of a key come back, with their content types. A bucket that shows the latest value gets only that one.
Values that expire keep the time that they had left. How far renewals can go is not in an export: no renewal goes
beyond the expiry, unless the bucket has a default.

You can end it at any moment, and repeat it. It looks at every key again, and writes those that are missing.

Examples:
  dynamokv import store.jsonl
  dynamokv import store.jsonl --endpoint http://10.0.0.7:8080`,
    )
    .action(async (path: string, _: unknown, command: Command) => {
      const options = { ...globalOptions(command), ...command.opts<{ replace: boolean }>() };
      const client = openClient(options);
      // The default admin ports belong to the local cluster, so they must not be used with other endpoints.
      const isElsewhere = options.endpoint !== undefined && options.admin === undefined;
      const admins = isElsewhere ? [] : await openAdmins(options);
      try {
        const chunks = createReadStream(path, { highWaterMark: CHUNK_BYTES });
        const lines = linesOf(chunks, { name: path, start: 0 });
        const progress = new ImportProgress(statSync(path).size);
        const order = { client, admins, progress, lines, from: path, verb: "import", isDry: false } as const;
        exit(await runImport(order, options, io));
      } finally {
        client.close();
        for (const admin of admins) admin.close();
      }
    });
}

const CHUNK_BYTES = 256 * 1024;
