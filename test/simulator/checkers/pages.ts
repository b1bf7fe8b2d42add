import type { PageResult } from "../../../node/core/coordinator/types.ts";
import { positionOf } from "../../../node/core/ring/ring.ts";
import { compareBytes } from "../../../node/core/version/record.ts";
import { sameDot } from "../../../node/core/version/vector-clock.ts";
import type { Cluster } from "../cluster.ts";
import { BUCKET } from "../workload/bucket.ts";
import { keyText, type KnownDot } from "../workload/dot-registry.ts";
import { simulatedHash } from "../world/simulated-hash.ts";
import { unionOfCopies } from "./durable-copies.ts";
import { checkRead, ownerLostCopies, type Promised, promisedDots } from "./reads.ts";

type Page = Extract<PageResult, { kind: "page" }>;
type PromisedKeys = ReadonlyMap<string, Promised>;

/**
 * Checks one scan. Every returned record must satisfy the same guarantees as a get. A page must include
 * everything that enough owners had for the duration of its request, and the scan as a whole must include
 * everything that they had for the duration of the scan.
 */
export class ScanCheck {
  readonly #cluster: Cluster;
  readonly #r: number;
  readonly #rings: ReadonlySet<string>;
  readonly #before: PromisedKeys;
  readonly #listed = new Set<string>();
  /**
   * Values that a node with the wrong cluster time may have skipped as expired. Later pages do not revisit
   * them.
   */
  readonly #hidden = new Set<string>();
  #after: Uint8Array = new Uint8Array(16);

  constructor(cluster: Cluster, r: number) {
    this.#cluster = cluster;
    this.#r = r;
    this.#before = this.promised();
    this.#rings = ringsOf(cluster);
  }

  /** Captures what the next page is guaranteed to include. Must be called before the page is requested. */
  promised(): PromisedKeys {
    const { keys } = this.#cluster.scenario;
    return new Map(keys.map((key) => [key, promisedDots(this.#cluster, key, this.#r)]));
  }

  page({ records, next }: Page, promised: PromisedKeys): void {
    const cluster = this.#cluster;
    const through = next ?? new Uint8Array(16).fill(0xff);
    let last = this.#after;
    for (const { key: name, siblings, context } of records) {
      const key = keyText(name);
      const position = placeOn(key);
      if (compareBytes(position, last) <= 0 || compareBytes(position, through) > 0)
        cluster.violated("page_missed_durable_item", `${key} is listed twice, or not in its place`);
      last = position;
      this.#listed.add(key);
      const owners = { ownersAnswered: this.#r, ownersTotal: cluster.preferenceList(key).owners.length };
      const outcome = { kind: "read", siblings, context, ...owners } as const;
      checkRead(cluster, { key, r: this.#r, outcome, promised: promised.get(key)! });
    }
    // During a membership change, one page does not reveal which owners count, so only `checkComplete` checks
    // for missing keys.
    for (const [key, known] of cluster.changesRing ? [] : promised) {
      const position = placeOn(key);
      if (compareBytes(position, this.#after) <= 0 || compareBytes(position, through) > 0) continue;
      if (this.#listed.has(key)) continue;
      const missed = this.#stillThere(key, known, known.dots);
      if (missed !== "") cluster.violated("page_missed_durable_item", `${key}: r=${this.#r}, no ${missed}`);
    }
    cluster.marks.hit("page checked");
    this.#after = through;
  }

  /** Checks the scan after its last page. The ring may have changed in the meantime. */
  ended(): void {
    const cluster = this.#cluster;
    const now = this.promised();
    for (const [key, known] of this.#before) {
      if (this.#listed.has(key)) continue;
      const isKept = ({ dot }: KnownDot): boolean =>
        now.get(key)!.dots.some((each) => sameDot(each.dot, dot));
      const missed = this.#stillThere(key, known, known.dots.filter(isKept));
      if (missed !== "") cluster.violated("scan_missed_key", `${key}: r=${this.#r}, no ${missed}`);
    }
    const isOtherRing = [...ringsOf(cluster)].some((ring) => !this.#rings.has(ring));
    cluster.marks.hit(isOtherRing ? "scan ended under another ring" : "scan ended");
  }

  /** Lists the IDs of the given writes that have been neither superseded nor expired. */
  #stillThere(key: string, known: Promised, dots: readonly KnownDot[]): string {
    const cluster = this.#cluster;
    if (ownerLostCopies(cluster, key, known)) return "";
    const union = unionOfCopies(cluster.hosts, key);
    return dots
      .filter(({ dot, tombstone }) => !tombstone && union?.siblings.some((each) => sameDot(each.dot, dot)))
      .filter(({ writeId }) => !cluster.ends.mayHaveEnded(writeId) && !this.#mayBeHidden(writeId))
      .map(({ writeId }) => writeId)
      .join(" ");
  }

  /** As with a get, a node that has just started may have the wrong cluster time (contexts.ts). */
  #mayBeHidden(writeId: string): boolean {
    const { history, ends } = this.#cluster;
    if (history.write(writeId)?.ttlMs !== undefined && !ends.isTimeKnown) this.#hidden.add(writeId);
    return this.#hidden.has(writeId);
  }
}

function ringsOf(cluster: Cluster): ReadonlySet<string> {
  return new Set(cluster.changesRing ? cluster.servedRings().map(({ node }) => node!.ring.hash()) : []);
}

function placeOn(key: string): Uint8Array {
  return positionOf({ bucket: BUCKET, key: new TextEncoder().encode(key) }, simulatedHash);
}
