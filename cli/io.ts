import type { AdminClient } from "../client/admin.ts";
import { DynamoError } from "../client/errors.ts";
import { escapeControlCharacters } from "../common/format.ts";
import { isInContainer, localCommand } from "./installation.ts";

/** The CLI's standard streams, confirmation prompts, error reporting and exit codes. */

/** The standard streams of the process. Tests substitute buffers. */
export interface CliIo {
  readonly stdin: AsyncIterable<Uint8Array>;
  readonly stdinIsTerminal: boolean;
  readonly stdoutIsTerminal: boolean;
  readonly stderrIsTerminal: boolean;
  readonly out: (bytes: string | Uint8Array) => void;
  /** Resolves when the operating system has all that was passed to `out`, and never if a write fails. */
  readonly flush: () => Promise<void>;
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
    out: io.stdoutIsTerminal ? (bytes) => io.out(escapeControls(bytes)) : io.out,
    err: io.stderrIsTerminal ? (text) => io.err(escapeControls(text)) : io.err,
    redraw: (line) => io.redraw(escapeControls(line)),
  };
}

function escapeControls(bytes: string | Uint8Array): string {
  return escapeControlCharacters(typeof bytes === "string" ? bytes : Buffer.from(bytes).toString("utf8"));
}

/**
 * Asks the user for confirmation. Without a terminal it throws, so scripts must pass --yes.
 *
 * @param answer what the user must type instead of "y"
 */
export async function confirm(
  io: CliIo,
  { question, yes, answer }: { question: string; yes: boolean; answer?: string },
): Promise<boolean> {
  if (yes) return true;
  if (!io.stdinIsTerminal || !io.stderrIsTerminal)
    throw new UsageError("nothing was changed: pass --yes to proceed without confirmation");
  io.err(answer === undefined ? `${question} [y/N] ` : `${question} `);
  for await (const chunk of io.stdin) {
    const typed = Buffer.from(chunk).toString("utf8").trim();
    return answer === undefined ? /^y(es)?$/i.test(typed) : typed === answer.trim();
  }
  return false;
}

/** Runs `action`, then closes the admin clients, even if it fails. */
export async function runAndClose(
  admins: readonly AdminClient[],
  action: () => Promise<void>,
): Promise<void> {
  try {
    await action();
  } finally {
    for (const admin of admins) admin.close();
  }
}

/** Whether a file argument stands for standard input or output. */
export function isStandardStream(path: string): boolean {
  return ["-", "/dev/stdin", "/dev/stdout"].includes(path);
}

/** Parses an argument that must be a real file, so that `-` does not create a file of that name. */
export function parseFileName(path: string): string {
  if (!isStandardStream(path)) return path;
  throw new UsageError(`this command needs a file, and cannot use ${path} for standard input or output`);
}

/** A usage error that commander cannot detect. Exits with code 2. */
export class UsageError extends Error {
  override readonly name = "UsageError";
}

/** Prints the error and a suggested fix to stderr, as text or JSON, and returns the exit code. */
export function reportError(error: unknown, io: CliIo, output: "text" | "json"): ExitCode {
  if (output === "json") io.err(`${JSON.stringify({ error: errorToJson(error) })}\n`);
  else io.err(`dynamokv: ${formatError(error)}\n`);
  if (error instanceof UsageError) return EXIT.usage;
  if (!(error instanceof DynamoError)) return EXIT.failed;
  if (isIncompleteListing(error)) return EXIT.incomplete;
  if (error.maybeApplied) return EXIT.maybeApplied;
  if (error.code === "key_not_found") return EXIT.notFound;
  if (error.code === "precondition_failed") return EXIT.conditionFailed;
  if (error.code === "cursor_expired") return EXIT.cursorExpired;
  return error.code === "invalid_argument" ? EXIT.usage : EXIT.failed;
}

/** Whether a listing has ended with lost keys. The client raises that error itself, so it has no HTTP status. */
export function isIncompleteListing(error: unknown): boolean {
  return error instanceof DynamoError && error.code === "key_lost" && error.status === undefined;
}

