import type { StorePoint } from "../../../../../../node/core/codec/codec.ts";
import { NO_SEALS } from "../../../../../../node/core/ports/database.ts";

/** Builds a store point from small numbers. */
export function at(store: number, run: number, sequence: number): StorePoint {
  const hex = (n: number): string => n.toString(16).padStart(16, "0");
  return { storeId: hex(store), runId: hex(run), sequence };
}

/** The GC epochs of databases that have not taken part in any GC round. */
export const unsealed = { data: NO_SEALS, hints: NO_SEALS };
