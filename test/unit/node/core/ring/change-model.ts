import type { NodeId } from "../../../../../node/core/node-id.ts";
import {
  endBlockers,
  cutoverBlockers,
  computeMoves,
  type PartitionMove,
  transferSources,
} from "../../../../../node/core/reconfig/transitions.ts";
import { type PartitionRoutes, computeRoutes } from "../../../../../node/core/ring/preference-list.ts";
import { fence, isAdmitted, type Ring } from "../../../../../node/core/ring/ring.ts";
import { join, leave, replace } from "../reconfig/change-fixtures.ts";
import { makeBeginStep, mustApplyStep } from "../reconfig/step-fixtures.ts";
import { member, makeMembers, makeRing, ringStoreId } from "../../../../support/virtual/ring-fixtures.ts";
import { SeededRandom } from "../../../../support/seeded-random.ts";

/**
 * Models the quorums of one partition during a ring change:
 *
 * - Every node has an epoch and a set of writes. Coordinators plan with their own epoch.
 * - Messages are delayed or lost.
 * - Ring stores are lost. Such a node may learn any ring from its peers. It is recovering, so it serves no
 *   reads until it is admitted.
 * - Each step of the change is taken as soon as node/core/reconfig/transitions.ts allows it.
 *
 * Invariant: a read that starts after a write was acknowledged finds that write.
 */
export interface ChangeRules {
  readonly computeRoutes: typeof computeRoutes;
  readonly fence: typeof fence;
  readonly isAdmitted: typeof isAdmitted;
  readonly transferSources: typeof transferSources;
  readonly cutoverBlockers: typeof cutoverBlockers;
  readonly endBlockers: typeof endBlockers;
}

export const RULES: ChangeRules = {
  computeRoutes,
  fence,
  isAdmitted,
  transferSources,
  cutoverBlockers,
  endBlockers,
};

interface Replica {
  epoch: number;
  /** How many ring stores it has lost. */
  lostStores: number;
  /** True on the side of a network partition that newer rings do not reach. */
  isPartitioned: boolean;
  readonly writes: Set<number>;
}

interface Operation {
  readonly ring: Ring;
  readonly routes: PartitionRoutes;
  /** The write, or undefined for a read. */
  readonly write: number | undefined;
  readonly responded: Set<NodeId>;
  readonly found: Set<number>;
  /** For a read, the writes that had been acknowledged when it started. */
  readonly expected: ReadonlySet<number>;
  isDone: boolean;
}

const W = 2;
const R = 2;
const STEPS = 400;

/** Returns a description of the first read that missed a write, if any, and whether the change ended. */
export function runChange(
  seed: number,
  rules: ChangeRules = RULES,
): { missed: string | undefined; hasEnded: boolean } {
  return new ChangeRun(seed, rules).run();
}

class ChangeRun {
  readonly #random: SeededRandom;
  readonly #rules: ChangeRules;
  readonly #rings: Ring[];
  readonly #moves: readonly PartitionMove[];
  readonly #partition: number;
  readonly #replicas = new Map<NodeId, Replica>();
  readonly #synced = new Map<NodeId, Set<NodeId>>();
  readonly #acknowledged = new Set<number>();
  readonly #messages: { to: NodeId; operation: Operation }[] = [];
  readonly #routes = new Map<Ring, readonly PartitionRoutes[]>();
  /** The weights of the step kinds vary between runs, because no single mix reaches every state. */
  readonly #weights: readonly number[];
  readonly #staleBias: number;
  readonly #losesStores: boolean;
  #written = 0;
  #missed: string | undefined;

