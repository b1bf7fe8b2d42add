import type { DynamoClient } from "../client/client.ts";
import { DynamoError } from "../client/errors.ts";
import { formatBytes } from "../common/format.ts";
import { type Counts, importLines, type LineImport } from "./export/import.ts";
import type { GlobalOptions } from "./global-options.ts";
import { type CliIo, EXIT, type ExitCode } from "./io.ts";
import { WalkProgress } from "./progress.ts";

type Import = Pick<LineImport, "lines" | "from" | "progress" | "admins" | "isDry"> & {
  readonly client: DynamoClient;
  readonly verb: keyof typeof WORDS;
  /** The backup ID, included in the JSON output. */
  readonly backup?: string;
};

const WORDS = {
  import: { doing: "importing", done: "imported", source: "file", made: "export" },
  restore: { doing: "restoring", done: "restored", source: "backup", made: "backup" },
} as const;

/** Runs an import or restore with a progress bar, then prints a summary of the results. */
export async function runImport(
  { client, verb, progress, backup, ...what }: Import,
  { replace, output }: GlobalOptions & { readonly replace: boolean },
  io: CliIo,
): Promise<ExitCode> {
  const partOf = (): number => progress.bytes / Math.max(1, progress.size);
  const bar = new WalkProgress(io, WORDS[verb].doing);
  const note = (): string => `${progress.keys} keys, ${formatBytes(progress.bytes)}`;
  const onLine = (): void => bar.show(partOf(), note);
  try {
    await importLines(client, { ...what, progress, replace, onLine, onRefused: refusalPrinter(io) });
  } catch (error) {
    // Rerunning would fail the same way, and the error already says what to change.
    if (error instanceof DynamoError && error.code === "invalid_argument") throw error;
    io.err("Not done. The same command looks at all keys again, and writes those that are missing.\n");
    throw error;
  } finally {
    bar.close();
  }
  const { counts } = progress;
  const text = what.isDry
    ? `Nothing was written. It would be:\n${countsText(counts, verb)}`
    : countsText(counts, verb);
  io.out(output === "json" ? `${JSON.stringify({ backup, ...counts })}\n` : text);
  return counts.refused + counts.damaged === 0 ? EXIT.ok : EXIT.failed;
}

function countsText(
  { stored, same, changed, deleted, expired, refused, damaged }: Counts,
  verb: Import["verb"],
): string {
  const { done, source, made } = WORDS[verb];
  const lines = [
    `${done} ${stored} keys`,
    ...(same === 0 ? [] : [`${same} were there already`]),
    ...(changed === 0 ? [] : [`${changed} have other values here: left as they are`]),
    ...(deleted === 0 ? [] : [`${deleted} were deleted here, or have expired: left as they are`]),
    ...(expired === 0 ? [] : [`${expired} have expired since the ${made}`]),
    ...(refused === 0 ? [] : [`${refused} were refused`]),
    ...(damaged === 0 ? [] : [`${damaged} are in damaged files of the ${made}`]),
    ...(changed + deleted === 0
      ? []
      : [`With --replace, the keys that were left get the values of the ${source}.`]),
  ];
  return `${lines.join("\n")}\n`;
}

function refusalPrinter(io: CliIo): (name: string, error: DynamoError) => void {
  let printed = 0;
  return (name, { message, code }) => {
    printed += 1;
    if (printed <= MAX_REFUSALS_PRINTED) io.err(`refused: ${name}: ${message} (${code})\n`);
    if (printed === MAX_REFUSALS_PRINTED) io.err("Further refusals are only counted.\n");
  };
}

const MAX_REFUSALS_PRINTED = 20;
