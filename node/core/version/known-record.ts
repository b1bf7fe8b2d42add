import { latin1Of, bytesOfLatin1 } from "../bytes/latin1.ts";
import type { Hash } from "../ports/world.ts";
import { contextOfMiss, type ContextScope, sealContext, shownBy } from "./context.ts";
import { latestValue } from "./latest.ts";
import { isTombstone, type KeyRecord, type Sibling, visibleSiblings } from "./record.ts";
import { decodeRecord } from "./record-codec.ts";

/** What a get shows of a record. */
export interface ShownRecord {
  readonly siblings: readonly Pick<Sibling, "dot" | "value" | "contentType" | "modifiedMs" | "lifetime">[];
  readonly context: Uint8Array;
  /** Only tombstones are left. A key whose values have expired is not deleted. */
  readonly isDeleted: boolean;
}

/**
 * The bytes of a record, and what a get shows of them. The record cache keeps this object with its context,
 * so a get of a hot key hashes nothing. Each get decodes the record: its objects would take as much memory
 * as a value of 1 KiB.
 */
export class KnownRecord {
  readonly bytes: Uint8Array;
  readonly #isKept: boolean;
  /** The context as Latin-1, and what it depends on besides the record. Empty before the first get. */
  #context = "";
  #keyId = 0;
  #clusterId = "";
  #isLatest = false;

  /** `isKept`: it outlives its request, so it remembers its context. Then `bytes` has 64 KiB at most. */
  constructor(bytes: Uint8Array, { isKept = false } = {}) {
    this.bytes = bytes;
    this.#isKept = isKept;
  }

  /** Throws MalformedBytes. */
  decode(): KeyRecord {
    return decodeRecord(this.bytes);
  }

  /**
   * `scope` must be that of the record's key. `nowMs`: cluster time. `isLatest`: as a bucket with
   * `conflicts: "latest"` shows it (latest.ts). Throws MalformedBytes.
   */
  show(scope: ContextScope, hash: Hash, nowMs: number, isLatest = false): ShownRecord {
    const record = this.decode();
    const siblings = isLatest ? latestValue(record, nowMs) : visibleSiblings(record, nowMs);
    const context =
      isLatest && siblings.length === 0
        ? sealContext(contextOfMiss(shownBy(record, true), nowMs), scope, hash)
        : this.#contextOf(record, scope, hash, isLatest);
    return { siblings, context, isDeleted: isTombstone(record) };
  }

  #contextOf(record: KeyRecord, scope: ContextScope, hash: Hash, isLatest: boolean): Uint8Array {
    const keyId = hash.currentKeyId();
    const isSame =
      this.#keyId === keyId && this.#clusterId === scope.clusterId && this.#isLatest === isLatest;
    if (this.#context !== "" && isSame) return bytesOfLatin1(this.#context);
    const context = sealContext(shownBy(record, isLatest), scope, hash);
    if (!this.#isKept) return context;
    this.#context = latin1Of(context);
    this.#keyId = keyId;
    this.#clusterId = scope.clusterId;
    this.#isLatest = isLatest;
    return context;
  }
}
