import { equalsLatin1, fromLatin1, compareBytes } from "../../../node/core/codec/bytes.ts";
import type { CoreEvent } from "../../../node/core/ports/events.ts";
import type { KnownRow } from "../../../node/core/ports/replica-store.ts";
import type { RecordCache } from "../../../node/core/storage/cache.ts";
import type { StoreClient } from "../../../node/core/storage/client.ts";
import { isPartial } from "../../../node/core/storage/rows.ts";
import { type SimulatedDisk, toRowKey } from "../../support/virtual/world/simulated-disk.ts";
import { decodeValidRecord } from "./valid-record.ts";

/**
 * Checks that a digest or a row in the memory of one process is what a read of its disk would return. A damaged row is exempt
 * until the node notices any damage. Clients would rarely show a wrong digest, which needs a second fault to do harm.
 */
export class CachedDigestChecker {
  /** Row keys. */
  readonly unnoticedDamage = new Set<string>();
  readonly #cache: RecordCache;

  constructor(cache: RecordCache, store: StoreClient, disk: SimulatedDisk, report: (detail: string) => void) {
    this.#cache = cache;
    const cachedDigest = cache.cachedDigest.bind(cache);
    const sweep = cache.sweep.bind(cache);
    const coordinate = store.coordinate.bind(store);
    const verifyRows = store.verifyRows.bind(store);
    // The cache learns only from a sweep's result which expired rows it has removed.
    let sweeps = 0;
    cache.sweep = (request) => {
      sweeps += 1;
      return sweep(request).finally(() => (sweeps -= 1));
    };
    cache.cachedDigest = (position) => {
      const [digest, rowKey] = [cachedDigest(position), toRowKey(position)];
      if (digest === undefined || sweeps > 0 || this.unnoticedDamage.has(rowKey)) return digest;
      const problem = findProblem(digest, rowKey, disk);
      if (problem !== undefined) report(`has a digest in memory for a row that ${problem}`);
      return digest;
    };
    store.coordinate = (write, row) => {
      const rowKey = toRowKey(write.position);
      if (row !== undefined && sweeps === 0 && !this.unnoticedDamage.has(rowKey)) {
        const problem = findRowProblem(row, rowKey, disk);
        if (problem !== undefined) report(`applies a put to a row in memory that ${problem}`);
      }
      return coordinate(write, row);
    };
    store.verifyRows = async (query) => {
      const read = await verifyRows(query);
      if (read.kind === "read" && read.invalidLeaves.length > 0) this.#onDamageNoticed();
      return read;
    };
  }

  onEvent(event: CoreEvent): void {
    if (event.kind === "row_corrupt" && event.database === "data") this.#onDamageNoticed();
  }

  #onDamageNoticed(): void {
    for (const rowKey of this.unnoticedDamage) {
      this.unnoticedDamage.delete(rowKey);
      this.#cache.cachedDigest(fromLatin1(rowKey));
    }
  }
}

function findRowProblem(known: KnownRow, rowKey: string, disk: SimulatedDisk): string | undefined {
  const row = disk.data.rows.get(rowKey);
  if (known === "absent") return row && "is absent, although its disk has one";
  const problem = findProblem(known.digest, rowKey, disk);
  return (
    problem ?? (equalsLatin1(known.localActor, row!.localActor) ? undefined : "has another actor on its disk")
  );
}

function findProblem(digest: Uint8Array, rowKey: string, { data, hints }: SimulatedDisk): string | undefined {
  const [row, hint] = [data.rows.get(rowKey), hints.rows.get(rowKey)];
  if (row === undefined) return "is not on its disk";
  if (decodeValidRecord(row) === undefined || isPartial(row)) return "is corrupt or partial";
  if (compareBytes(row.digest, digest) !== 0) return "has another digest on its disk";
  return hint && decodeValidRecord(hint) && "a read would merge with a hint";
}
