import type { CommitPoint } from "../../../../../../node/core/codec/codec.ts";
import { INITIAL_GC_EPOCH } from "../../../../../../node/core/ports/database.ts";

/** Builds a store point from small numbers. */
export function storePoint(store: number, run: number, sequence: number): CommitPoint {
  const hex = (n: number): string => n.toString(16).padStart(16, "0");
  return { storeId: hex(store), runId: hex(run), sequence };
}

/** The GC epochs of databases that have not taken part in any GC round. */
export const initialGcEpochs = { data: INITIAL_GC_EPOCH, hints: INITIAL_GC_EPOCH };
