import { compareRings, type RingWithDigest } from "../../../../../node/core/ring/ring.ts";
import { SeededRandom } from "../../../../support/seeded-random.ts";
import { PaxosCluster, type PaxosNode, canDecide, type Paxos } from "./paxos-cluster.ts";

/**
 * The result of one randomized run, in which a cluster decides a series of epochs under faults:
 *
 * - Messages are lost, duplicated and reordered.
 * - Nodes crash with saves pending, lose their ring stores, and make competing proposals.
 * - In some runs a majority is lost and the survivors force a recovery.
 *
 * The faults then stop, and the remaining nodes must reach a decision if there are enough of them.
 */
export interface RunReport {
  /** The violated invariant, if any. */
  readonly violation: string | undefined;
  readonly epochs: number;
  readonly recovered: boolean;
  /** Whether a ring was decided after the faults stopped, or undefined if too few nodes remained. */
  readonly decidedWhenQuiet: boolean | undefined;
}

const EVENTS = 400;
const QUIET_EVENTS = 3_000;

export function runSchedule(seed: number, paxos: Paxos): RunReport {
  const random = SeededRandom.fromSeed(seed);
  const below = (count: number): number => random.below(count);
  const cluster = new PaxosCluster(paxos, 3 + below(3));
  // The weights of the event kinds vary between runs, because no single mix reaches every state.
  const randomWeight = (base: number): number => base * (0.05 + random.unit());
  const weights = {
    deliver: randomWeight(30),
    lose: randomWeight(2),
    duplicate: randomWeight(2),
    save: randomWeight(20),
    propose: randomWeight(2),
    retry: randomWeight(2),
    gossip: randomWeight(2),
    crash: randomWeight(0.5),
    start: randomWeight(4),
    loseStore: random.unit() < 0.5 ? randomWeight(0.3) : 0,
    recover: random.unit() < 0.2 ? 0.3 : 0,
  };
  const anyNode = (): PaxosNode => cluster.nodes[below(cluster.nodes.length)]!;
  let recovered = false;
  const events: Record<keyof typeof weights, () => void> = {
    deliver: () => hasMessages() && cluster.deliver(below(cluster.inFlight.length), { duplicate: false }),
    lose: () => hasMessages() && void cluster.inFlight.splice(below(cluster.inFlight.length), 1),
    duplicate: () => hasMessages() && cluster.deliver(below(cluster.inFlight.length), { duplicate: true }),
    save: () => cluster.save(anyNode()),
    propose: () => cluster.propose(anyNode(), random.unit()),
    retry: () => cluster.retry(anyNode()),
    gossip: () => cluster.gossip(anyNode(), anyNode()),
    crash: () => anyNode().crash(random.unit() < 0.5),
    start: () => void (anyNode().isUp = true),
    loseStore: () => anyNode().loseStore(),
    recover: () => {
      if (!recovered)
        recovered = cluster.recover(cluster.nodes.filter(({ isUp }) => isUp && random.unit() < 0.3));
    },
  };
  const hasMessages = (): boolean => cluster.inFlight.length > 0;
  const kinds = Object.entries(weights);
  const total = kinds.reduce((sum, [, weight]) => sum + weight, 0);
  for (let i = 0; i < EVENTS && cluster.violation === undefined; i++) {
    let roll = random.unit() * total;
    const [kind] = kinds.find(([, weight]) => (roll -= weight) < 0) ?? ["deliver"];
    events[kind as keyof typeof weights]();
  }
  const decidedWhenQuiet = cluster.violation === undefined ? runWithoutFaults(cluster, random) : undefined;
  return { violation: cluster.violation, epochs: cluster.epochsDecided, recovered, decidedWhenQuiet };
}

/**
 * Stops all faults and lets one node at a time propose. Returns undefined if too few nodes remain to decide.
 */
function runWithoutFaults(cluster: PaxosCluster, random: SeededRandom): boolean | undefined {
  for (const node of cluster.nodes) node.isUp = true;
  for (const from of cluster.nodes) for (const to of cluster.nodes) cluster.gossip(from, to);
  settle(cluster);
  const activeRings = cluster.nodes.map(({ state }) => state?.active).filter((ring) => ring !== undefined);
  const newest = activeRings.reduce(
    (a: RingWithDigest | undefined, b) => (a && compareRings(a.ring, b.ring) >= 0 ? a : b),
    undefined,
  );
  for (const node of cluster.nodes) node.proposal = undefined;
  if (newest === undefined) return undefined;
  const holder = cluster.nodes.find(({ state }) => state?.active === newest)!;
  for (const to of cluster.nodes) cluster.gossip(holder, to);
  settle(cluster);
  if (!canDecide(newest, cluster.nodes)) return undefined;
  const before = cluster.epochsDecided;
  // Some random choices cannot be proposed. For example, the only member cannot leave.
  for (let round = 0; round < 40; round++) {
    for (const node of cluster.nodes) {
      cluster.propose(node, random.unit());
      for (let attempt = 0; attempt < 4; attempt++) {
        settle(cluster);
        cluster.retry(node);
      }
      settle(cluster);
      if (
        cluster.nodes.some(
          ({ saved }) => saved !== undefined && compareRings(saved.active.ring, newest.ring) > 0,
        )
      )
        return true;
    }
  }
  return cluster.epochsDecided > before;
}

function settle(cluster: PaxosCluster): void {
  for (let i = 0; i < QUIET_EVENTS; i++) {
    const saving = cluster.nodes.find(({ saves }) => saves.length > 0);
    if (saving !== undefined) cluster.save(saving);
    else if (cluster.inFlight.length > 0) cluster.deliver(0, { duplicate: false });
    else return;
  }
}
