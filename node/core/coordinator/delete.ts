import { type RequestPlan, type CoordinatorParts, failure, remainingMs } from "./request-plan.ts";
import { isKept, readMerged } from "./get.ts";
import type { ReadRepair } from "./read-repair.ts";
import type { Failure, KeyOfBucket, WriteOutcome } from "./requests.ts";

/**
 * A delete is a put of a tombstone. Without a tombstone, a replica that missed the delete would bring the
 * value back.
 *
 * If the client sent no context, a node first reads with R, and the delete removes exactly what it read. Any
 * node can read. It passes the context of that read to the node that writes the tombstone. So a second
 * coordinator does not read again, and does not delete what was written in between.
 *
 * "written" means that there is nothing to delete, and that nothing is written. This needs the answers of R
 * owners; the sloppy quorum of a get is not enough. Either no replica that counts has the key, or W owners
 * already hold the tombstone. A stand-in that never saw the key knows nothing about it. An absent owner could
 * have a value and bring it back after the delete was acknowledged.
 *
 * Two kinds of delete always write a tombstone. In a last-write-wins bucket, it defeats a later put by a client
 * that read the key before. For a retry, it lets a delayed first attempt see that the delete is already done.
 *
 * "quorum_unreachable" means that nothing was deleted: the read missed its quorum, or no time was left after
 * it, or it found nothing without R owners. The last does not apply to last-write-wins buckets, where the
 * tombstone also defeats values that it has not seen.
 */
export async function readBeforeDelete(
  request: KeyOfBucket & { readonly isLatest: boolean; readonly attempt: number },
  first: RequestPlan,
  parts: CoordinatorParts & { readRepair: ReadRepair },
): Promise<{ readonly kind: "seen"; readonly context: Uint8Array } | WriteOutcome> {
  const read = await readMerged(request, first, parts);
  if (read.kind === "failed") return read;
  const { found, holders, ownersAnswered, plan } = read;
  const restsOnOwners = ownersAnswered >= plan.quorum.r;
  const alwaysWrites = request.isLatest || request.attempt > 1;
  if (found === undefined) {
    if (!restsOnOwners && !request.isLatest) return ownersMayHaveIt(ownersAnswered, plan);
    return { kind: alwaysWrites ? "seen" : "written", context: new Uint8Array(0) };
  }
  const { context, isDeleted } = found.show(plan, parts.hash, parts.clusterTimeMs(), request.isLatest);
  // If the tombstone is on fewer, it may be lost with them, so it is written again.
  if (!alwaysWrites && isDeleted && restsOnOwners && isKept(holders, plan))
    return { kind: "written", context };
  if (remainingMs(plan, parts) <= 0)
    return failure("quorum_unreachable", "the timeout ended after the read, and nothing was deleted: retry");
  return { kind: "seen", context };
}

function ownersMayHaveIt(ownersAnswered: number, { quorum: { r } }: RequestPlan): Failure {
  return failure(
    "quorum_unreachable",
    `nothing was deleted: only ${ownersAnswered} of r=${r} owners answered, and the others may have a value. ` +
      "Retry when they are back, or send the context of an earlier answer.",
  );
}
