import { createReadStream, statSync } from "node:fs";
import type { Command } from "commander";
import { DynamoError } from "../../client/errors.ts";
import { isUnfinishedExport } from "../export/export.ts";
import { type BatchImporter, importLines, ImportProgress, splitLines } from "../export/import.ts";
import { globalOptions, openAdmins, openClient } from "../global-options.ts";
import { runImport } from "../import-run.ts";
import { type CliIo, type ExitCode, isStandardStream, UsageError } from "../io.ts";
import { awaitCluster } from "../retry.ts";

interface ImportFlags {
  readonly replace: boolean;
  readonly bucket?: string;
  readonly into?: string;
}

/** `dynamokv import`: loads a file from `dynamokv export` into the same or another cluster. */
export function addImportCommand(program: Command, io: CliIo, exit: (code: ExitCode) => void): void {
  program
    .command("import")
    .description("import keys from an export file")
    .argument("<file>", "a file created by `dynamokv export`, or - for stdin")
    .option("--replace", "also overwrite keys that have been changed or deleted", false)
    .option("--bucket <bucket>", "import only this bucket of the file")
    .option("--into <bucket>", "with --bucket: write its keys to this bucket, which may be of another kind")
    .addHelpText(
      "after",
      `
By default, only keys that are unknown to the store are written. Keys that have other values or were deleted are
skipped, unless you pass --replace. Tombstones are purged after a few minutes, and a deleted key is unknown again
after that.

All siblings are imported with their content types, expiry times and maximum ages. A last-write-wins bucket gets only
the latest, and a .doc bucket rejects a key unless it has one value, which is JSON. An export has no bucket settings;
apply them with \`dynamokv bucket set\`.

It is safe to interrupt and repeat: each run checks every key and writes those that are missing.

Examples:
  dynamokv import store.jsonl
  dynamokv import store.jsonl --endpoint http://10.0.0.7:8080
  dynamokv import store.jsonl --bucket carts --into carts.doc
  gunzip < store.jsonl.gz | dynamokv import -`,
    )
    .action(async (path: string, _: unknown, command: Command) => {
      const options = { ...globalOptions(command), ...command.opts<ImportFlags>() };
      const { bucket, into } = options;
      if (bucket === undefined && into !== undefined)
        throw new UsageError("--into requires --bucket, so that several buckets are not merged into one");
      if (bucket === "" || into === "") throw new UsageError("a bucket name must not be empty");
      const only = bucket === undefined ? undefined : { bucket, into: into ?? bucket };
      if (isUnfinishedExport(path))
        throw new UsageError(`${path} is an unfinished export; run \`dynamokv export\` again to complete it`);
      const client = openClient(options);
      // The default admin ports belong to the local cluster, so they must not be used with other endpoints.
      const isRemote = options.endpoint !== undefined && options.admin === undefined;
      const admins = isRemote ? [] : await openAdmins(options);
      try {
        const isStream = isStandardStream(path);
        const progress = new ImportProgress(isStream ? 0 : statSync(path).size);
        const startedAt = await awaitCluster(() => client.time(), io);
        const chunks = isStream ? io.stdin : createReadStream(path, { highWaterMark: CHUNK_BYTES });
        const from = isStream ? "stdin" : path;
        const lines = splitLines(chunks, { name: from, start: 0 });
        const run = async (importer: BatchImporter): Promise<void> => {
          await importLines(importer, { lines, from, progress, only });
          // A mistyped bucket name must not look like a successful import.
          if (bucket !== undefined && progress.keys === 0)
            throw new DynamoError(`nothing was imported, because ${from} has no keys in bucket ${bucket}`, {
              code: "invalid_argument",
            });
          // Probably the command that should have produced it has failed.
          if (isStream && progress.keys === 0)
            throw new DynamoError("nothing was imported, because stdin is empty", {
              code: "invalid_argument",
            });
        };
        const job = {
          client,
          admins,
          startedAt,
          source: { progress, run },
          verb: "import",
          dryRun: false,
        } as const;
        exit(await runImport(job, options, io));
      } finally {
        client.close();
        for (const admin of admins) admin.close();
      }
    });
}

const CHUNK_BYTES = 256 * 1024;
