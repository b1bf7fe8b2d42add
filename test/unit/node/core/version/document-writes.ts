import { decodeUtf8, encodeUtf8 } from "../../../../../node/core/codec/bytes.ts";
import { isError } from "../../../../../node/core/errors.ts";
import { defaultSettings } from "../../../../../node/core/settings.ts";
import { laterInstant } from "../../../../../node/core/version/cells.ts";
import { decodeRecord, encodeRecord } from "../../../../../node/core/version/codec.ts";
import {
  applyDocumentOperations,
  compactCounters,
  type DocumentOperation,
  type OperationsExecution,
  writeDocument,
} from "../../../../../node/core/version/document-update.ts";
import { type DocumentView, readDocument } from "../../../../../node/core/version/document.ts";
import { visibleValues } from "../../../../../node/core/version/kind.ts";
import { emptyRecord, type KeyRecord, newestTimestamp } from "../../../../../node/core/version/record.ts";
import { maxCounter, parseActorId } from "../../../../../node/core/version/vector-clock.ts";
import { simulatedHash } from "../../../../support/virtual/world/simulated-hash.ts";

/** Writes documents without a cluster, so that a test chooses the node and the time of each write. */

export const EMPTY_DOCUMENT = emptyRecord({ bucket: encodeUtf8("carts.doc"), key: encodeUtf8("bob") });

export const set = (path: string[], value: unknown): DocumentOperation => ({
  op: "set",
  path,
  value: JSON.stringify(value),
});
export const increment = (path: string[], by = 1n): DocumentOperation => ({ op: "increment", path, by });
export const take = (path: string[], by: bigint): DocumentOperation => ({ op: "take", path, by });
export const add = (path: string[], ...members: string[]): DocumentOperation => ({
  op: "add",
  path,
  members,
});
export const remove = (path: string[], members?: string[]): DocumentOperation => ({
  op: "remove",
  path,
  members,
});

export interface Options {
  /** The coordinator. Each may write only one branch of a history, as `DotAllocator` ensures. */
  readonly node?: number;
  readonly nowMs?: number;
  /** Identifies the request. */
  readonly id?: number;
  /** Applies only if the write creates the document. */
  readonly ttlMs?: number;
  readonly compact?: boolean;
  /** Makes it a put, or without operations a delete. Within a millisecond, the higher node wins. */
  readonly startsOver?: boolean;
}

export function executionOn(record: KeyRecord, { node = 1, nowMs = 1 }: Options): OperationsExecution {
  const actor = parseActorId(`${String(node).padStart(16, "0")}#1`);
  const dot = { actor, n: maxCounter(record.vectorClock, actor) + 1 };
  const modifiedMs = Math.max(nowMs, newestTimestamp(record) + 1);
  return { dot, nowMs, modifiedMs, originMs: nowMs, endedMs: 0, settings: defaultSettings };
}

let lastId = 1_000;

/** Throws the error code if the operations are rejected. The result has been encoded and decoded. */
export function update(record: KeyRecord, operations: DocumentOperation[], options: Options = {}): KeyRecord {
  const {
    node = 1,
    nowMs = 1,
    id = ++lastId,
    ttlMs = Infinity,
    compact = false,
    startsOver = false,
  } = options;
  const execution = executionOn(record, options);
  const found: DocumentView = startsOver
    ? { cells: [], deadCounters: [], history: undefined, deletedMs: 0, ended: { ms: nowMs, tieBreak: node } }
    : readDocument(record, nowMs);
  const { cells, deadCounters } = compact ? compactCounters(found, nowMs, defaultSettings) : found;
  const { ended } = found;
  const origin = cells.length > 0 ? found.history!.origin : laterInstant(ended, { ms: nowMs, tieBreak: 0 });
  const dated = { ...execution, originMs: origin.ms, endedMs: ended.ms };
  const changed = applyDocumentOperations({ cells, deadCounters }, operations, dated, startsOver ? 2 : 1);
  if (isError(changed)) throw new Error(changed.code);
  const creates = cells.length === 0 && changed.cells.length > 0;
  const history = creates
    ? { origin, expiresAtMs: nowMs + ttlMs, renewableUntilMs: Infinity }
    : found.history;
  const requestHash = String(id).padStart(16, "0");
  const request = { requestHash, stampMs: nowMs, isRetry: false, increments: changed.increments };
  return decodeRecord(
    encodeRecord(writeDocument(record, { ...changed, history, ended, deletedMs: 0, request }, execution)),
  );
}

/** The JSON text that a get returns, or an empty string. */
export function shown(record: KeyRecord, nowMs = 1): string {
  const [document] = visibleValues(record, nowMs, simulatedHash);
  return document === undefined ? "" : decodeUtf8(document.value);
}
