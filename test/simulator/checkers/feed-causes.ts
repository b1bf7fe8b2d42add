import type { NodeId } from "../../../node/core/node-id.ts";
import { compareRings, type Ring, survivorsOf } from "../../../node/core/ring/ring.ts";

/** Each of these can expire every cursor. A node may notice it much later, so its time does not matter. */
type Cause = "turned off" | "corrupt" | "rolled back" | "new generation" | "rejoined with data";

interface FeedCausesDeps {
  readonly loop: { readonly nowMs: number };
  readonly trace: (line: string) => void;
  /** Whether the seed has lowered the size limit of the logs, so that they are trimmed. */
  readonly trimsLogs: boolean;
}

/** Records the events for which the cursor of a change feed may expire (docs/watches-and-feeds.md#when-a-cursor-expires). */
export class FeedCauses {
  readonly #deps: FeedCausesDeps;
  /** When a member has lost its disk, has left or was forgotten. */
  readonly #lossesMs: number[] = [];
  #hasCause: boolean;
  /** The latest ring, and the one that each node had last. */
  #ring: Ring | undefined;
  readonly #ringOf = new Map<NodeId, Ring>();
  #ownersChangedMs = -Infinity;

  constructor(deps: FeedCausesDeps) {
    this.#deps = deps;
    this.#hasCause = deps.trimsLogs;
  }

  record(cause: Cause): void {
    this.#deps.trace(`cursors may expire: ${cause}`);
    this.#hasCause = true;
  }

  onLogLost(): void {
    this.#lossesMs.push(this.#deps.loop.nowMs);
  }

  /** @param hasData whether the node that has installed the ring has rows, or the remains of a log */
  onRingInstalled(ring: Ring, node: NodeId, hasData: boolean): void {
    const previous = this.#ringOf.get(node);
    this.#ringOf.set(node, ring);
    const isIn = (each: Ring | undefined, id: NodeId): boolean =>
      survivorsOf(each).some((member) => member.id === id);
    if (previous !== undefined && !isIn(previous, node) && isIn(ring, node) && hasData)
      this.record("rejoined with data");
    // A node that has lost ring.json can get one from before the feed was turned on.
    if (hasFeed(previous) && !hasFeed(ring)) this.record("turned off");
    const before = this.#ring;
    if (before !== undefined && ring.generation > before.generation) this.record("new generation");
    if (before !== undefined && compareRings(ring, before) <= 0) return;
    this.#ring = ring;
    if (before === undefined) return;
    for (const { id } of survivorsOf(before)) if (!isIn(ring, id)) this.onLogLost();
    if (ownerCount(ring) !== ownerCount(before)) this.#ownersChangedMs = this.#deps.loop.nowMs;
  }

  countLostLogs(sinceMs: number): number {
    return this.#lossesMs.filter((atMs) => atMs >= sinceMs).length;
  }

  /** For a cursor that began or last caught up at this time. */
  mayExpire(sinceMs: number, downAtStart: number): boolean {
    const lost = downAtStart + this.countLostLogs(sinceMs);
    const spare = this.#ownersChangedMs >= sinceMs ? 0 : Math.floor(ownerCount(this.#ring!) / 2);
    return this.#hasCause || lost > spare;
  }
}

function hasFeed(ring: Ring | undefined): boolean {
  return ring?.buckets?.some(({ changesSeconds }) => changesSeconds !== undefined) === true;
}

function ownerCount({ parameters, members }: Ring): number {
  return Math.min(parameters.replicas, members.length);
}
