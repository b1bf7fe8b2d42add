import { MalformedBytes, toHex, tryDecode } from "../codec/bytes.ts";
import { byteString, type Codec, list, md5, struct, text } from "../codec/codec.ts";
import { coreError } from "../errors.ts";
import type { DatabaseName, StoredRow } from "../ports/database.ts";
import type { Observer } from "../ports/events.ts";
import type { StoreError } from "../ports/replica-store.ts";
import { MAX_RECORD_BYTES } from "../version/codec.ts";
import { decodeFully } from "./rows.ts";

/**
 * An undecodable record matches its checksum, but this version cannot decode it or the proposal or log in it. The disk
 * has kept what it was given, by another version or by a bug, so other software may still be able to read the record.
 *
 * Invariants:
 *
 * - An undecodable row stays as it is. `checkRow` gives it a state of its own, for which every command of the writer
 *   changes nothing, and a salvage copies it. Only an administrator can remove it, and its record is saved first.
 * - The node neither serves nor sends the row, and never reports its key as absent. It fails every read and write of
 *   the key, so it counts toward no quorum. Peers have no word for this state, so a list names the row as corrupt.
 * - A record from a peer is used only if it `isDecodable`. Otherwise only the request or row that has it fails.
 */

/** Whether this version can decode the record completely. */
export function isDecodable(record: Uint8Array): boolean {
  return tryDecode(() => decodeFully(record)) !== undefined;
}

/** Why a read or write of an undecodable row fails. Coordinators recognize the text, so it must not change. */
export const UNDECODABLE_ROW = "the stored record is intact, but this node's version cannot decode it";
export const undecodableRow: StoreError = coreError("undecodable_row", UNDECODABLE_ROW);

/** Why a peer's record is refused. */
export const UNDECODABLE_RECORD = "the record cannot be decoded by this node's version";

export interface RowAddress {
  readonly database: DatabaseName;
  readonly position: Uint8Array;
}

/** What a storage thread reports about an undecodable row. `reason` is the decoder's error. */
export interface UndecodableRow extends RowAddress {
  readonly reason: string;
}

/** An undecodable row as it is stored. */
export type RawRow = RowAddress & Pick<StoredRow, "digest" | "record">;

/** The row must be undecodable. */
export function describeUndecodable(database: DatabaseName, { position, record }: StoredRow): UndecodableRow {
  try {
    decodeFully(record);
  } catch (error) {
    if (error instanceof MalformedBytes) return { database, position, reason: error.message };
    throw error;
  }
  throw new RangeError(`the row at ${toHex(position)} can be decoded`);
}

export const rowAddressFields = { database: text<DatabaseName>(8), position: md5 };
export const rawRowCodec: Codec<RawRow> = struct({
  ...rowAddressFields,
  digest: md5,
  record: byteString(MAX_RECORD_BYTES),
});
export const undecodableRowsCodec: Codec<readonly UndecodableRow[]> = list(
  struct({ ...rowAddressFields, reason: text(Infinity) }),
  Infinity,
);

/** Further rows are logged, but listed only when they are found again after others have been removed. */
const MAX_LISTED_ROWS = 4_096;

/** The undecodable rows that this process has come across. */
export class UndecodableRows {
  readonly #observer: Observer;
  readonly #rows = new Map<string, RowAddress>();
  /** The positions, in hex, of the quarantined replicas that are being repaired. */
  readonly #repairing = new Set<string>();

  constructor(observer: Observer) {
    this.#observer = observer;
  }

  get size(): number {
    return this.#rows.size;
  }

  list(): RowAddress[] {
    return [...this.#rows.values()];
  }

  /** Reports the row, unless it is already listed. Returns whether this call has listed it. */
  add({ database, position, reason }: UndecodableRow): boolean {
    if (this.#rows.has(idOf({ database, position }))) return false;
    // Copied, because positions are views into messages.
    const address = { database, position: Uint8Array.from(position) };
    if (this.#rows.size < MAX_LISTED_ROWS) this.#rows.set(idOf(address), address);
    this.#observer.event({ kind: "row_undecodable", database, position: toHex(position), reason });
    return this.#rows.has(idOf(address));
  }

  delete(address: RowAddress): void {
    this.#rows.delete(idOf(address));
  }

  /** Whether the replica is a placeholder or partial because it was quarantined, which says nothing about the disk. */
  isRepairing(position: Uint8Array): boolean {
    return this.#repairing.has(toHex(position));
  }

  repairStarted(position: Uint8Array): void {
    if (this.#repairing.size < MAX_LISTED_ROWS) this.#repairing.add(toHex(position));
  }

  repairFinished(position: Uint8Array): void {
    this.#repairing.delete(toHex(position));
  }
}

function idOf({ database, position }: RowAddress): string {
  return `${database} ${toHex(position)}`;
}
