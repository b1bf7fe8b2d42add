import type { NodeId } from "../../../../../../node/core/node-id.ts";
import type { Step } from "../../../../../../node/core/reconfig/transitions.ts";
import { MisplacedCopies } from "../../../../../../node/core/repair/rebalance/cleanup.ts";
import { ChangeDriver } from "../../../../../../node/core/repair/rebalance/driver.ts";
import { Transfer } from "../../../../../../node/core/repair/rebalance/transfer.ts";
import type { Ring } from "../../../../../../node/core/ring/ring.ts";
import { Throttle } from "../../../../../../node/core/scheduling.ts";
import { defaultSettings } from "../../../../../../node/core/settings.ts";
import { RecordCache } from "../../../../../../node/core/storage/cache.ts";
import { membersOf, ringOf, storeOf } from "../../reconfig/made-ring.ts";
import { idleWorld } from "../../rpc/rpc-fixtures.ts";
import { keyNamed } from "../../storage/sample-writes.ts";
import { ReplicaCluster, type ReplicaNode } from "../anti-entropy/replica-cluster.ts";

/** A node with the parts that move copies when the ring changes. The test gives each node its ring. */
export class TransferNode {
  readonly transfer: Transfer;
  readonly misplaced: MisplacedCopies;
  readonly driver: ChangeDriver;
  readonly cache: RecordCache;
  readonly proposed: Step[] = [];
  /** What the node has heard about others by gossip. */
  readonly fencing = new Set<NodeId>();
  readonly notVoting = new Set<NodeId>();
  readonly down = new Set<NodeId>();
  ringStore: string;
  /** How often the node wanted to set its copies aside. */
  setAside = 0;
  readonly node: ReplicaNode;

  constructor(node: ReplicaNode, cluster: ReplicaCluster) {
    this.node = node;
    this.ringStore = storeOf(node.id);
    const clock = { monotonicMs: () => cluster.nowMs, wallMs: () => 0 };
    const timers = {
      after: (delayMs: number, run: () => void) => cluster.after(delayMs, run),
      soon: () => undefined,
    };
    let draws = 0;
    const random = {
      bytes: (length: number) => new Uint8Array(length),
      below: (most: number) => draws++ % most,
    };
    this.cache = new RecordCache(node.store, 1 << 20);
    const shared = {
      self: node.id,
      ring: node.ringState,
      merkle: node.store,
      store: this.cache,
      throttle: new Throttle({ clock, timers }),
      clock,
      timers,
      random,
      hash: idleWorld.hash,
      rpc: node.rpc,
      observer: { event: (event: ReplicaNode["events"][number]) => void node.events.push(event) },
      isReachable: (peer: NodeId) => cluster.isConnected(node.id, peer),
      isFencing: (peer: NodeId) => peer === node.id || this.fencing.has(peer),
      hasOwnCopies: (peer: NodeId) => !this.notVoting.has(peer),
      onCorrupt: () => undefined,
      hasHints: () => node.store.hintOwners().length > 0,
      setCopiesAside: () => void this.setAside++,
      settings: {
        ...defaultSettings,
        readQuorum: 2,
        writeQuorum: 2,
        antiEntropyIntervalMs: 60_000,
        handoffIntervalMs: 10_000,
      },
    };
    this.misplaced = new MisplacedCopies(shared);
    this.transfer = new Transfer({
      ...shared,
      exchange: (peer, partitions, limits) => node.antiEntropy.exchange(peer, partitions, limits),
      dropsSettled: () => this.misplaced.settled(),
    });
    this.driver = new ChangeDriver({
      ...shared,
      ring: { ...node.ringState, ringStore: () => this.ringStore },
      isHealthy: (peer) => !this.down.has(peer),
      equalWith: (partition) => this.transfer.equalWith(partition),
      propose: async (step) => void this.proposed.push(step),
    });
    node.onDisconnected = (peer) => this.transfer.disconnected(peer);
  }

  /** From now on the node serves this ring. It has heard that the nodes in `fencing` serve it too. */
  serve(ring: Ring, fencing: readonly NodeId[] = []): void {
    this.fencing.clear();
    for (const id of fencing) this.fencing.add(id);
    this.node.ring = ring;
    this.transfer.ringChanged();
    this.driver.ringChanged();
    this.misplaced.ringChanged();
  }

  events<K extends ReplicaNode["events"][number]["kind"]>(kind: K) {
    return this.node.events.flatMap((event) =>
      event.kind === kind ? [event as Extract<typeof event, { kind: K }>] : [],
    );
  }
}

/** The first `members` nodes are in a ring. The others can join. */
export class TransferCluster {
  readonly settled: Ring;
  readonly wires: ReplicaCluster;
  readonly nodes: readonly TransferNode[];

  constructor({ members, nodes, partitions = 16 }: { members: number; nodes: number; partitions?: number }) {
    this.settled = ringOf({ members: membersOf(members), partitions });
    this.wires = new ReplicaCluster({ nodes, ring: this.settled });
    this.nodes = this.wires.nodes.map((node) => new TransferNode(node, this.wires));
  }

  /** All nodes serve the ring, and know this of each other. */
  serve(ring: Ring): void {
    const ids = this.nodes.map(({ node }) => node.id);
    for (const node of this.nodes) node.serve(ring, ids);
  }

  /** Stores the same rows on all members. If there are at most N members, each owns everything. */
  async fill(keys: readonly string[], text = "value"): Promise<void> {
    const [first, ...others] = this.nodes.filter(({ node }) =>
      this.settled.members.some(({ id }) => id === node.id),
    );
    await first!.node.putAll(keys, text);
    for (const { node } of others) {
      const stored = keys.map((key) =>
        node.store.store({ position: keyNamed(key).position, record: first!.node.record(key)!, keptFor: [] }),
      );
      await this.wires.settle();
      await Promise.all(stored);
    }
  }

  advance(ms: number): Promise<void> {
    return this.wires.advance(ms);
  }
}

export function names(count: number, prefix = "key"): string[] {
  return Array.from({ length: count }, (_, n) => `${prefix}-${n}`);
}
