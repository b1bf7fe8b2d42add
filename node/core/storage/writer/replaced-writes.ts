import { type ActorId, sameDot } from "../../version/vector-clock.ts";
import { boundOfSibling } from "../../version/expiry.ts";
import { newestStamp } from "../../version/latest.ts";
import { type KeyRecord, merge, type Sibling } from "../../version/record.ts";
import { dotOfRetry, isOfRetry } from "../../version/retried-write.ts";

/**
 * The writes that this node has lately seen replaced, so that a retry of one does not bring its value back.
 *
 * A client sends a write again if it gets no answer. The retry can have a dot of its own, and be hidden for a
 * while, say by a netsplit. Meanwhile a reader sees only the first attempt, and replaces it. The reader's
 * context does not name the retry. So a merge would take the retry for a concurrent write when it arrives
 * (docs/explanation/decisions/0002).
 *
 * A retry is dropped only if it is older than what replaced the first attempt. A later one is a new write.
 * Tombstones are not dropped. They show nothing, and a delete that is sent again can itself replace its first
 * attempt.
 *
 * The memory ends with the process, and holds the last REMEMBERED_MAX writes. One owner that remembers is
 * enough: the others take over its coverage.
 */
export class ReplacedWrites {
  /** By retry and position: when the first attempt was replaced, in cluster time. */
  readonly #replacedMs = new Map<string, number>();
  #uncommitted: { readonly position: Uint8Array; readonly sibling: Sibling; readonly byMs: number }[] = [];

  /** A write has changed a record. This counts once it is committed. */
  changed(
    position: Uint8Array,
    { before, after }: { before: KeyRecord; after: KeyRecord },
    overMs: number,
  ): void {
    for (const sibling of before.siblings) {
      if (mayBeRetried(sibling) && boundOfSibling(sibling) > overMs && !hasDot(after, sibling))
        this.#uncommitted.push({ position, sibling, byMs: newestStamp(after) });
    }
  }

  committed(): void {
    for (const { position, sibling, byMs } of this.#uncommitted) {
      this.#replacedMs.set(nameOf(position, dotOfRetry(sibling).actor), byMs);
    }
    this.#uncommitted = [];
    for (const name of this.#replacedMs.keys()) {
      if (this.#replacedMs.size <= REMEMBERED_MAX) break;
      this.#replacedMs.delete(name);
    }
  }

  failed(): void {
    this.#uncommitted = [];
  }

  /**
   * Merges two copies of a record. If the first attempt of a retry was replaced here, or by this merge, the
   * result covers the retry and does not show it.
   */
  merge(position: Uint8Array, left: KeyRecord, right: KeyRecord): KeyRecord {
    const merged = merge(left, right);
    const { siblings } = merged;
    if (siblings.length < 2 || !siblings.some(({ dot }) => isOfRetry(dot))) return merged;
    const replacedNow = new Set<ActorId>();
    for (const sibling of [...left.siblings, ...right.siblings]) {
      if (mayBeRetried(sibling) && !hasDot(merged, sibling)) replacedNow.add(dotOfRetry(sibling).actor);
    }
    const kept = siblings.filter(({ dot: { actor }, modifiedMs }) => {
      const byMs = replacedNow.has(actor)
        ? newestStamp(merged)
        : this.#replacedMs.get(nameOf(position, actor));
      return byMs === undefined || byMs <= modifiedMs;
    });
    return kept.length === siblings.length ? merged : { ...merged, siblings: kept };
  }
}

/** Some 120 bytes each. */
const REMEMBERED_MAX = 2 ** 15;

function nameOf(position: Uint8Array, retry: ActorId): string {
  return `${retry}${String.fromCharCode(...position)}`;
}

function mayBeRetried({ tombstone, requestId, dot }: Sibling): boolean {
  return !tombstone && requestId !== "" && !isOfRetry(dot);
}

function hasDot({ siblings }: KeyRecord, { dot }: Sibling): boolean {
  return siblings.some((each) => sameDot(each.dot, dot));
}
