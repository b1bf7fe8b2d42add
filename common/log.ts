import { Writable } from "node:stream";
import winston from "winston";
import { escapeControlCharacters } from "./format.ts";

/**
 * Structured logging for nodes and the operator: one JSON object per line, `{"time", "level", "event",
 * "message", …}`. Never log keys or values, because whoever reads the logs may not be allowed to read the
 * data.
 */
export type Log = (line: LogLine) => void;

export type LogLevel = "error" | "warn" | "info" | "debug";

export interface LogLine {
  readonly level: LogLevel;
  /** A constant in snake_case and past tense, so that lines can be searched and counted. */
  readonly event: string;
  /** One sentence that describes what happened, including names and numbers. */
  readonly message: string;
  /** The recommended action, if any. */
  readonly action?: string | undefined;
  /**
   * Limits lines with the same `event` and the same value here, such as a peer ID, to one per 30 s. A peer
   * with the wrong secret reconnects every few seconds, and a port scanner connects thousands of times.
   */
  readonly throttleBy?: string | undefined;
  /** Marks an entry of the audit log, which is written at every log level. */
  readonly audit?: true;
  readonly [field: string]: unknown;
}

export interface LogOptions {
  readonly level: LogLevel;
  /** Fields added to every line. More are added once the node knows its ID. */
  readonly base: Record<string, unknown>;
  readonly stream: NodeJS.WritableStream;
}

const { format } = winston;
/** The properties in which winston keeps the level to filter by, and the finished text. */
const LEVEL = Symbol.for("level");
const MESSAGE = Symbol.for("message");

export function createLog({ level, base, stream }: LogOptions): Log {
  const throttle = new LogThrottle();
  const throttled = format((line) => !throttle.shouldDrop(line as typeof line & LogLine) && line);
  const logger = winston.createLogger({
    level,
    // This runs before winston filters by level, and the transport's format runs afterwards.
    format: format((line) => (line["audit"] === true ? { ...line, [LEVEL]: "error" } : line))(),
    transports: [new winston.transports.Stream({ stream, format: format.combine(throttled(), LINE_FORMAT) })],
  });
  return (line) => void logger.log({ ...base, ...line });
}

const LINE_FORMAT = format.combine(
  format(({ level, event, message, ...fields }) => ({
    time: new Date(),
    level,
    event,
    message,
    ...fields,
    throttleBy: undefined,
  }))(),
  format.json({ deterministic: false, replacer: jsonReplacer }),
  // Some fields come from peers and clients, and logs are read in terminals.
  format.printf((line) => escapeControlCharacters(line[MESSAGE] as string)),
);

function jsonReplacer(_name: string, value: unknown): unknown {
  // An Error would otherwise be serialized as {}.
  if (value instanceof Error) return { message: value.message, stack: value.stack };
  // Clock readings have more digits than are useful.
  if (typeof value === "number") return Math.round(value * 1_000) / 1_000;
  return typeof value === "bigint" ? String(value) : value;
}

/** Rate-limits repeated log lines; see `throttleBy`. */
export class LogThrottle {
  readonly #lastMs = new Map<string, number>();

  shouldDrop({ event, throttleBy }: LogLine): boolean {
    if (throttleBy === undefined) return false;
    const key = `${event} ${throttleBy}`;
    const monotonicMs = performance.now();
    const lastMs = this.#lastMs.get(key);
    if (lastMs !== undefined && monotonicMs - lastMs < THROTTLE_WINDOW_MS) return true;
    if (this.#lastMs.size >= MAX_KEYS) this.#lastMs.clear();
    this.#lastMs.set(key, monotonicMs);
    return false;
  }
}

const MAX_KEYS = 1_000;
const THROTTLE_WINDOW_MS = 30_000;

/** Formats a count with its noun: `1 record`, `2 records`. */
export function pluralize(count: number, singular: string, plural = `${singular}s`): string {
  return `${count} ${count === 1 ? singular : plural}`;
}

/**
 * Writes log lines to a standard stream whose reader may have exited or stalled, or whose disk may be full.
 *
 * Invariant: none of these conditions terminates the process, blocks it or exhausts its memory. Lines that
 * cannot be written are dropped and counted, and the next successful write reports the count. winston's
 * transports ignore backpressure and write errors.
 */
class LogOutput extends Writable {
  readonly #target: NodeJS.WriteStream;
  #dropped = 0;
  /** Dropped lines that have not been reported in the log yet. */
  #unreported = 0;

