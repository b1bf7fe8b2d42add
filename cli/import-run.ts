import { type Command, Option } from "commander";
import type { DynamoClient } from "../client/client.ts";
import { DynamoError } from "../client/errors.ts";
import { pathSegment } from "../client/http.ts";
import { bucketKind } from "../common/api/http.ts";
import { formatBytes } from "../common/format.ts";
import {
  BatchImporter,
  type Counts,
  type ImportMode,
  type ImportOptions,
  type ImportProgress,
  type Outcome,
} from "./export/import.ts";
import type { KeyLine } from "./export/lines.ts";
import type { GlobalOptions } from "./global-options.ts";
import { type CliIo, EXIT, type ExitCode } from "./io.ts";
import { formatName } from "./names.ts";
import { ChangeList } from "./output.ts";
import { ScanProgress } from "./progress.ts";

/** The options and the output that `import` and `restore` share. */

export interface ModeFlags {
  readonly missing: boolean;
  readonly replace: boolean;
  readonly dryRun: boolean;
}

export function addModeOptions(command: Command): Command {
  return command
    .addOption(
      new Option("--missing", "also bring back deleted keys, but leave changed ones alone")
        .default(false)
        .conflicts("replace"),
    )
    .option("--replace", "also bring back deleted keys, and overwrite changed ones", false)
    .option("--dry-run", "list what would be written or skipped, and change nothing", false);
}

export function modeOf({ missing, replace }: ModeFlags): ImportMode {
  return replace ? "replace" : missing ? "missing" : "new";
}

export const MODE_HELP = `
By default, only keys of which the store has no record are written. It remembers a deleted key for some minutes, or
until its maximum age. --missing writes every key that a get does not find, and --replace every key that differs.`;

type ImportJob = Pick<ImportOptions, "admins" | "startedAt"> & {
  readonly source: {
    readonly progress: Pick<ImportProgress, "size" | "bytes" | "keys" | "counts">;
    run(importer: BatchImporter): Promise<void>;
    /** Describes the progress. The default counts keys and bytes. */
    note?(): string;
  };
  readonly client: DynamoClient;
  readonly verb: keyof typeof WORDS;
  /** Additional fields of the JSON output, which are read after the run. */
  readonly summary?: object;
};

const WORDS = {
  import: { doing: "importing", done: "imported", source: "file", again: "again" },
  copy: { doing: "importing", done: "imported", source: "source", again: "again" },
  restore: {
    doing: "restoring",
    done: "restored",
    source: "backup",
    again: "with --resume",
  },
} as const;

