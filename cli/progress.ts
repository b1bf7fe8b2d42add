import { formatDuration } from "../common/format.ts";
import type { CliIo } from "./io.ts";

/**
 * A progress bar on stderr. If stderr is not a terminal, it instead prints a line when the label changes and
 * at every 10 %, to keep logs readable.
 */
export class ProgressBar {
  readonly #io: Pick<CliIo, "err" | "redraw" | "stderrIsTerminal">;
  #lastKey = "";
  #isOpen = false;

  constructor(io: Pick<CliIo, "err" | "redraw" | "stderrIsTerminal">) {
    this.#io = io;
  }

  /** Without `total`, `done` is a fraction from 0 to 1. */
  show({ label, done, total, note }: { label: string; done: number; total?: number; note: string }): void {
    const fraction = total === 0 ? 1 : Math.min(1, done / (total ?? 1));
    if (!this.#io.stderrIsTerminal) {
      const key = `${label} ${Math.floor(fraction * 10)}`;
      if (key === this.#lastKey) return;
      this.#lastKey = key;
      const count = total === undefined ? percent(fraction) : `${done} of ${total} (${percent(fraction)})`;
      this.#io.err(`${label}: ${count}${note === "" ? "" : `, ${note}`}\n`);
      return;
    }
    const filled = Math.round(fraction * WIDTH);
    const bar = `[${"#".repeat(filled)}${"-".repeat(WIDTH - filled)}]`;
    const count = total === undefined ? "" : ` ${done}/${total}`;
    const line = `${label} ${bar} ${percent(fraction)}${count}  ${note}`.slice(0, MAX_LINE);
    this.#io.redraw(line);
    this.#isOpen = true;
  }

  /** For work of unknown size. Shows nothing in a log. */
  showCount(line: string): void {
    if (!this.#io.stderrIsTerminal) return;
    this.#io.redraw(line);
    this.#isOpen = true;
  }

  /** Ends the line, so that the next message starts on a new one. */
  close(): void {
    if (this.#isOpen) this.#io.err("\n");
    this.#isOpen = false;
  }
}

function percent(fraction: number): string {
  return `${Math.floor(fraction * 100)} %`;
}

const WIDTH = 30;
const MAX_LINE = 119;

/**
 * Progress with an estimate of the remaining time, for commands that take from seconds to hours. Shows
 * nothing for a command that finishes quickly.
 */
export class ScanProgress {
  readonly #bar: ProgressBar;
  readonly #label: string;
  readonly #initialFraction: number;
  readonly #startMs = performance.now();
  #nextMs = this.#startMs + INITIAL_DELAY_MS;

  /** @param fraction how much was already done, from 0 to 1 */
  constructor(io: CliIo, label: string, fraction = 0) {
    this.#bar = new ProgressBar(io);
    this.#label = label;
    this.#initialFraction = fraction;
  }

  /**
   * Rate-limited, so it can be called often. `note` is evaluated only when the bar is drawn.
   *
   * @param fraction undefined if the total is unknown
   */
  show(fraction: number | undefined, note: () => string): void {
    const monotonicMs = performance.now();
    if (monotonicMs < this.#nextMs) return;
    this.#nextMs = monotonicMs + REDRAW_MS;
    if (fraction === undefined) return this.#bar.showCount(`${this.#label}: ${note()}`);
    const remaining = formatTimeLeft({
      before: this.#initialFraction,
      now: fraction,
      elapsedMs: monotonicMs - this.#startMs,
    });
    this.#bar.show({ label: this.#label, done: fraction, note: `${note()}${remaining}` });
  }

  close(): void {
    this.#bar.close();
  }
}

/** Extrapolates from the progress so far. Empty until there is some. */
function formatTimeLeft({
  before,
  now,
  elapsedMs,
}: {
  before: number;
  now: number;
  elapsedMs: number;
}): string {
  if (now <= before || now >= 1) return "";
  return `, ${formatDuration((elapsedMs * (1 - now)) / (now - before))} left`;
}

const INITIAL_DELAY_MS = 1_000;
const REDRAW_MS = 200;
