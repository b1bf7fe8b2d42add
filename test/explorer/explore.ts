import { readFileSync } from "node:fs";
import { predictDocument } from "./document-model.ts";
import {
  type Candidate,
  duringFault,
  type Fault,
  faultOf,
  type History,
  retriedHistories,
  retriedIn,
  runsOf,
  unretriedHistories,
  WEST,
} from "./history.ts";
import { judge, type Verdict } from "./oracle.ts";
import { Player } from "./play.ts";
import { toScenario } from "./scenario.ts";
import { type Workload, WORKLOADS } from "./workloads.ts";

/** Tries every short history of one key, and holds the verdicts against the promise for retries (docs/guarantees.md). */

export type Counts = Partial<Record<Verdict, number>>;

export interface Exploration {
  readonly counts: Counts;
  /** The shortest history of each verdict, as a scenario. */
  readonly examples: Partial<Record<Verdict, string>>;
  /** The shortest history that breaks the promise, as a scenario. */
  readonly failure: string | undefined;
}

export async function explore(name: string, fault: Fault, steps: number): Promise<Exploration> {
  const workload = WORKLOADS[name]!;
  const player = new Player(workload.bucket);
  const counts: Counts = {};
  const shortest = new Map<Verdict, History>();
  let failure: { readonly history: History; readonly verdict: Verdict } | undefined;
  for (const candidate of retriedHistories(workload, fault, steps)) {
    const verdict = await judge(player, candidate);
    const history = candidate.probe ? [...candidate.history, candidate.probe] : candidate.history;
    counts[verdict] = (counts[verdict] ?? 0) + 1;
    if (isShorter(history, shortest.get(verdict))) shortest.set(verdict, history);
    if (!isAllowed(verdict, workload, candidate) && isShorter(history, failure?.history))
      failure = { history, verdict };
  }
  const examples: Exploration["examples"] = {};
  for (const [verdict, history] of shortest)
    examples[verdict] = await toScenario(player, history, `The verdict is "${verdict}".`);
  const title = `This result is wrong: the verdict is "${failure?.verdict}".`;
  return { counts, examples, failure: failure && (await toScenario(player, failure.history, title)) };
}

function isShorter(history: History, other: History | undefined): boolean {
  return history.length < (other?.length ?? Infinity);
}

function isAllowed(verdict: Verdict, workload: Workload, { history }: Candidate): boolean {
  if (verdict === "once" || verdict === "sound") return true;
  if (faultOf(history) === "none" || isLoneCrash(history)) return false;
  // A document's attempts are merged field by field, so no history without retries may explain the result.
  if (verdict === "neither") return workload.bucket === "values.doc";
  return ["twice", "staleInFault", "renewalKept"].includes(verdict);
}

/** Whether a node has crashed with one first attempt while no other write was in flight, and all clocks are right. */
function isLoneCrash(history: History): boolean {
  const [first, second] = duringFault(history);
  const [request, other] = retriedIn(history);
  const runs = runsOf(history, request);
  return (
    faultOf(history) === "node" &&
    other === undefined &&
    first === runs[0] &&
    second === runs[1] &&
    runs[0]!.attempt === 1 &&
    runs[1]!.side !== WEST &&
    runsOf(history).every((run) => run.request.clockMs === undefined)
  );
}

/** Compares the histories of a document without retries with the model. Returns their number, and the shortest that differs. */
export async function compareWithModel(
  name: string,
  steps: number,
): Promise<{ readonly count: number; readonly failure: string | undefined }> {
  const player = new Player("values.doc");
  let count = 0;
  let failure: { readonly history: History; readonly expected: string } | undefined;
  for (const history of unretriedHistories(WORKLOADS[name]!, steps)) {
    count += 1;
    const expected = predictDocument(history).map((values) => values[0] ?? "key_not_found");
    const seen = (await player.play(history)).steps.map(({ values }) => values[0] ?? "key_not_found");
    const at = expected.findIndex((value, i) => value !== seen[i]);
    if (at >= 0 && isShorter(history, failure?.history)) failure = { history, expected: expected[at]! };
  }
  const title = `This result is wrong: the model has ${failure?.expected}.`;
  return { count, failure: failure && (await toScenario(player, failure.history, title)) };
}

/** The counts of all workloads, so that a change within what the promise allows shows in review. By `nameOfCounts`. */
export const COUNTS_FILE = new URL("verdicts.json", import.meta.url);

export function readCounts(): Record<string, Counts> {
  return JSON.parse(readFileSync(COUNTS_FILE, "utf8")) as Record<string, Counts>;
}

export function nameOfCounts(workload: string, fault: Fault, steps: number): string {
  return `${workload}, ${fault}, ${steps} steps`;
}