/** @param unreadable the sum over the pages of a scan, which can count a key twice */
export function describeUnreadable(unreadable: number): string {
  return `up to ${unreadable} keys or items were left out, because they have no intact copy (see \`dynamokv doctor\`)`;
}

/** Warns if a scan has left out keys, and returns the exit code of its command. */
export function reportUnreadable(unreadable: number, io: CliIo): ExitCode {
  if (unreadable === 0) return EXIT.ok;
  io.err(`The result is incomplete: ${describeUnreadable(unreadable)}.\n`);
  return EXIT.incomplete;
}

function formatError(error: unknown): string {
  if (!(error instanceof DynamoError)) return messageOf(error);
  const details = [`code ${error.code}`, ...(error.requestId === "" ? [] : [`request ${error.requestId}`])];
  const hint = hintForError(error);
  return `${error.message}\n  (${details.join(", ")})${hint === "" ? "" : `\n  ${hint}`}`;
}

function hintForError(error: DynamoError): string {
  if (isIncompleteListing(error)) return "";
  if (error.code === "consensus_timeout" && error.maybeApplied)
    return "The change may still take effect; check `dynamokv ring show` before retrying.";
  if (error.maybeApplied)
    return "The write may have been applied; read the key before writing again (with --consistent if it had a condition).";
  if (error.status === undefined && /did not resolve|getaddrinfo/.test(error.message))
    return "The name does not resolve. Check DNS, and the spelling of --endpoint and --admin.";
  switch (error.code) {
    case "unreachable":
      // A container may be a pod in Kubernetes, where a local cluster is no remedy.
      return (
        `Is the cluster running${isInContainer ? "" : ` (\`${localCommand("up")}\`)`}? Specify its nodes with ` +
        "--endpoint, or with --admin for cluster commands."
      );
    case "timeout":
      return "Try again, or increase --timeout-ms.";
    case "no_ring":
      // A node that has left knows a ring, and its message names the remedy.
      return error.message.includes("dynamokv status")
        ? ""
        : "If the cluster is new, bootstrap it: `dynamokv ring bootstrap --cluster-id NAME`.";
    case "too_many_siblings":
      return "Replace the siblings first: `dynamokv get BUCKET KEY` shows them, and a put without --context overwrites them.";
    case "change_in_progress":
      return "Check its progress with `dynamokv ring show`, or roll it back with `dynamokv ring cancel`.";
    case "stale_epoch":
    case "concurrent_change":
      return "The ring changed concurrently; check `dynamokv ring show` and try again.";
    case "members_unreachable":
      return "";
    case "cursor_expired":
      return "Delete the cursor file, if any, and run again without --now and --follow; then discard the keys that were not printed.";
    case "unauthenticated":
    case "unauthorized":
      return "Pass the cluster secret with --secret-file, or set DYNAMOKV_USER and DYNAMOKV_PASSWORD.";
    default:
      return error.retriable ? "Nothing was applied; try again." : "";
  }
}

function errorToJson(error: unknown): Readonly<Record<string, unknown>> {
  if (!(error instanceof DynamoError)) {
    return { code: error instanceof UsageError ? "usage" : "failed", message: messageOf(error) };
  }
  const { code, message, status, maybeApplied, retriable, requestId, endpoint, context, etag } = error;
  return { code, message, status, maybeApplied, retriable, requestId, endpoint, context, etag };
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
  unavailable: 6,
  incomplete: 7,
  notPruned: 8,
  conditionFailed: 9,
  cursorExpired: 10,
} as const;

export type ExitCode = (typeof EXIT)[keyof typeof EXIT];

export const exitCodesHelp = `Exit codes:
  0  success
  1  failed (import, restore and bucket clear may have changed some of the keys)
  2  invalid usage
  3  key not found (get, delete, renew, inspect)
  4  the key has siblings (get with text output), or still has a value (delete --context)
  5  a write failed but may have been applied; read the key before retrying
  6  some keys cannot be read or written (status, doctor)
  7  a backup, restore, export, listing, inspect or bucket clear may have missed keys or acknowledged writes
  8  a backup was created, but --keep failed to delete older ones
  9  the condition of --if-match or --if-absent is false; nothing was changed
 10  the cursor has expired, so changes may have been missed (changes)`;