  constructor(seed: number, rules: ChangeRules) {
    this.#random = SeededRandom.fromSeed(seed);
    this.#rules = rules;
    this.#losesStores = seed % 4 === 1;
    this.#weights = [1, 1, 8, 1, 2, 1].map((weight) => weight * (0.05 + this.#random.unit() ** 2));
    this.#staleBias = this.#random.unit();
    const members = makeMembers(4);
    const stable = makeRing({ members, partitions: 8 });
    const requests = [
      join(member(4)),
      leave(member(1)),
      replace([member(1)], [member(4)]),
      join(member(4), member(5)),
    ];
    const transfer = mustApplyStep(stable, makeBeginStep(stable, requests[this.#below(requests.length)]!));
    this.#rings = [stable, transfer];
    const moves = computeMoves(transfer);
    const move = moves[this.#below(moves.length)]!;
    this.#moves = [move];
    this.#partition = move.partition;
    for (const { id } of transfer.members)
      this.#replicas.set(id, { epoch: stable.epoch, lostStores: 0, isPartitioned: false, writes: new Set() });
    if (this.#losesStores)
      this.#replicas.get(move.before[this.#below(move.before.length)]!)!.isPartitioned = true;
  }

  run(): { missed: string | undefined; hasEnded: boolean } {
    for (let i = 0; i < STEPS && this.#missed === undefined; i++) this.#step();
    const hasCutOver = this.#rings.some(({ change }) => change?.phase === "cutover");
    return { missed: this.#missed, hasEnded: hasCutOver && this.#latest.change === null };
  }

  #step(): void {
    if (this.#losesStores) {
      const roll = this.#random.unit();
      if (roll < 0.01) return this.#loseStore();
      if (roll < 0.02) return this.#admit();
      if (roll < 0.025) return this.#heal();
    }
    const [write, read, deliver, install, sync] = this.#weights as [number, number, number, number, number];
    let roll = this.#random.unit() * this.#weights.reduce((sum, weight) => sum + weight, 0);
    if ((roll -= write) < 0) this.#begin(this.#written++);
    else if ((roll -= read) < 0) this.#begin(undefined);
    else if ((roll -= deliver) < 0) this.#deliver();
    else if ((roll -= install) < 0) this.#install();
    else if ((roll -= sync) < 0) this.#sync();
    else this.#decide();
  }

  #begin(write: number | undefined): void {
    const ring = this.#ringOf(this.#someEpoch());
    const routes = this.#routesBy(ring);
    const operation: Operation = {
      ring,
      routes,
      write,
      responded: new Set(),
      found: new Set(),
      expected: write === undefined ? new Set(this.#acknowledged) : new Set(),
      isDone: false,
    };
    const targets =
      write === undefined ? routes.read.owners : new Set(routes.writeSets.flatMap(({ owners }) => owners));
    for (const to of targets) if (this.#random.unit() < 0.85) this.#messages.push({ to, operation });
  }

  /** Returns a random node's epoch. Some runs are biased toward the lowest one. */
  #someEpoch(): number {
    const epochs = this.#latest.members.map(({ id }) => this.#replicas.get(id)!.epoch);
    return this.#random.unit() < this.#staleBias ? Math.min(...epochs) : epochs[this.#below(epochs.length)]!;
  }

  #deliver(): void {
    if (this.#messages.length === 0) return;
    const index = this.#below(this.#messages.length);
    const [{ to, operation }] = this.#messages.splice(index, 1) as [{ to: NodeId; operation: Operation }];
    const replica = this.#replicas.get(to)!;
    const decision = this.#rules.fence(this.#ringOf(replica.epoch), operation.ring);
    if (decision === "outdated" || (decision === "fetch" && replica.isPartitioned)) return;
    if (decision === "fetch") replica.epoch = operation.ring.epoch;
    const ring = this.#ringOf(replica.epoch);
    const isMember = ring.members.some(({ id }) => id === to);
    if (!isMember) return;
    const rule = operation.write === undefined ? isAdmitted : this.#rules.isAdmitted;
    if (!rule(ring, to, ringStoreId(to, replica.lostStores))) return;
    if (operation.write !== undefined) replica.writes.add(operation.write);
    else for (const write of replica.writes) operation.found.add(write);
    operation.responded.add(to);
    if (!operation.isDone) this.#settle(operation);
  }

  #settle(operation: Operation): void {
    const { routes, responded, write } = operation;
    const has = (set: readonly NodeId[], quorum: number): boolean =>
      set.filter((id) => responded.has(id)).length >= quorum;
    if (write !== undefined) {
      if (!routes.writeSets.every(({ owners }) => has(owners, W))) return;
      this.#acknowledged.add(write);
    } else {
      if (!has(routes.read.owners, R)) return;
      const lost = [...operation.expected].find((expected) => !operation.found.has(expected));
      if (lost !== undefined) this.#missed = `read at epoch ${operation.ring.epoch} missed write ${lost}`;
    }
    operation.isDone = true;
  }

  #install(): void {
    const ids = [...this.#replicas.keys()];
    const replica = this.#replicas.get(ids[this.#below(ids.length)]!)!;
    if (!replica.isPartitioned)
      replica.epoch = Math.max(replica.epoch, this.#rings[this.#below(this.#rings.length)]!.epoch);
  }

  /**
   * A node loses its ring store but keeps its data. If any node is partitioned, it adopts that node's ring
   * and joins its side of the network partition.
   */
  #loseStore(): void {
    const replicas = [...this.#replicas.values()];
    const partitioned = replicas.find(({ isPartitioned }) => isPartitioned);
    const replica = replicas[this.#below(replicas.length)]!;
    replica.lostStores++;
    if (partitioned === undefined) return;
    replica.epoch = partitioned.epoch;
    replica.isPartitioned = true;
  }

  #heal(): void {
    for (const replica of this.#replicas.values()) replica.isPartitioned = false;
  }

  #admit(): void {
    const ring = this.#latest;
    const listed = ring.members[this.#below(ring.members.length)]!;
    const ringStore = ringStoreId(listed.id, this.#replicas.get(listed.id)!.lostStores);
    if (listed.ringStore !== ringStore)
      this.#rings.push(mustApplyStep(ring, { kind: "admit", node: listed.id, ringStore }));
  }

  #sync(): void {
    const [move] = this.#moves as [PartitionMove];
    const node = move.gaining[this.#below(move.gaining.length)];
    const ring = this.#rings[1]!;
    if (node === undefined || this.#replicas.get(node)!.epoch < ring.epoch) return;
    const sources = this.#rules.transferSources(move, { w: W, isFencing: (id) => this.#isFencing(id, ring) });
    if (sources === undefined) return;
    const source = sources[this.#below(sources.length)]!;
    for (const write of this.#replicas.get(source)!.writes) this.#replicas.get(node)!.writes.add(write);
    this.#synced.set(node, (this.#synced.get(node) ?? new Set()).add(source));
  }

  #decide(): void {
    const ring = this.#latest;
    const { change } = ring;
    if (change?.phase === "transfer") {
      const blockers = this.#rules.cutoverBlockers(this.#moves, {
        w: W,
        syncedWith: (_, node) => [...(this.#synced.get(node) ?? [])],
      });
      if (blockers.length === 0)
        this.#rings.push(mustApplyStep(ring, { kind: "cutover", changeId: change.changeId }));
      else if (this.#random.unit() < 0.02)
        this.#rings.push(mustApplyStep(ring, { kind: "cancel", changeId: change.changeId }));
    } else if (change?.phase === "cutover") {
      const blockers = this.#rules.endBlockers(this.#moves, {
        r: R,
        isFencing: (id) => this.#isFencing(id, ring),
      });
      if (blockers.length === 0)
        this.#rings.push(mustApplyStep(ring, { kind: "end", changeId: change.changeId }));
    }
  }

  #isFencing(id: NodeId, ring: Ring): boolean {
    return this.#replicas.get(id)!.epoch >= ring.minAcceptedEpoch;
  }

  get #latest(): Ring {
    return this.#rings.at(-1)!;
  }

  #ringOf(epoch: number): Ring {
    return this.#rings.find((ring) => ring.epoch === epoch)!;
  }

  #routesBy(ring: Ring): PartitionRoutes {
    let routes = this.#routes.get(ring);
    if (routes === undefined) this.#routes.set(ring, (routes = this.#rules.computeRoutes(ring)));
    return routes[this.#partition]!;
  }

  #below(count: number): number {
    return this.#random.below(count);
  }
}
