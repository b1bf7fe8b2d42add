import type { AdminClient } from "../client/admin.ts";
import { DynamoError } from "../client/errors.ts";
import { visibleText } from "../common/format.ts";

/** The CLI's standard streams, confirmation prompts, error reporting and exit codes. */


/** The standard streams of the process. Tests substitute buffers. */
export interface CliIo {
  readonly stdin: AsyncIterable<Uint8Array>;
  readonly stdinIsTerminal: boolean;
  readonly stdoutIsTerminal: boolean;
  readonly stderrIsTerminal: boolean;
  readonly out: (bytes: string | Uint8Array) => void;
  readonly err: (text: string) => void;
  /** Replaces the current line on stderr. Only for terminals. */
  readonly redraw: (line: string) => void;
}

/**
 * Escapes control characters in all output that goes to a terminal. Values, keys, addresses and error
 * messages are untrusted, and escape sequences in them could retitle the window, overwrite earlier output or
 * inject input. Output to files and pipes is unchanged.
 */
export function withSafeTerminal(io: CliIo): CliIo {
  return {
    ...io,
    out: io.stdoutIsTerminal ? (bytes) => io.out(shown(bytes)) : io.out,
    err: io.stderrIsTerminal ? (text) => io.err(shown(text)) : io.err,
    redraw: (line) => io.redraw(shown(line)),
  };
}

function shown(bytes: string | Uint8Array): string {
  return visibleText(typeof bytes === "string" ? bytes : Buffer.from(bytes).toString("utf8"));
}

/** Asks the user for confirmation. Without a terminal it throws, so scripts must pass --yes. */
export async function confirm(
  io: CliIo,
  { question, yes }: { question: string; yes: boolean },
): Promise<boolean> {
  if (yes) return true;
  if (!io.stdinIsTerminal || !io.stderrIsTerminal)
    throw new UsageError("nothing was changed: say --yes to do this without being asked");
  io.err(`${question} [y/N] `);
  for await (const chunk of io.stdin) return /^\s*y(es)?\s*$/i.test(Buffer.from(chunk).toString("utf8"));
  return false;
}

/** Runs `action`, then closes the admin clients, even if it fails. */
export async function closing(admins: readonly AdminClient[], act: () => Promise<void>): Promise<void> {
  try {
    await act();
  } finally {
    for (const admin of admins) admin.close();
  }
}

/** A usage error that commander cannot detect. Exits with code 2. */
export class UsageError extends Error {
  override readonly name = "UsageError";
}

/** Prints the error and a suggested fix to stderr, as text or JSON, and returns the exit code. */
export function reportError(error: unknown, io: CliIo, output: "text" | "json"): ExitCode {
  if (output === "json") io.err(`${JSON.stringify({ error: describe(error) })}\n`);
  else io.err(`dynamokv: ${textOf(error)}\n`);
  if (error instanceof UsageError) return EXIT.usage;
  if (!(error instanceof DynamoError)) return EXIT.failed;
  if (error.maybeApplied) return EXIT.maybeApplied;
  if (error.code === "key_not_found") return EXIT.notFound;
  return error.code === "invalid_argument" ? EXIT.usage : EXIT.failed;
}

function textOf(error: unknown): string {
  if (!(error instanceof DynamoError)) return messageOf(error);
  const details = [`code ${error.code}`, ...(error.requestId === "" ? [] : [`request ${error.requestId}`])];
  const advice = adviceFor(error);
  return `${error.message}\n  (${details.join(", ")})${advice === "" ? "" : `\n  ${advice}`}`;
}

function adviceFor(error: DynamoError): string {
  if (error.code === "undecided" && error.maybeApplied)
    return "It may still begin or end: see `dynamokv ring show` before you ask again.";
  if (error.maybeApplied) return "The write may have been applied: get the key before you write again.";
  switch (error.code) {
    case "unreachable":
      return "Is the cluster up (`make up`)? Name its nodes with --endpoint, or with --admin for commands about the cluster.";
    case "timeout":
      return "Try again, or allow more time with --timeout-ms.";
    case "no_ring":
      return "The nodes are not formed into a ring yet: `dynamokv ring bootstrap --cluster-id NAME`.";
    case "too_many_siblings":
      return "Resolve the key first: `dynamokv put BUCKET KEY VALUE --resolve`.";
    case "change_in_progress":
      return "See how far it is with `dynamokv ring show`; `dynamokv ring cancel` takes it back.";
    case "stale_epoch":
    case "overtaken":
      return "The ring has changed meanwhile: look at it (`dynamokv ring show`) and ask again.";
    case "majority_survives":
      return "`dynamokv ring leave` and `dynamokv ring replace` work without the lost members.";
    case "unauthenticated":
      return "Name the cluster's secret with --secret-file, or set DYNAMOKV_USER and DYNAMOKV_PASSWORD.";
    case "unauthorized":
      return "Name the cluster's secret with --secret-file.";
    default:
      return error.retriable ? "Nothing was applied; try again." : "";
  }
}

function describe(error: unknown): Readonly<Record<string, unknown>> {
  if (!(error instanceof DynamoError)) {
    return { code: error instanceof UsageError ? "usage" : "failed", message: messageOf(error) };
  }
  const { code, message, status, maybeApplied, retriable, requestId, endpoint, context } = error;
  return { code, message, status, maybeApplied, retriable, requestId, endpoint, context };
}

function messageOf(error: unknown): string {
  return error instanceof Error ? error.message : String(error);
}

/** Stable exit codes that scripts may rely on. `dynamokv --help` lists them. */
export const EXIT = {
  ok: 0,
  failed: 1,
  usage: 2,
  notFound: 3,
  severalValues: 4,
  maybeApplied: 5,
  notServed: 6,
} as const;

export type ExitCode = (typeof EXIT)[keyof typeof EXIT];

export const exitCodesHelp = `Exit codes:
  0  done
  1  failed, and nothing was changed
  2  wrong usage
  3  no such key
  4  several concurrent values where one was asked for (get in text form)
  5  a write failed but may have been applied: read before you decide
  6  status, doctor: some keys cannot be read or written`;
