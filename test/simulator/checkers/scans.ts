import type { PageResult } from "../../../node/core/coordinator/types.ts";
import { positionOf } from "../../../node/core/ring/ring.ts";
import { compareBytes } from "../../../node/core/version/record.ts";
import { sameDot } from "../../../node/core/version/vector-clock.ts";
import type { Cluster } from "../cluster.ts";
import { BUCKET } from "../workload/bucket.ts";
import { keyText, type KnownDot } from "../workload/dot-registry.ts";
import { simulatedHash } from "../world/simulated-hash.ts";
import { mergeAllReplicas } from "./durable-records.ts";
import { checkRead, hasOwnerLostData, type ReadGuarantee, captureReadGuarantee } from "./reads.ts";

type Page = Extract<PageResult, { kind: "page" }>;
type KeyGuarantees = ReadonlyMap<string, ReadGuarantee>;

/**
 * Checks one scan. Every returned record must satisfy the same guarantees as a get. A page must include
 * everything that enough owners had for the duration of its request, and the scan as a whole must include
 * everything that they had for the duration of the scan.
 */
export class ScanChecker {
  readonly #cluster: Cluster;
  readonly #r: number;
  readonly #rings: ReadonlySet<string>;
  readonly #initialGuarantees: KeyGuarantees;
  readonly #returnedKeys = new Set<string>();
  /**
   * Values that a node with the wrong cluster time may have skipped as expired. Later pages do not revisit
   * them.
   */
  readonly #hidden = new Set<string>();
  #after: Uint8Array = new Uint8Array(16);

  constructor(cluster: Cluster, r: number) {
    this.#cluster = cluster;
    this.#r = r;
    this.#initialGuarantees = this.captureGuarantees();
    this.#rings = activeRingHashes(cluster);
  }

  /** Captures what the next page is guaranteed to include. Must be called before the page is requested. */
  captureGuarantees(): KeyGuarantees {
    const { keys } = this.#cluster.scenario;
    return new Map(keys.map((key) => [key, captureReadGuarantee(this.#cluster, key, this.#r)]));
  }

  checkPage({ records, next }: Page, guarantees: KeyGuarantees): void {
    const cluster = this.#cluster;
    const pageEnd = next ?? new Uint8Array(16).fill(0xff);
    let last = this.#after;
    for (const { key: name, siblings, context } of records) {
      const key = keyText(name);
      const position = keyPosition(key);
      if (compareBytes(position, last) <= 0 || compareBytes(position, pageEnd) > 0)
        cluster.reportViolation("page_missed_durable_item", `${key} was returned twice or out of order`);
      last = position;
      this.#returnedKeys.add(key);
      const owners = { ownersResponded: this.#r, ownersTotal: cluster.preferenceList(key).owners.length };
      const result = { kind: "read", siblings, context, ...owners } as const;
      checkRead(cluster, { key, r: this.#r, result, guarantee: guarantees.get(key)! });
    }
    // During a membership change, one page does not reveal which owners count, so only `checkComplete` checks
    // for missing keys.
    for (const [key, guarantee] of cluster.changesRing ? [] : guarantees) {
      const position = keyPosition(key);
      if (compareBytes(position, this.#after) <= 0 || compareBytes(position, pageEnd) > 0) continue;
      if (this.#returnedKeys.has(key)) continue;
      const missed = this.#listLiveWrites(key, guarantee, guarantee.dots);
      if (missed !== "")
        cluster.reportViolation("page_missed_durable_item", `${key}: r=${this.#r}, missing ${missed}`);
    }
    cluster.marks.hit("scan page checked");
    this.#after = pageEnd;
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
    const hasRingChanged = [...activeRingHashes(cluster)].some((ring) => !this.#rings.has(ring));
    cluster.marks.hit(hasRingChanged ? "scan finished under a different ring" : "scan finished");
  }

  /** Lists the IDs of the given writes that have been neither superseded nor expired. */
  #listLiveWrites(key: string, guarantee: ReadGuarantee, dots: readonly KnownDot[]): string {
    const cluster = this.#cluster;
    if (hasOwnerLostData(cluster, key, guarantee)) return "";
    const union = mergeAllReplicas(cluster.hosts, key);
    return dots
      .filter(({ dot, tombstone }) => !tombstone && union?.siblings.some((each) => sameDot(each.dot, dot)))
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

function activeRingHashes(cluster: Cluster): ReadonlySet<string> {
  return new Set(cluster.changesRing ? cluster.hostsByActiveRing().map(({ node }) => node!.ring.hash()) : []);
}

function keyPosition(key: string): Uint8Array {
  return positionOf({ bucket: BUCKET, key: new TextEncoder().encode(key) }, simulatedHash);
}
