import type { AdminRing } from "../../../common/api/admin.ts";

/**
 * Infers the results of ring changes from the rings that nodes report. Rings are observed in any order, and
 * some are never observed.
 */
export interface ChangeCounts {
  /** Changes that the cluster agreed to start. */
  readonly started: number;
  /** Changes that reached the cutover, after which reads go to the new owners. */
  readonly cutover: number;
  readonly completed: number;
  /** Changes that were canceled before the cutover. */
  readonly canceled: number;
}

type Phase = "started" | "cutover" | "completed" | "canceled";

interface ActiveChange {
  readonly changeId: string;
  readonly joining: readonly string[];
  readonly leaving: readonly string[];
}

export class RingChangeTracker {
  readonly #phases = new Map<string, Phase>();
  #latest: AdminRing | undefined;
  #active: ActiveChange | undefined;

  /** The latest ring that any node has reported. */
  get latest(): AdminRing | undefined {
    return this.#latest;
  }

  /** Records that a node accepted the change, possibly before any ring shows it. */
  markStarted(changeId: string): void {
    if (!this.#phases.has(changeId)) this.#phases.set(changeId, "started");
  }

  observe(ring: AdminRing): void {
    if (this.#latest !== undefined && !isLater(ring, this.#latest)) return;
    const previous = this.#active;
    if (previous !== undefined && previous.changeId !== ring.change?.changeId)
      this.#phases.set(previous.changeId, isCompleted(ring, previous) ? "completed" : "canceled");
    this.#latest = ring;
    this.#active = getActiveChange(ring);
    if (ring.change === null) return;
    this.markStarted(ring.change.changeId);
    if (ring.change.phase === "cutover") this.#phases.set(ring.change.changeId, "cutover");
  }

  counts(): ChangeCounts {
    const phases = [...this.#phases.values()];
    const count = (...counted: Phase[]): number => phases.filter((phase) => counted.includes(phase)).length;
    return {
      started: phases.length,
      cutover: count("cutover", "completed"),
      completed: count("completed"),
      canceled: count("canceled"),
    };
  }
}

export function isLater(
  one: Pick<AdminRing, "generation" | "epoch">,
  other: Pick<AdminRing, "generation" | "epoch">,
): boolean {
  return (
    one.generation > other.generation || (one.generation === other.generation && one.epoch > other.epoch)
  );
}

function getActiveChange({ change, members }: AdminRing): ActiveChange | undefined {
  if (change === null) return undefined;
  const inState = (state: string): string[] =>
    members.flatMap((each) => (each.state === state ? each.id : []));
  return { changeId: change.changeId, joining: inState("joining"), leaving: inState("leaving") };
}

/**
 * Whether the ring reflects the completed change. Joining nodes are ignored because they belong to the next
 * change.
 */
function isCompleted({ members }: AdminRing, { joining, leaving }: ActiveChange): boolean {
  const settled = new Set(members.flatMap(({ id, state }) => (state === "joining" ? [] : id)));
  return joining.every((id) => settled.has(id)) && !leaving.some((id) => settled.has(id));
}
