import type { Command } from "commander";
import { pathSegment } from "../../client/http.ts";
import { formatBytes } from "../../common/format.ts";
import { ExportFile, ExportStream, scanSegments } from "../export/export.ts";
import { globalOptions, openClient } from "../global-options.ts";
import { type CliIo, type ExitCode, isStandardStream, reportUnreadable, UsageError } from "../io.ts";
import { ScanProgress } from "../progress.ts";
import { awaitCluster } from "../retry.ts";
import { SCAN_COST_HELP } from "./list.ts";

/** `dynamokv export`: writes all keys and values to a file that `dynamokv import` can read. */
export function addExportCommand(program: Command, io: CliIo, exit: (code: ExitCode) => void): void {
  program
    .command("export")
    .description("export all keys and values to a file")
    .argument("<file>", "output file, which must not exist, or - for stdout")
    .option("--bucket <bucket>", "export only this bucket")
    .addHelpText(
      "after",
      `${SCAN_COST_HELP}

It is safe to interrupt: run the same command again to resume. Until the export is complete, the file is named
FILE.part. Each key is read at some moment during the export and written as one line:
  {"bucket", "key", "siblings": [{"value" (base64), "contentType", "modified", "expires", "renewableUntil"}]}
Names are percent-encoded: "a%2Fb" is a/b. Bucket settings and users are not exported; \`dynamokv backup\` includes them.

If some keys have no intact copy, the others are exported, and the exit code is 7.
An export to stdout cannot be resumed, and only the exit code shows whether it is complete.

Examples:
  dynamokv export store.jsonl
  dynamokv export carts.jsonl --bucket carts
  dynamokv export - | gzip > store.jsonl.gz`,
    )
    .action(async (path: string, _: unknown, command: Command) => {
      const options = { ...globalOptions(command), ...command.opts<{ bucket?: string }>() };
      const bucket = options.bucket === undefined ? undefined : pathSegment(options.bucket, "bucket");
      const client = openClient(options);
      const isStream = isStandardStream(path);
      let progress: ScanProgress | undefined;
      try {
        const { clusterId } = await awaitCluster(() => client.ring(), io);
        const file = isStream ? new ExportStream(io.out) : new ExportFile(path, { clusterId, bucket });
        if (file.keys > 0) io.err(`Resuming after ${file.keys} keys.\n`);
        progress = new ScanProgress(io, "exporting", file.fraction);
        const note = (): string => `${file.keys} keys, ${formatBytes(file.bytes)}`;
        const filter = options.bucket === undefined ? {} : { bucket: options.bucket };
        await scanSegments(
          file.cursors,
          (page) => client.scan({ ...page, ...filter }),
          ({ items, unreadable = 0 }) => {
            file.unreadable += unreadable;
            file.add(items);
            progress?.show(file.fraction, note);
          },
        );
        progress.close();
        // A mistyped bucket name must not look like a successful export.
        if (options.bucket !== undefined && file.keys + file.unreadable === 0) {
          if (file instanceof ExportFile) file.discard();
          throw new UsageError(
            `bucket ${options.bucket} has no keys; check its name with \`dynamokv bucket stats\``,
          );
        }
        if (file instanceof ExportFile) file.finish();
        const { keys, bytes, unreadable } = file;
        (isStream ? io.err : io.out)(
          options.output === "json"
            ? `${JSON.stringify({ keys, bytes, unreadable: unreadable || undefined })}\n`
            : `exported ${note()}\n`,
        );
        exit(reportUnreadable(unreadable, io));
      } catch (error) {
        if (progress !== undefined && !(error instanceof UsageError))
          io.err(
            `The export did not finish. ${isStream ? "Its output lacks keys" : "Run the same command again to resume"}.\n`,
          );
        throw error;
      } finally {
        progress?.close();
        client.close();
      }
    });
}
