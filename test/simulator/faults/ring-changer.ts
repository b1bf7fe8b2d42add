import type { NodeId } from "../../../node/core/node-id.ts";
import type { SubmittedChange } from "../../../node/core/reconfig/changes.ts";
import type { Ring } from "../../../node/core/ring/ring.ts";
import type { Cluster } from "../cluster.ts";
import { SeededRandom } from "../../support/seeded-random.ts";

/**
 * Requests membership changes. Like an administrator or the operator, it plans each one from the receiving
 * node's ring.
 */
export class RingChanger {
  readonly #cluster: Cluster;
  #changeCount = 0;

  constructor(cluster: Cluster) {
    this.#cluster = cluster;
  }

  request(nodeId: NodeId, choice: number): void {
    const { node } = this.#cluster.host(nodeId);
    const ring = node?.ring.current();
    if (node === undefined || ring === undefined || this.#cluster.isDestroyed(nodeId)) return;
    const random = SeededRandom.fromSeed(choice).fork("change", nodeId);
    const settingsRandom = random.fork("bucket settings");
    if (settingsRandom.chance(CONFIGURE_PROBABILITY)) {
      const others = (ring.buckets ?? []).filter(({ name }) => name !== "some");
      const buckets = [...others, { name: "some", ttlSeconds: 1 + settingsRandom.below(1_000) }];
      void node.ringChanges.configure({ epoch: ring.epoch, buckets });
    }
    if (ring.change !== null) {
      if (random.chance(CANCEL_PROBABILITY)) void node.ringChanges.cancel(ring.change.changeId);
      return;
    }
    const change = generateChange(this.#cluster, ring, random);
    if (change === undefined) return;
    this.#cluster.trace.line(
      this.#cluster.loop.nowMs,
      `${nodeId.slice(-2)} receives change request ${change.type} +${shortIds(change.joining)} ` +
        `-${shortIds(change.leaving)}`,
    );
    void node.ringChanges.submit({ changeId: `change-${++this.#changeCount}`, ...change });
  }
}

/**
 * Generates a join, leave or replacement of one or two nodes. Returns undefined if the chosen type is
 * impossible.
 */
export function generateChange(
  { hosts }: Cluster,
  ring: Ring,
  random: SeededRandom,
): Omit<SubmittedChange, "changeId"> | undefined {
  const members = ring.members.map(({ id }) => id);
  const unjoinedNodes = hosts.map(({ id }) => id).filter((id) => !members.includes(id));
  const type = random.pick(["join", "join", "leave", "leave", "replace"] as const);
  const maxCount =
    type === "join" ? unjoinedNodes.length : type === "leave" ? members.length - 1 : unjoinedNodes.length;
  const count = Math.min(1 + random.below(2), maxCount);
  if (count === 0) return undefined;
  const joining = type === "leave" ? [] : random.shuffled(unjoinedNodes).slice(0, count);
  const leaving = type === "join" ? [] : random.shuffled(members).slice(0, count);
  return { type, joining, leaving, epoch: ring.epoch };
}

/** The probability that the bucket settings are changed concurrently. */
const CONFIGURE_PROBABILITY = 0.2;

/** The probability that a request cancels the change in progress, if there is one. */
const CANCEL_PROBABILITY = 0.25;

function shortIds(ids: readonly NodeId[]): string {
  return ids.map((id) => id.slice(-2)).join(",");
}
