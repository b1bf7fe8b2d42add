import type { AccessStamp } from "../../node/contract/access-types.ts";
import { accessRules, type RuledUser } from "../desired/access-rules.ts";
import { digestOf } from "../desired/digest.ts";
import type { NodeAccess, NodeInquiry } from "../kube/node-inquiry.ts";
import type { AnsweredReport, ObservedState } from "../observe/observed-state.ts";
import { clusterKey } from "./cluster-key.ts";

const DAY_MS = 24 * 60 * 60 * 1_000;

/**
 * Keeps the access document of each cluster. The operator composes the whole document, and changes back what
 * a person changed by hand. Any one node takes it, and tells the others.
 */
export class AccessDocuments {
  readonly #nodes: NodeInquiry;
  /** By cluster: what was wanted when the document was last looked at, and what the nodes call it. */
  readonly #kept = new Map<string, { readonly wanted: string; readonly stamp: AccessStamp }>();
  /** By cluster. After each failure the next node is asked: one full disk must not keep a removed user in. */
  readonly #failures = new Map<string, number>();

  constructor(nodes: NodeInquiry) {
    this.#nodes = nodes;
  }

  /** True if every node that answers has the document. Rejects with DynamoError. */
  async keep(
    { cluster, reports, pods }: ObservedState,
    access: NodeAccess,
    users: readonly RuledUser[],
  ): Promise<boolean> {
    const answered = reports.filter((report) => report.answered);
    const [latest] = answered.toSorted(laterFirst);
    if (latest === undefined) return false;
    const key = clusterKey(cluster);
    const present = latest.status.access;
    const takers = answered.filter(({ status }) => isSame(status.access, present));
    const failures = this.#failures.get(key) ?? 0;
    const taker = takers.toSorted((a, b) => (a.pod < b.pod ? -1 : 1))[failures % takers.length];
    const pod = pods.find(({ metadata }) => metadata?.name === taker?.pod);
    if (pod === undefined) return false;
    const wanted = digestOf({ anonymous: cluster.spec.access.anonymous, users });
    let kept = this.#kept.get(key);
    if (kept?.wanted !== wanted || !isSame(kept.stamp, present)) {
      const node = this.#nodes.at(key, pod, access);
      const { rules, version } = await node.access();
      const [now, tomorrow] = [0, DAY_MS].map((laterMs) => new Date(Date.now() + laterMs).toISOString());
      const next = accessRules(cluster, users, { present: rules, now: now!, tomorrow: tomorrow! });
      const isThere = version === present.version && version > 0 && digestOf(next) === digestOf(rules);
      const stamp = isThere
        ? present
        : await node.setAccess(next, version).catch((error: unknown) => {
            this.#failures.set(key, failures + 1);
            throw error;
          });
      kept = { wanted, stamp };
      this.#kept.set(key, kept);
    }
    const { stamp } = kept;
    return answered.every(({ status }) => isSame(stamp, status.access));
  }

  forget(key: string): void {
    this.#kept.delete(key);
    this.#failures.delete(key);
  }
}

function laterFirst(a: AnsweredReport, b: AnsweredReport): number {
  const [one, other] = [a.status.access, b.status.access];
  return other.version - one.version || (one.hash < other.hash ? 1 : -1);
}

function isSame(one: AccessStamp, other: AccessStamp): boolean {
  return one.version === other.version && one.hash === other.hash;
}
