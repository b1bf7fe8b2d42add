import type { Command } from "commander";
import { pathSegment } from "../../client/http.ts";
import { formatBytes } from "../../common/format.ts";
import { ExportFile, walkSegments } from "../export/export.ts";
import { globalOptions, openClient } from "../global-options.ts";
import { type CliIo, EXIT, type ExitCode } from "../io.ts";
import { WalkProgress } from "../progress.ts";
import { WALK_COST } from "./list.ts";

/** `dynamokv export`: writes all keys and values to a file that `dynamokv import` can read. */
export function addExportCommand(program: Command, io: CliIo, exit: (code: ExitCode) => void): void {
  program
    .command("export")
    .description("write all keys with their values to a file")
    .argument("<file>", "must not exist yet")
    .option("--bucket <bucket>", "only the keys of this bucket")
    .addHelpText(
      "after",
      `${WALK_COST}

You can end it at any moment. The same command then goes on where it was. Until the export is whole, the file is
called FILE.part. Each key is as a get showed it at some moment meanwhile. Each line is one key:
  {"bucket", "key", "siblings": [{"value" (base64), "contentType", "modified", "expires"}]}
Names are written as in a path: "a%2Fb" is a/b.

Examples:
  dynamokv export store.jsonl
  dynamokv export carts.jsonl --bucket carts`,
    )
    .action(async (path: string, _: unknown, command: Command) => {
      const options = { ...globalOptions(command), ...command.opts<{ bucket?: string }>() };
      const bucket = options.bucket === undefined ? undefined : pathSegment(options.bucket, "bucket");
      const client = openClient(options);
      let progress: WalkProgress | undefined;
      try {
        const { clusterId } = await client.ring();
        const file = new ExportFile(path, { clusterId, bucket });
        if (file.keys > 0) io.err(`Going on after ${file.keys} keys.\n`);
        progress = new WalkProgress(io, "exporting", file.part);
        const note = (): string => `${file.keys} keys, ${formatBytes(file.bytes)}`;
        const only = options.bucket === undefined ? {} : { bucket: options.bucket };
        await walkSegments(
          file.places,
          (page) => client.scan({ ...page, ...only }),
          (entries) => {
            file.add(entries);
            progress?.show(file.part, note);
          },
        );
        progress.close();
        file.finish();
        const { keys, bytes } = file;
        io.out(options.output === "json" ? `${JSON.stringify({ keys, bytes })}\n` : `exported ${note()}\n`);
        exit(EXIT.ok);
      } catch (error) {
        if (progress !== undefined) io.err("Not done. The same command goes on where it was.\n");
        throw error;
      } finally {
        progress?.close();
        client.close();
      }
    });
}
