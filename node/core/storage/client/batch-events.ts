import type { CoreEvent } from "../../ports/events.ts";
import type { BatchFacts } from "../messages/write-replies.ts";
import type { CorruptRows } from "./read-lane.ts";

/** What a batch of the writer means for the log and the metrics. `hintBytes`: in use after it. */
export function batchEvents(batch: BatchFacts, hintBytes: number): CoreEvent[] {
  const events: CoreEvent[] = [];
  if (batch.hintsRefused > 0) events.push({ kind: "hints_refused", count: batch.hintsRefused, hintBytes });
  events.push(...corruptRows(batch));
  for (const database of ["data", "hints"] as const) {
    const rowsDisplaced = batch.rowsDisplaced[database];
    if (rowsDisplaced !== undefined) events.push({ kind: "indexes_rebuilt", database, rowsDisplaced });
  }
  const { writes, bytes, durationMs, failure } = batch;
  if (failure !== undefined) events.push({ kind: "commit_failed", ...failure });
  else events.push({ kind: "batch_committed", writes, bytes, durationMs });
  if (failure === undefined && batch.retriesDropped > 0)
    events.push({ kind: "retries_dropped", count: batch.retriesDropped });
  return events;
}

export function corruptRows({ dataRowsCorrupt, hintRowsCorrupt }: CorruptRows): CoreEvent[] {
  return [
    ...Array.from({ length: dataRowsCorrupt }, () => ({ kind: "row_corrupt", database: "data" }) as const),
    ...Array.from({ length: hintRowsCorrupt }, () => ({ kind: "row_corrupt", database: "hints" }) as const),
  ];
}
