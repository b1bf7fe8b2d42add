import { shownDuration } from "../common/format.ts";
import type { CliIo } from "./io.ts";

/**
 * A progress bar on stderr. If stderr is not a terminal, it instead prints a line when the label changes and
 * at every 10 %, to keep logs readable.
 */
export class ProgressBar {
  readonly #io: Pick<CliIo, "err" | "redraw" | "stderrIsTerminal">;
  #said = "";
  #isOpen = false;

  constructor(io: Pick<CliIo, "err" | "redraw" | "stderrIsTerminal">) {
    this.#io = io;
  }

  /** Without `total`, `done` is a fraction from 0 to 1. */
  show({ what, done, total, note }: { what: string; done: number; total?: number; note: string }): void {
    const part = total === 0 ? 1 : done / (total ?? 1);
    if (!this.#io.stderrIsTerminal) {
      const key = `${what} ${Math.floor(part * 10)}`;
      if (key === this.#said) return;
      this.#said = key;
      const counted = total === undefined ? percent(part) : `${done} of ${total} (${percent(part)})`;
      this.#io.err(`${what}: ${counted}${note === "" ? "" : `, ${note}`}\n`);
      return;
    }
    const filled = Math.round(part * WIDTH);
    const bar = `[${"#".repeat(filled)}${"-".repeat(WIDTH - filled)}]`;
    const counted = total === undefined ? "" : ` ${done}/${total}`;
    const line = `${what} ${bar} ${percent(part)}${counted}  ${note}`.slice(0, MAX_LINE);
    this.#io.redraw(line);
    this.#isOpen = true;
  }

  /** Ends the line, so that the next message starts on a new one. */
  close(): void {
    if (this.#isOpen) this.#io.err("\n");
    this.#isOpen = false;
  }
}

function percent(part: number): string {
  return `${Math.floor(part * 100)} %`;
}

const WIDTH = 30;
const MAX_LINE = 119;

/**
 * Progress with an estimate of the remaining time, for commands that take from seconds to hours. Shows
 * nothing for a command that finishes quickly.
 */
export class WalkProgress {
  readonly #bar: ProgressBar;
  readonly #what: string;
  readonly #beganAt: number;
  readonly #beganMs = performance.now();
  #nextMs = this.#beganMs + SILENT_MS;

  /** @param fraction how much was already done, from 0 to 1 */
  constructor(io: CliIo, what: string, part = 0) {
    this.#bar = new ProgressBar(io);
    this.#what = what;
    this.#beganAt = part;
  }

  /** Rate-limited, so it can be called often. `note` is evaluated only when the bar is drawn. */
  show(part: number, note: () => string): void {
    const nowMs = performance.now();
    if (nowMs < this.#nextMs) return;
    this.#nextMs = nowMs + REDRAW_MS;
    const left = timeLeft({ before: this.#beganAt, now: part, passedMs: nowMs - this.#beganMs });
    this.#bar.show({ what: this.#what, done: part, note: `${note()}${left}` });
  }

  close(): void {
    this.#bar.close();
  }
}

/** Extrapolates from the progress so far. Empty until there is some. */
function timeLeft({ before, now, passedMs }: { before: number; now: number; passedMs: number }): string {
  if (now <= before || now >= 1) return "";
  return `, ${shownDuration((passedMs * (1 - now)) / (now - before))} left`;
}

const SILENT_MS = 1_000;
const REDRAW_MS = 200;
