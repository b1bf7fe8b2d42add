import { compareBytes } from "../../../node/core/codec/bytes.ts";
import type { RangeItem } from "../../../node/core/coordinator/types.ts";
import { positionOf } from "../../../node/core/ring/ring.ts";
import { withoutDuplicates, withoutOutranked } from "../../../node/core/version/record.ts";
import { covers, sameDot } from "../../../node/core/version/vector-clock.ts";
import type { Cluster } from "../cluster.ts";
import { bucketAndKey, keyText } from "../workload/bucket.ts";
import type { KnownDot } from "../workload/dot-registry.ts";
import type { ReceivedContext } from "../workload/history.ts";
import { simulatedHash } from "../../support/virtual/world/simulated-hash.ts";
import { mergeAllReplicas, readDurableRecords, rowKeyFor } from "./durable-records.ts";
import { checkRead, hasOwnerLostData, type ReadGuarantee, captureReadGuarantee } from "./reads.ts";
import { isIntactButUndecodable } from "./undecodable-rows.ts";

/** `next` is a cursor of the checker's `PageOrder`. */
export interface Page {
  readonly records: readonly (Pick<RangeItem, "siblings" | "context"> & Parameters<typeof keyText>[0])[];
  readonly next: Uint8Array | undefined;
  readonly unreadable?: number | undefined;
}

/** What a scan or range covers, and in which order. */
export interface PageOrder {
  readonly name: "scan" | "range" | "reverse range";
  readonly keys: readonly string[];
  readonly cursorOf: (key: string) => Uint8Array;
}

export function scanOrder({ scenario: { keys } }: Cluster): PageOrder {
  return { name: "scan", keys, cursorOf: (key) => positionOf(bucketAndKey(key), simulatedHash) };
}

type KeyGuarantees = ReadonlyMap<string, ReadGuarantee & { readonly isUndecodable: boolean }>;

/**
 * Checks one scan or range read. Every returned record must satisfy the same guarantees as a get. A page must include
 * everything that enough owners had for the duration of its request, and the scan as a whole must include
 * everything that they had for the duration of the scan. A page may count a key as `unreadable` instead of returning
 * it, but only if neither R nor a majority of its owners can decode it.
 */
export class ScanChecker {
  readonly #cluster: Cluster;
  readonly #r: number;
  readonly #order: PageOrder;
  readonly #rings: ReadonlySet<string>;
  readonly #initialGuarantees: KeyGuarantees;
  /** The keys that a page has returned, or rightly counted as unreadable. */
  readonly #returnedKeys = new Set<string>();
  /**
   * Values that a node with the wrong cluster time may have skipped as expired. Later pages do not revisit
   * them.
   */
  readonly #hidden = new Set<string>();
  #after: Uint8Array | undefined;

  constructor(cluster: Cluster, r: number, order: PageOrder) {
    this.#order = order;
    this.#cluster = cluster;
    this.#r = r;
    this.#initialGuarantees = this.captureGuarantees();
    this.#rings = cluster.activeRings();
  }

