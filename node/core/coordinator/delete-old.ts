import { isError } from "../errors.ts";
import { lastWriteMs } from "../version/age.ts";
import { entityTag, NO_ENTITY_TAG, viewRecord } from "../version/context.ts";
import { kindOf } from "../version/kind.ts";
import { requestError, type RequestPlan, remainingMs } from "./quorum/plan.ts";
import { readMerged } from "./quorum/read.ts";
import type { WriteDeps } from "./quorum/write.ts";
import type { DeleteRequest, WriteResult } from "./types.ts";
import { notOld, prepareUpdate, type Updates } from "./update.ts";

/**
 * Deletes a key only if its last write is known to be before `writtenBeforeMs`, and otherwise fails with
 * "precondition_failed".
 *
 * Invariant: it removes only the versions whose age it has checked. So each kind of bucket uses the write that spares
 * concurrent ones: a delete with a context, a conditional delete, or an update that removes every field.
 */
export async function deleteIfOld(
  request: DeleteRequest & { readonly writtenBeforeMs: number },
  initialPlan: RequestPlan,
  writers: { readonly updates: Updates; readonly delete: (request: DeleteRequest) => Promise<WriteResult> },
  deps: WriteDeps,
): Promise<WriteResult> {
  const { writtenBeforeMs, ...plain } = request;
  // Only owners count. A fallback node cannot tell that there has been no newer write, and later reads would not ask
  // this node for a document that it has removed.
  const { quorum, routes } = initialPlan;
  const owners = routes.read.owners.length;
  const [pr, pw] = [Math.min(quorum.r, owners), Math.max(quorum.pw, Math.min(quorum.w, owners))];
  const plan = { ...initialPlan, quorum: { ...quorum, pr, pw } };
  const kind = kindOf(request);
  if (kind === "documents") {
    const operations = [{ op: "remove", path: [], members: undefined }] as const;
    const update = prepareUpdate({ ...plain, operations, ifExists: true }, undefined, deps);
    // The age must be that of the record to which the update is applied, and peer messages have no field for it. So
    // this node coordinates, even if it is no owner.
    const result = isError(update)
      ? update
      : await writers.updates.coordinate({ ...update, writtenBeforeMs }, plan);
    if (isError(result)) return result.code === "key_not_found" ? notOld : result;
    return { kind: "written", context: new Uint8Array(0), etag: NO_ENTITY_TAG };
  }
  const read = await readMerged({ bucket: request.bucket, key: request.key }, plan, deps);
  if (isError(read)) return read;
  const record = read.found?.decode();
  if (record === undefined || lastWriteMs(record) >= writtenBeforeMs) return notOld;
  const { siblings, context } = viewRecord(record, plan, deps.hash, deps.clusterTimeMs());
  if (siblings.length === 0) return notOld;
  const timeoutMs = Math.floor(remainingMs(plan, deps));
  if (timeoutMs < 1) return timedOut;
  const options = { ...request.options, timeoutMs };
  if (kind === "values") return writers.delete({ ...plain, options, context });
  const precondition = { kind: "matches", etags: [entityTag(siblings, deps.hash)] } as const;
  return writers.delete({ ...plain, options, precondition });
}

const timedOut = requestError(
  "quorum_unreachable",
  "delete timed out after reading the key, and nothing was deleted: retry",
);
