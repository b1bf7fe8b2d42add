import { InvalidArgumentError } from "commander";
import { type AdminClient, askAny } from "../client/admin.ts";
import { DynamoError } from "../client/errors.ts";
import type { AdminMember, NodeAddress } from "../common/api/admin.ts";
import type { RingPlan, RingPlanNode } from "../common/api/ring.ts";
import { type NodeNames, shownBytes, shownDuration, sortedByName } from "../common/format.ts";
import type { CliIo } from "./io.ts";

/** Columns for people: padded with spaces, the last one left as it is. */
export function formatTable(header: readonly string[], rows: readonly (readonly string[])[]): string {
  const lines = [header, ...rows];
  const widths = header.map((_, column) => Math.max(...lines.map((line) => (line[column] ?? "").length)));
  return lines
    .map(
      (line) =>
        line
          .map((cell, column) => cell.padEnd(widths[column]!))
          .join("  ")
          .trimEnd() + "\n",
    )
    .join("");
}

export interface NodeRow {
  /** As people see it (common/format.ts). */
  readonly name: string;
  /** Undefined if it is not known which node this is. */
  readonly node: Pick<NodeAddress, "id" | "address"> | undefined;
  readonly cells: readonly string[];
}

/** A table about nodes. It begins with their names. With --verbose, it ends with their addresses and ids. */
export function nodeTable(
  columns: readonly string[],
  rows: readonly NodeRow[],
  { verbose }: { readonly verbose: boolean },
): string {
  const details = ({ node }: NodeRow): string[] => [node?.address || "unknown", node?.id ?? "unknown"];
  return formatTable(
    ["NODE", ...columns, ...(verbose ? ["ADDRESS", "ID"] : [])],
    rows.map((row) => [row.name, ...row.cells, ...(verbose ? details(row) : [])]),
  );
}

/** All nodes, as one of these knows them. Empty if none answers: no command fails for want of names. */
export async function knownNodes(admins: readonly AdminClient[]): Promise<readonly AdminMember[]> {
  try {
    return (await askAny(admins, (admin) => admin.members())).members;
  } catch (error) {
    if (error instanceof DynamoError) return [];
    throw error;
  }
}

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
    const line = `${what} ${bar} ${percent(part)}${counted}  ${note}`.slice(0, LINE_MAX);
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
const LINE_MAX = 119;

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
export function timeLeft({
  before,
  now,
  passedMs,
}: {
  before: number;
  now: number;
  passedMs: number;
}): string {
  if (now <= before || now >= 1) return "";
  return `, ${shownDuration((passedMs * (1 - now)) / (now - before))} left`;
}

const SILENT_MS = 1_000;
const REDRAW_MS = 200;

const SECONDS: Readonly<Record<string, number>> = { s: 1, m: 60, h: 3_600, d: 86_400 };

/** Like `parseSeconds`, but "never" gives 0, as `ttl_s` does. */
export function parseLife(text: string): number {
  return text === "never" ? 0 : parseSeconds(text);
}

/** The shortest text that `parseSeconds` reads as this number, from 1 on. */
export function exactDuration(seconds: number): string {
  const [unit, size] = Object.entries(SECONDS).findLast(([, each]) => seconds % each === 0)!;
  return `${seconds / size}${unit}`;
}

/** "90s", "30m", "12h" or "7d" in seconds. Otherwise it throws an error that commander prints. */
export function parseSeconds(text: string): number {
  const [, count, unit] = /^([1-9]\d{0,8})([smhd])$/.exec(text) ?? [];
  if (count !== undefined && unit !== undefined) return Number(count) * SECONDS[unit]!;
  throw new InvalidArgumentError("Expected a duration such as 90s, 30m, 12h or 7d.");
}

/**
 * Shows a plan to a person who is about to agree to it: what each node has before and after, and what moves.
 */
export function ringPlanText(
  plan: RingPlan,
  names: NodeNames,
  options: { readonly verbose: boolean },
): string {
  const rows = sortedByName(plan.nodes, ({ id }) => names.of(id)).map((node) => ({
    name: names.of(node.id),
    node,
    cells: [
      node.zone || "-",
      standing(plan, node),
      arrow(node.owned),
      arrow(node.copies),
      node.bytesGained === null ? "?" : node.bytesGained === 0 ? "-" : shownBytes(node.bytesGained),
    ],
  }));
  const columns = ["ZONE", "THEN", "FIRST OWNER OF", "COPIES", "RECEIVES"];
  return `${titleOf(plan)}\n${nodeTable(columns, rows, options)}${movesText(plan)}\n`;
}

function titleOf({ type, joining, leaving, epoch }: RingPlan): string {
  const count = (nodes: readonly string[]): string => `${nodes.length} node${nodes.length === 1 ? "" : "s"}`;
  switch (type) {
    case "join":
      return `Join of ${count(joining)}, planned at epoch ${epoch}:`;
    case "leave":
      return `Leave of ${count(leaving)}, planned at epoch ${epoch}:`;
    case "replace":
      return `Replacement of ${count(leaving)}, planned at epoch ${epoch}:`;
  }
}

function standing({ joining, leaving }: RingPlan, { id }: RingPlanNode): string {
  if (joining.includes(id)) return "joins";
  return leaving.includes(id) ? "leaves" : "stays";
}

function arrow({ before, after }: { before: number; after: number }): string {
  return before === after ? String(after) : `${before} -> ${after}`;
}

function movesText({ transfers, copiesMovedMin, bytesMoved }: RingPlan): string {
  const least =
    copiesMovedMin === transfers.length
      ? "the least that is possible"
      : `${copiesMovedMin} is the least for any plan with these loads`;
  const size = bytesMoved === null ? "their size is not known" : `about ${shownBytes(bytesMoved)}`;
  return `Moves ${transfers.length} copies of partitions (${least}), ${size}. Reads and writes go on meanwhile.`;
}
