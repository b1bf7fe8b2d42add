import type { NodeId } from "../../../node/core/node-id.ts";
import type { SubmittedChange } from "../../../node/core/reconfig/changes.ts";
import type { Ring } from "../../../node/core/ring/ring.ts";
import type { Cluster } from "../cluster.ts";
import { SeededRandom } from "../world/seeded-random.ts";

/**
 * Requests membership changes. Like an administrator or the operator, it plans each one from the receiving
 * node's ring.
 */
export class RingChanger {
  readonly #cluster: Cluster;
  #changes = 0;

  constructor(cluster: Cluster) {
    this.#cluster = cluster;
  }

  ask(at: NodeId, choice: number): void {
    const { node } = this.#cluster.host(at);
    const ring = node?.ring.current();
    if (node === undefined || ring === undefined) return;
    const luck = SeededRandom.ofSeed(choice).fork("change", at);
    const settings = luck.fork("bucket settings");
    if (settings.chance(CONFIGURED)) {
      const buckets = [{ name: "some", ttlSeconds: 1 + settings.below(1_000) }];
      void node.ringChanges.configure({ epoch: ring.epoch, buckets });
    }
    if (ring.change !== null) {
      if (luck.chance(CANCELLED)) void node.ringChanges.cancel(ring.change.changeId);
      return;
    }
    const change = drawChange(this.#cluster, ring, luck);
    if (change === undefined) return;
    this.#cluster.trace.line(
      this.#cluster.loop.nowMs,
      `${at.slice(-2)} is asked for ${change.type} +${names(change.joining)} -${names(change.leaving)}`,
    );
    void node.ringChanges.submit({ changeId: `change-${++this.#changes}`, ...change });
  }
}

/**
 * Generates a join, leave or replacement of one or two nodes. Returns undefined if the chosen type is
 * impossible.
 */
export function drawChange(
  { hosts }: Cluster,
  ring: Ring,
  luck: SeededRandom,
): Omit<SubmittedChange, "changeId"> | undefined {
  const members = ring.members.map(({ id }) => id);
  const spares = hosts.map(({ id }) => id).filter((id) => !members.includes(id));
  const type = luck.pick(["join", "join", "leave", "leave", "replace"] as const);
  const most = type === "join" ? spares.length : type === "leave" ? members.length - 1 : spares.length;
  const count = Math.min(1 + luck.below(2), most);
  if (count === 0) return undefined;
  const joining = type === "leave" ? [] : luck.shuffled(spares).slice(0, count);
  const leaving = type === "join" ? [] : luck.shuffled(members).slice(0, count);
  return { type, joining, leaving, epoch: ring.epoch };
}

/** The probability that the bucket settings are changed concurrently. */
const CONFIGURED = 0.2;

/** The probability that a request cancels the change in progress, if there is one. */
const CANCELLED = 0.25;

function names(ids: readonly NodeId[]): string {
  return ids.map((id) => id.slice(-2)).join(",");
}
