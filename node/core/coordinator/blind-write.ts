import type { Quorum } from "../quorum/quorum.ts";
import { nothingSeen, type OpenedContext, sealContext, type Shown, shownBy } from "../version/context.ts";
import { type NamedValue, siblingOfWrite } from "../version/record.ts";
import { dotOfRetry } from "../version/retried-write.ts";
import { covers, emptyCoverage, includes, sameDot, withDot } from "../version/vector-clock.ts";
import { type MergedRead, readMerged } from "./get.ts";
import { storeAndReplicate, unreached } from "./put.ts";
import type { ReadRepair } from "./read-repair.ts";
import type { ReplicationParts } from "./replication.ts";
import { noRoom, remainingMs, type RequestPlan } from "./request-plan.ts";
import type { KeyOfBucket, PutRequest, WriteOutcome } from "./requests.ts";

/**
 * Determines what a put without a context replaces in a last-write-wins bucket: everything that a read with R
 * returns. The read makes the order of consecutive writes independent of clocks. If R nodes do not respond
 * within a quarter of the timeout, the put uses the copy of one node, or none, and is ordered by its timestamp
 * against what it has missed (version/latest.ts). A request that sets `r` or `pr` fails instead, as does one
 * whose read exceeds the memory budget.
 *
 * A delete comes here only if it is sent again with the context of a failed attempt. Before its first
 * attempt, delete.ts reads.
 *
 * "written": an earlier attempt was stored, and somebody who saw it has replaced it. So the write must not
 * come back. Under its old dot it would even end what has replaced it. Its copy would cover that, the other
 * copies cover the old dot, and their merge has neither. The answer is that of the earlier attempt: its
 * client has not seen what came afterwards.
 */
export async function readBeforeWrite(
  write: KeyOfBucket & NamedValue & Pick<PutRequest, "attempt">,
  told: OpenedContext & { ok: true },
  plan: RequestPlan,
  parts: ReplicationParts & { readRepair: ReadRepair },
): Promise<Shown | WriteOutcome> {
  const readFrom = (quorum: Quorum): Promise<MergedRead> => {
    const deadlineMs = parts.clock.monotonicMs() + remainingMs(plan, parts) * READ_SHARE;
    return readMerged(write, { ...plan, quorum, deadlineMs }, parts);
  };
  const isQuorumRequired = plan.options.r !== undefined || plan.quorum.pr > 0;
  let read = await (isQuorumRequired ? readMerged(write, plan, parts) : readFrom(plan.quorum));
  if (read.kind === "failed" && (isQuorumRequired || read === noRoom)) return read;
  if (read.kind === "failed") read = await readFrom({ ...plan.quorum, r: 1 });
  const retry = write.attempt > 1 ? dotOfRetry(write) : undefined;
  const isToldOf = retry !== undefined && told.failed !== undefined && sameDot(told.failed, retry);
  if (read.kind === "failed" || read.found === undefined) return isToldOf ? told : nothingSeen;
  const record = read.found.decode();
  const shown = shownBy(record, true);
  const isOfRetry = retry !== undefined && covers(record.coverage, retry);
  const wasStored = isOfRetry || (isToldOf && includes(record.coverage, told.coverage));
  if (!wasStored || siblingOfWrite(record, write) !== undefined) return shown;
  const tally = await storeAndReplicate(read.found.bytes, plan, parts);
  const earlier = isToldOf ? told : { ...shown, coverage: withDot(emptyCoverage, retry), originMs: 0 };
  if (tally.reached) return { kind: "written", context: sealContext(earlier, plan, parts.hash) };
  return unreached(tally, plan, sealContext(earlier, plan, parts.hash, write));
}

/** Share of the remaining time that a read may take. Most of it is for the write itself. */
const READ_SHARE = 0.25;