  /** `target` is stdout or stderr. The process must not write to it in any other way. */
  constructor(target: NodeJS.WriteStream) {
    super({ decodeStrings: false });
    this.#target = target;
    tolerateStreamFailures(target);
  }

  /** Lines dropped since the process started. */
  get dropped(): number {
    return this.#dropped;
  }

  /** Whether the most recent lines were dropped. */
  get isFailing(): boolean {
    return this.#unreported > 0;
  }

  override _write(line: string, _encoding: BufferEncoding, done: () => void): void {
    done();
    const { writableLength } = this.#target;
    // Audit entries get twice the buffer, so that other lines, which clients can cause, do not displace them.
    if (
      writableLength > MAX_BUFFERED_BYTES &&
      (writableLength > 2 * MAX_BUFFERED_BYTES || !line.includes('"audit":true'))
    )
      return this.#drop();
    const unreported = this.#unreported;
    this.#unreported = 0;
    this.#target.write(formatDropNotice(unreported) + line, (error) => {
      if (error === undefined || error === null) return;
      this.#unreported += unreported;
      this.#drop();
    });
  }

  #drop(): void {
    this.#dropped++;
    this.#unreported++;
  }
}

/** Keeps the process running, without blocking, if a standard stream fails or its terminal is paused. */
export function tolerateStreamFailures(stream: NodeJS.WriteStream): void {
  // Failures are reported to the callback of each write.
  stream.on("error", () => undefined);
  // Node.js writes to terminals synchronously, unlike pipes, so Ctrl-S would freeze the entire process.
  const { _handle: handle } = stream as { _handle?: { setBlocking?: (isBlocking: boolean) => void } };
  if (stream.isTTY) handle?.setBlocking?.(false);
}

/** The notice starts with a newline, because a full disk may have truncated the previous line. */
function formatDropNotice(lines: number): string {
  if (lines === 0) return "";
  const message =
    `dropped ${pluralize(lines, "log line")}: the log reader was blocked or had exited, or the log disk ` +
    "was full";
  const notice = LINE_FORMAT.transform({ level: "warn", event: "log_lines_dropped", message, lines });
  return `\n${(notice as winston.Logform.TransformableInfo)[MESSAGE] as string}\n`;
}

/** Enough for a few thousand lines. */
const MAX_BUFFERED_BYTES = 1024 * 1024;

/** The log of a process on stdout: the program's own lines, Node.js warnings and fatal errors. */
export interface ProcessLog {
  readonly log: Log;
  /** Counted since the process started. */
  readonly linesDropped: () => number;
  /**
   * Returns an error handler that logs `event` with the description and the error, then exits the process.
   */
  readonly fatal: (event: string, description: string) => (error: unknown) => void;
}

export interface ProcessLogOptions {
  /** The program name for error messages, such as `dynamokv node`. */
  readonly program: string;
  readonly level: LogLevel;
  /** Fields added to every line. */
  readonly base: Record<string, unknown>;
}

/** Call once per process. From then on, an uncaught error exits the process, because its state is unknown. */
export function openProcessLog({ program, level, base }: ProcessLogOptions): ProcessLog {
  const output = new LogOutput(process.stdout);
  const log = createLog({ level, base, stream: output });
  tolerateStreamFailures(process.stderr);
  const fatal = (event: string, description: string) => (error: unknown) => {
    const message = `${description}: ${error instanceof Error ? error.message : String(error)}`;
    log({ level: "error", event, message, error });
    // The line is written asynchronously, so exit after a short delay, whatever state the process is in.
    setTimeout(() => {
      if (output.isFailing) process.stderr.write(`${program}: ${message}\n`);
      process.exit(EXIT_FAILED);
    }, EXIT_DELAY_MS);
  };
  const onUncaught = fatal("process_failed", "exiting after an unexpected error");
  process.on("uncaughtException", onUncaught);
  process.on("unhandledRejection", onUncaught);
  // By default, Node.js writes warnings to stderr as plain text and blocks until they are read.
  process.removeAllListeners("warning");
  process.on("warning", (warning) => {
    // Which of Node.js's features the program uses is nothing that its user can change.
    if (warning.name === "ExperimentalWarning") return;
    log({ level: "warn", event: "runtime_warning", message: `Node.js warning: ${warning.message}`, warning });
  });
  return { log, linesDropped: () => output.dropped, fatal };
}

const EXIT_FAILED = 1;
const EXIT_DELAY_MS = 100;
