import { Writable } from "node:stream";
import winston from "winston";
import { visibleText } from "./format.ts";

/**
 * The log of nodes and operator: one JSON object a line, `{"time", "level", "event", "message", …}`. A line
 * never has a value or a key, because people who read logs may not be allowed to read data.
 */
export type Log = (line: LogLine) => void;

export type LogLevel = "error" | "warn" | "info" | "debug";

export interface LogLine {
  readonly level: LogLevel;
  /** A constant in snake_case and the past tense, so that lines can be counted and searched. */
  readonly event: string;
  /** One plain sentence that says what happened, with names and numbers. */
  readonly message: string;
  /** What to do about it. */
  readonly advice?: string | undefined;
  /**
   * At most one line in 30 s has the same `event` and the same text here, such as the id of a peer. A peer
   * with a wrong secret comes back every few seconds, and a port scanner comes a thousand times.
   */
  readonly throttleBy?: string | undefined;
  readonly [field: string]: unknown;
}

export interface LogOptions {
  readonly level: LogLevel;
  /** Fields of every line. They grow as the node learns its id. */
  readonly base: Record<string, unknown>;
  readonly stream: NodeJS.WritableStream;
}

const LEVELS = { error: 0, warn: 1, info: 2, debug: 3 } as const;

export function createLog({ level, base, stream }: LogOptions): Log {
  const logger = winston.createLogger({
    level,
    levels: LEVELS,
    format: winston.format.printf(({ message }) => String(message)),
    transports: [new winston.transports.Stream({ stream })],
    exitOnError: false,
  });
  const throttle = new Throttle();
  return (line) => {
    if (LEVELS[line.level] > LEVELS[level] || throttle.drops(line)) return;
    logger.log({ level: line.level, message: lineText(line, base) });
  };
}

/** Without the end of the line. */
function lineText({ level, event, message, ...fields }: LogLine, base = {}): string {
  const time = new Date().toISOString();
  const line = { time, level, event, message, ...base, ...fields, throttleBy: undefined };
  // Some fields come from peers and clients, and people read logs at terminals.
  return visibleText(JSON.stringify(line, shown));
}

function shown(_name: string, value: unknown): unknown {
  // Without this, an Error would be written as {}.
  if (value instanceof Error) return { message: value.message, stack: value.stack };
  // Clocks give more digits than people read.
  if (typeof value === "number") return Math.round(value * 1_000) / 1_000;
  return typeof value === "bigint" ? String(value) : value;
}

/** See `throttleBy`. */
export class Throttle {
  readonly #lastMs = new Map<string, number>();

  drops({ event, throttleBy }: LogLine): boolean {
    if (throttleBy === undefined) return false;
    const key = `${event} ${throttleBy}`;
    const nowMs = performance.now();
    const lastMs = this.#lastMs.get(key);
    if (lastMs !== undefined && nowMs - lastMs < REPEAT_MS) return true;
    if (this.#lastMs.size >= MAX_KEYS) this.#lastMs.clear();
    this.#lastMs.set(key, nowMs);
    return false;
  }
}

const MAX_KEYS = 1_000;
const REPEAT_MS = 30_000;

/** `1 record`, `2 records`. */
export function counted(count: number, one: string, more = `${one}s`): string {
  return `${count} ${count === 1 ? one : more}`;
}

/**
 * Where log lines go: a standard stream of this process. Its reader may be gone or stand still, and its disk
 * may be full.
 * Invariant: none of that ends the process, blocks it or fills its memory. Lines that the stream does not
 * take are dropped and counted. The first line that it takes again says how many.
 */
class LogOutput extends Writable {
  readonly #target: NodeJS.WriteStream;
  #dropped = 0;
  /** Dropped lines that no log line has reported yet. */
  #untold = 0;

  /** `target` is the standard output or error. This process must not write to it in any other way. */
  constructor(target: NodeJS.WriteStream) {
    super({ decodeStrings: false });
    this.#target = target;
    outlive(target);
  }

  /** Lines dropped since the process began. */
  get dropped(): number {
    return this.#dropped;
  }

  /** True if the last lines were dropped. */
  get isFailing(): boolean {
    return this.#untold > 0;
  }

  override _write(line: string, _encoding: BufferEncoding, done: () => void): void {
    done();
    if (this.#target.writableLength > MAX_WAITING_BYTES) return this.#drop();
    const untold = this.#untold;
    this.#untold = 0;
    this.#target.write(noticeOf(untold) + line, (error) => {
      if (error === undefined || error === null) return;
      this.#untold += untold;
      this.#drop();
    });
  }

  #drop(): void {
    this.#dropped++;
    this.#untold++;
  }
}

/** If a standard stream fails, or its terminal stands still, the process goes on without waiting. */
export function outlive(stream: NodeJS.WriteStream): void {
  // The callback of each write reports its failure.
  stream.on("error", () => undefined);
  // Node.js waits for terminals, but not for pipes. One press of Ctrl-S would stop the whole process.
  const { _handle: handle } = stream as { _handle?: { setBlocking?: (isBlocking: boolean) => void } };
  if (stream.isTTY) handle?.setBlocking?.(false);
}

/** A full disk may have taken only a part of the last line. So the notice begins on a new line. */
function noticeOf(lines: number): string {
  if (lines === 0) return "";
  const message = `${counted(lines, "log line")} dropped: the reader of the log was blocked or gone, or its disk was full`;
  return `\n${lineText({ level: "warn", event: "log_lines_dropped", message, lines })}\n`;
}

/** Some thousand lines. */
const MAX_WAITING_BYTES = 1024 * 1024;

/** The log of a process on its standard output: the program's lines, Node.js warnings and last words. */
export interface ProcessLog {
  readonly log: Log;
  /** Since the process began. */
  readonly linesDropped: () => number;
  /** Returns a function that logs `event`, `what` happened and an error, and then ends the process. */
  readonly die: (event: string, what: string) => (error: unknown) => void;
}

export interface ProcessLogOptions {
  /** For people, such as `dynamokv node`. */
  readonly program: string;
  readonly level: LogLevel;
  /** Fields of every line. */
  readonly base: Record<string, unknown>;
}

/** Call this once in a process. From then on, an uncaught error ends it, because its state is unknown. */
export function openProcessLog({ program, level, base }: ProcessLogOptions): ProcessLog {
  const output = new LogOutput(process.stdout);
  const log = createLog({ level, base, stream: output });
  outlive(process.stderr);
  const die = (event: string, what: string) => (error: unknown) => {
    const message = `${what}: ${error instanceof Error ? error.message : String(error)}`;
    log({ level: "error", event, message, error });
    // The line is written asynchronously. So the process ends a moment later, whatever state it is in.
    setTimeout(() => {
      if (output.isFailing) process.stderr.write(`${program}: ${message}\n`);
      process.exit(EXIT_FAILED);
    }, LAST_WORDS_MS);
  };
  const dieOfBug = die("process_failed", "a bug ends this process");
  process.on("uncaughtException", dieOfBug);
  process.on("unhandledRejection", dieOfBug);
  // By default, Node.js writes warnings to stderr as text, and waits until they are read.
  process.removeAllListeners("warning");
  process.on("warning", (warning) =>
    log({ level: "warn", event: "runtime_warning", message: `Node.js warns: ${warning.message}`, warning }),
  );
  return { log, linesDropped: () => output.dropped, die };
}

const EXIT_FAILED = 1;
const LAST_WORDS_MS = 100;
