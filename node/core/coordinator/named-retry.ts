import type { OpenedContext } from "../version/context.ts";
import { covers, dotBeyond, isEmptyCoverage, sameDot, withoutActor } from "../version/vector-clock.ts";
import { type KeyRecord, siblingOfWrite } from "../version/record.ts";
import { dotOfRetry, namedAfterRetry } from "../version/retried-write.ts";
import { type RequestPlan, type CoordinatorParts, remainingMs } from "./request-plan.ts";
import { readMerged } from "./get.ts";
import type { HandedWrite, Write } from "./put.ts";
import type { ReadRepair } from "./read-repair.ts";

type Parts = CoordinatorParts & { readonly readRepair: ReadRepair };

/** What a client knows of a write that it sends again. */
export interface Retry {
  /** At least 2. */
  readonly attempt: number;
  /** The context in the answer to a failed attempt: what the write had seen, and its dot. Or empty. */
  readonly told: OpenedContext & { ok: true };
  /** Whether `seen` is what the client was shown. Otherwise a node has just read it for this attempt. */
  readonly isShown: boolean;
}

/**
 * Gives a dot to a write that its client has sent before (docs/explanation/decisions/0002):
 *
 * - The dot that the client was told, if it was told one.
 * - Else, on the second attempt, the dot of the first attempt, if a read with R shows it.
 * - Else the dot that all retries of this write share, because earlier retries may still turn up.
 *
 * If the client was shown the first attempt, it goes on from there: this is another write, which replaces the
 * first one, and gets another name. Under the old name, a storage writer would take it for a late retry of a
 * replaced write, and drop it (version/replaced-attempts.ts).
 *
 * A context that names another write, or no write, is ignored. Otherwise two values could have one dot, and
 * they would be taken for the same value.
 */
export async function namedRetry(
  write: Write,
  { attempt, told, isShown }: Retry,
  plan: RequestPlan,
  parts: Parts,
): Promise<HandedWrite> {
  const dotOfAll = dotOfRetry(write);
  const isOfWrite = told.failed !== undefined && sameDot(told.failed, dotOfAll);
  const known = isOfWrite ? dotBeyond(write.seen, told.coverage) : undefined;
  if (known !== undefined) return { ...write, handed: { dot: known, modifiedMs: parts.clusterTimeMs() } };
  const mayGoOn = isShown && !isEmptyCoverage(write.seen);
  const found = attempt === 2 || mayGoOn ? await look(write, plan, parts) : undefined;
  const first = found && siblingOfWrite(found, write);
  const isUnseen = first !== undefined && !covers(write.seen, first.dot);
  if (isUnseen && attempt === 2)
    return { ...write, handed: { dot: first.dot, modifiedMs: first.modifiedMs } };
  if (found !== undefined && mayGoOn && !isUnseen) {
    const next = namedAfterRetry(write);
    const dot = dotOfRetry(next);
    // An earlier attempt may have replaced the first one already.
    if (first !== undefined || covers(found.coverage, dot))
      return { ...next, handed: { dot, modifiedMs: parts.clusterTimeMs() } };
  }
  const seen = withoutActor(write.seen, dotOfAll.actor);
  return { ...write, seen, handed: { dot: dotOfAll, modifiedMs: parts.clusterTimeMs() } };
}

/** What R nodes have under the key. Undefined if they have nothing, or do not answer in time. */
async function look(write: Write, plan: RequestPlan, parts: Parts): Promise<KeyRecord | undefined> {
  const lookMs = remainingMs(plan, parts) * LOOK_SHARE;
  const inTime = { ...plan, deadlineMs: parts.clock.monotonicMs() + lookMs };
  const read = await readMerged(write, inTime, parts);
  return read.kind === "failed" ? undefined : read.found?.decode();
}

/** Share of the remaining time that the read may take. Most of it is for the write itself. */
const LOOK_SHARE = 0.25;
