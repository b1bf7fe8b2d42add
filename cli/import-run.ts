import type { DynamoClient } from "../client/client.ts";
import { DynamoError } from "../client/errors.ts";
import { formatBytes } from "../common/format.ts";
import { BatchImporter, type Counts, type ImportOptions, type ImportProgress } from "./export/import.ts";
import type { GlobalOptions } from "./global-options.ts";
import { type CliIo, EXIT, type ExitCode } from "./io.ts";
import { ScanProgress } from "./progress.ts";

type ImportJob = Pick<ImportOptions, "admins" | "startedAt" | "dryRun"> & {
  readonly source: {
    readonly progress: Pick<ImportProgress, "size" | "bytes" | "keys" | "counts">;
    run(importer: BatchImporter): Promise<void>;
  };
  readonly client: DynamoClient;
  readonly verb: keyof typeof WORDS;
  /** Additional fields of the JSON output. */
  readonly summary?: object;
};

const WORDS = {
  import: { doing: "importing", done: "imported", source: "file", origin: "export", again: "again" },
  restore: {
    doing: "restoring",
    done: "restored",
    source: "backup",
    origin: "backup",
    again: "with --resume",
  },
} as const;

/** Runs an import or restore with a progress bar, then prints a summary of the results. */
export async function runImport(
  { client, verb, source, summary, ...job }: ImportJob,
  { replace, output }: GlobalOptions & { readonly replace: boolean },
  io: CliIo,
): Promise<ExitCode> {
  const fraction = (): number => source.progress.bytes / Math.max(1, source.progress.size);
  const bar = new ScanProgress(io, WORDS[verb].doing, fraction());
  const note = (): string => `${source.progress.keys} keys, ${formatBytes(source.progress.bytes)}`;
  const onLine = (): void => bar.show(source.progress.size === 0 ? undefined : fraction(), note);
  try {
    await source.run(
      new BatchImporter(client, { ...job, replace, onLine, onRejected: createRejectionPrinter(io) }),
    );
  } catch (error) {
    // Rerunning would fail the same way, and the error already says what to change.
    if (error instanceof DynamoError && error.code === "invalid_argument") throw error;
    io.err(
      `The ${verb} did not finish. Run the same command ${WORDS[verb].again} to write the remaining keys.\n`,
    );
    throw error;
  } finally {
    bar.close();
  }
  const { counts } = source.progress;
  const text = job.dryRun
    ? `Dry run, nothing was written. A real run would report:\n${formatCounts(counts, verb)}`
    : formatCounts(counts, verb);
  io.out(output === "json" ? `${JSON.stringify({ ...summary, ...counts })}\n` : text);
  return counts.rejected + counts.corrupt === 0 ? EXIT.ok : EXIT.failed;
}

function formatCounts(
  { stored, same, changed, deleted, expired, rejected, corrupt, droppedSiblings }: Counts,
  verb: ImportJob["verb"],
): string {
  const { done, source, origin } = WORDS[verb];
  const lines = [
    `${done} ${stored} keys`,
    ...(same === 0 ? [] : [`${same} already present`]),
    ...(changed === 0 ? [] : [`${changed} skipped: different values or expiry in the store`]),
    ...(deleted === 0 ? [] : [`${deleted} skipped: deleted or expired in the store`]),
    ...(expired === 0 ? [] : [`${expired} expired since the ${origin}`]),
    ...(rejected === 0 ? [] : [`${rejected} rejected`]),
    ...(corrupt === 0 ? [] : [`${corrupt} in corrupt ${origin} files`]),
    ...(droppedSiblings === 0
      ? []
      : [`${droppedSiblings} older siblings dropped: their bucket is last-write-wins`]),
    ...(changed + deleted === 0
      ? []
      : [`Pass --replace to overwrite the skipped keys with the values from the ${source}.`]),
  ];
  return `${lines.join("\n")}\n`;
}

function createRejectionPrinter(io: CliIo): (name: string, error: DynamoError) => void {
  let printed = 0;
  return (name, { message, code }) => {
    printed += 1;
    if (printed <= MAX_REJECTIONS_PRINTED) io.err(`rejected: ${name}: ${message} (${code})\n`);
    if (printed === MAX_REJECTIONS_PRINTED) io.err("Further rejections are counted but not shown.\n");
  };
}

const MAX_REJECTIONS_PRINTED = 20;
