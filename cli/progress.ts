import { shownDuration } from "../common/format.ts";
import type { CliIo } from "./io.ts";

/**
 * One line on stderr that is redrawn while something goes on. If stderr is not a terminal, it prints a new
 * line when the text before the bar changes or another tenth is done. So a log stays readable.
 */
export class ProgressBar {
  readonly #io: Pick<CliIo, "err" | "redraw" | "stderrIsTerminal">;
  #said = "";
  #isOpen = false;

  constructor(io: Pick<CliIo, "err" | "redraw" | "stderrIsTerminal">) {
    this.#io = io;
  }

  /** Without `total`, `done` is a part of the whole: 0 to 1. */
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

  /** Ends the line, so that the next message gets its own. */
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
 * The progress of a command that may take seconds or hours. It shows nothing if the command is done at
 * once.
 */
export class WalkProgress {
  readonly #bar: ProgressBar;
  readonly #what: string;
  readonly #beganAt: number;
  readonly #beganMs = performance.now();
  #nextMs = this.#beganMs + SILENT_MS;

  /** @param part what was done before: 0 to 1 */
  constructor(io: CliIo, what: string, part = 0) {
    this.#bar = new ProgressBar(io);
    this.#what = what;
    this.#beganAt = part;
  }

  /** Can be called often. `note` is asked only when it is shown. */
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

/** Guesses from how far the command came. Empty until there is something to guess from. */
function timeLeft({ before, now, passedMs }: { before: number; now: number; passedMs: number }): string {
  if (now <= before || now >= 1) return "";
  return `, ${shownDuration((passedMs * (1 - now)) / (now - before))} left`;
}

const SILENT_MS = 1_000;
const REDRAW_MS = 200;
