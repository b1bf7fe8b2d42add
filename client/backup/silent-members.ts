import type { AdminCluster } from "../../node/contract/cluster-types.ts";

const TOLD_MAX = 5;

/**
 * A write that was acknowledged has W copies, each on its owner or on a stand-in. A member hides one of them
 * from a backup in two cases. It is silent at the start, so hints of it or for it are not awaited. Or it is
 * silent when the key is read. W members can hide all copies, also if they are not silent at the same time.
 */
export class SilentMembers {
  readonly #atStart = new Set<string>();
  #most: ReadonlySet<string> = this.#atStart;

  /** For each look before the first page. */
  sawAtStart(cluster: AdminCluster): void {
    for (const name of silentIn(cluster)) this.#atStart.add(name);
  }

  sawLater(cluster: AdminCluster): void {
    const both = new Set([...this.#atStart, ...silentIn(cluster)]);
    if (both.size > this.#most.size) this.#most = both;
  }

  doubts(writeQuorum: number): string[] {
    const { size } = this.#most;
    if (size < writeQuorum) return [];
    const names = [...this.#most].slice(0, TOLD_MAX);
    const others = size > names.length ? ` and ${size - names.length} others` : "";
    return [`${names.join(", ")}${others} did not answer, and may keep writes for others`];
  }
}

function silentIn({ nodes }: AdminCluster): string[] {
  return nodes
    .filter(({ answered, member, state }) => member !== "none" && (!answered || state === "recovering"))
    .map(({ name }) => name);
}