/** Runs an import or restore with a progress bar, then prints a summary of the results. */
export async function runImport(
  { client, verb, source, summary, ...job }: ImportJob,
  options: GlobalOptions & ModeFlags & { readonly onlyLost?: boolean | undefined },
  io: CliIo,
): Promise<ExitCode> {
  const { dryRun, output } = options;
  const mode = modeOf(options);
  const fraction = (): number => source.progress.bytes / Math.max(1, source.progress.size);
  const bar = new ScanProgress(io, WORDS[verb].doing, fraction());
  const note = (): string =>
    source.note?.() ?? `${source.progress.keys} keys, ${formatBytes(source.progress.bytes)}`;
  const changes = dryRun ? new ChangeList(io, output) : undefined;
  const printRejection = createRejectionPrinter(io, dryRun ? Infinity : MAX_REJECTIONS_PRINTED);
  let uncertain = 0;
  const onOutcome: ImportOptions["onOutcome"] = (line, outcome) => {
    if (outcome instanceof DynamoError) printRejection(line, outcome);
    else if (changes !== undefined && outcome !== "same") {
      const action = describeOutcome(line, outcome, mode);
      if (action === UNCERTAIN) uncertain += 1;
      changes.add(action, line);
    }
    // On a terminal, the bar would be drawn into the list.
    if (!dryRun || !io.stdoutIsTerminal) bar.show(source.progress.size === 0 ? undefined : fraction(), note);
  };
  const importer = new BatchImporter(client, { ...job, mode, dryRun, onOutcome });
  try {
    await source.run(importer);
  } catch (error) {
    // Rerunning would fail the same way, and the error already says what to change.
    if (dryRun || (error instanceof DynamoError && error.code === "invalid_argument")) throw error;
    io.err(
      `The ${verb} did not finish. Run the same command ${WORDS[verb].again} to write the remaining keys.\n`,
    );
    throw error;
  } finally {
    bar.close();
  }
  const { counts } = source.progress;
  // A backup states the limit of every value, so a restore cannot tell which ones exceed the bucket's.
  const beyondMaxAge = verb === "restore" ? undefined : importer.keysBeyondMaxAge;
  const json = { ...summary, ...counts, beyondMaxAge };
  const text = formatCounts({ ...counts, beyondMaxAge }, verb, options.onlyLost !== true);
  if (changes === undefined) io.out(output === "json" ? `${JSON.stringify(json)}\n` : text);
  else {
    const caveat = `But it skips any of the ${uncertain} missing documents that were deleted, unless you pass --missing.\n`;
    changes.end(json, uncertain === 0 ? text : text + caveat);
  }
  return counts.rejected + counts.corrupt === 0 ? EXIT.ok : EXIT.failed;
}

const UNCERTAIN = "create-unless-deleted";

function describeOutcome({ bucket, onlyIfLost }: KeyLine, outcome: Outcome, mode: ImportMode): string {
  if (outcome === "changed" || outcome === "deleted" || outcome === "expired") return `skip-${outcome}`;
  // Only a write reveals the tombstone of a document.
  const isUncertain =
    mode === "new" && !onlyIfLost && bucketKind(pathSegment(bucket, "bucket")) === "documents";
  return isUncertain ? UNCERTAIN : outcome;
}

function formatCounts(
  {
    stored,
    same,
    changed,
    deleted,
    expired,
    rejected,
    corrupt,
    beyondMaxAge = 0,
  }: Counts & { beyondMaxAge: number | undefined },
  verb: ImportJob["verb"],
  suggestsModes: boolean,
): string {
  const { done, source } = WORDS[verb];
  const lines = [
    `${done} ${stored} keys`,
    ...(beyondMaxAge === 0
      ? []
      : [
          `${beyondMaxAge} of them expire later than their bucket's maximum age allows, and cannot be renewed`,
        ]),
    ...(same === 0 ? [] : [`${same} already present`]),
    ...(changed === 0 ? [] : [`${changed} skipped: different values or expiry in the store`]),
    ...(deleted === 0 ? [] : [`${deleted} skipped: deleted or expired in the store`]),
    ...(expired === 0 ? [] : [`${expired} skipped: expired in the ${source}`]),
    ...(rejected === 0 ? [] : [`${rejected} rejected`]),
    ...(corrupt === 0 ? [] : [`${corrupt} in corrupt ${source} files`]),
    ...(deleted === 0 || !suggestsModes
      ? []
      : ["Pass --missing to bring back the deleted keys and leave the others alone."]),
    ...(changed === 0 || !suggestsModes
      ? []
      : [
          `Pass --replace to overwrite the changed keys with the values from the ${source}; --dry-run lists them.`,
        ]),
  ];
  return `${lines.join("\n")}\n`;
}

function createRejectionPrinter(io: CliIo, limit: number): (line: KeyLine, error: DynamoError) => void {
  let printed = 0;
  return (line, { message, code }) => {
    printed += 1;
    const where = line.position === undefined ? "" : `${line.position}: `;
    if (printed <= limit) io.err(`rejected: ${where}${formatName(line)}: ${message} (${code})\n`);
    if (printed === limit) io.err("Further rejections are counted but not shown.\n");
  };
}

const MAX_REJECTIONS_PRINTED = 20;