  /** Captures what the next page is guaranteed to include. Must be called before the page is requested. */
  captureGuarantees(): KeyGuarantees {
    const { keys } = this.#order;
    return new Map(
      keys.map((key) => [
        key,
        { ...captureReadGuarantee(this.#cluster, key, this.#r), isUndecodable: this.#isUndecodable(key) },
      ]),
    );
  }

  #isUndecodable(key: string): boolean {
    const { owners } = this.#cluster.preferenceList(key);
    const decoders = owners.filter((owner) => {
      const row = this.#cluster.host(owner).disk.data.rows.get(rowKeyFor(key));
      return row === undefined || !isIntactButUndecodable(row);
    });
    return decoders.length < Math.min(this.#r, Math.floor(owners.length / 2) + 1);
  }

  /** Returns the context of each record that passed the checks, by key. */
  checkPage(
    { records, next, unreadable = 0 }: Page,
    guarantees: KeyGuarantees,
  ): Map<string, ReceivedContext> {
    const cluster = this.#cluster;
    const contexts = new Map<string, ReceivedContext>();
    const { keys, cursorOf } = this.#order;
    let last = this.#after;
    for (const { siblings, context, ...name } of records) {
      const key = keyText(name);
      if (!keys.includes(key) || !this.#isBetween(key, last, next)) {
        cluster.reportViolation("page_missed_durable_item", `${key} was returned twice or out of order`);
        continue;
      }
      last = cursorOf(key);
      this.#returnedKeys.add(key);
      const owners = { ownersResponded: this.#r, ownersTotal: cluster.preferenceList(key).owners.length };
      const result = { kind: "read", siblings, context, ...owners } as const;
      const received = checkRead(cluster, { key, r: this.#r, result, guarantee: guarantees.get(key)! });
      if (received !== undefined) contexts.set(key, received);
    }
    const counted = [...guarantees].filter(
      ([key, { isUndecodable }]) =>
        isUndecodable && this.#isBetween(key, this.#after, next) && !this.#returnedKeys.has(key),
    );
    for (const [key] of counted.slice(0, unreadable)) this.#returnedKeys.add(key);
    // During a membership change, one page does not reveal which owners count, so only `checkComplete` checks
    // for missing keys.
    for (const [key, guarantee] of cluster.changesRing ? [] : guarantees) {
      if (!this.#isBetween(key, this.#after, next) || this.#returnedKeys.has(key)) continue;
      const missed = this.#listLiveWrites(key, guarantee, guarantee.dots);
      if (missed !== "")
        cluster.reportViolation("page_missed_durable_item", `${key}: r=${this.#r}, missing ${missed}`);
    }
    cluster.marks.hit("scan page checked");
    this.#after = next;
    return contexts;
  }

  /** Whether after < key <= through in the order of reading. An undefined bound is an end of the range. */
  #isBetween(key: string, after: Uint8Array | undefined, through: Uint8Array | undefined): boolean {
    const { name, cursorOf } = this.#order;
    const isBehind = (bound: Uint8Array): boolean =>
      compareBytes(cursorOf(key), bound) * (name === "reverse range" ? -1 : 1) > 0;
    return (after === undefined || isBehind(after)) && (through === undefined || !isBehind(through));
  }

  /** Checks the scan after its last page. The ring may have changed in the meantime. */
  checkComplete(): void {
    const cluster = this.#cluster;
    const finalGuarantees = this.captureGuarantees();
    for (const [key, guarantee] of this.#initialGuarantees) {
      if (this.#returnedKeys.has(key)) continue;
      const isDurable = ({ dot }: KnownDot): boolean =>
        finalGuarantees.get(key)!.dots.some((each) => sameDot(each.dot, dot));
      const missed = this.#listLiveWrites(key, guarantee, guarantee.dots.filter(isDurable));
      if (missed !== "")
        cluster.reportViolation("scan_missed_key", `${key}: r=${this.#r}, missing ${missed}`);
    }
    const hasRingChanged = [...cluster.activeRings()].some((ring) => !this.#rings.has(ring));
    cluster.marks.hit(`${this.#order.name} finished${hasRingChanged ? " under a different ring" : ""}`);
  }

  /** Lists the IDs of the given writes that have been neither superseded nor expired. */
  #listLiveWrites(key: string, guarantee: ReadGuarantee, dots: readonly KnownDot[]): string {
    const cluster = this.#cluster;
    if (hasOwnerLostData(cluster, key, guarantee)) return "";
    const union = mergeAllReplicas(cluster.hosts, key);
    const versions = union === undefined ? [] : withoutOutranked(union);
    // A restored disk can still have what GC has purged.
    const purged = cluster.tombstoneGc.vectorClockAt(rowKeyFor(key));
    // An owner may know that a write is a duplicate, although the union has forgotten the attempt that shows it.
    const duplicates = cluster.preferenceList(key).owners.flatMap((owner) => {
      const record = readDurableRecords(cluster.host(owner), key).data;
      return record?.siblings.filter((each) => !withoutDuplicates(record).includes(each)) ?? [];
    });
    return dots
      .filter(({ dot }) => !covers(purged, dot) && !duplicates.some((each) => sameDot(each.dot, dot)))
      .filter(({ dot, tombstone }) => !tombstone && versions.some((each) => sameDot(each.dot, dot)))
      .filter(({ writeId }) => !cluster.expiry.mayHaveExpired(writeId) && !this.#mayBeHidden(writeId))
      .map(({ writeId }) => writeId)
      .join(" ");
  }

  /** As with a get, a node that has just started may have the wrong cluster time (contexts.ts). */
  #mayBeHidden(writeId: string): boolean {
    const { history, expiry } = this.#cluster;
    if (history.write(writeId)?.ttlMs !== undefined && !expiry.isClusterTimeReliable)
      this.#hidden.add(writeId);
    return this.#hidden.has(writeId);
  }
}
