import type { NodeId } from "../../../../../node/core/node-id.ts";
import type { CoreEvent } from "../../../../../node/core/ports/events.ts";
import { Seals } from "../../../../../node/core/repair/tombstone-gc.ts";
import { preferenceLists } from "../../../../../node/core/ring/preference-list.ts";
import type { Ring } from "../../../../../node/core/ring/ring.ts";
import { KIND } from "../../../../../node/core/rpc/messages.ts";
import type { Rpc } from "../../../../../node/core/rpc/rpc.ts";
import { Throttle } from "../../../../../node/core/scheduling.ts";
import { defaultSettings } from "../../../../../node/core/settings.ts";
import { membersOf, nodeId, ringOf } from "../reconfig/made-ring.ts";
import { createRpc, idleWorld } from "../rpc/rpc-fixtures.ts";
import { MemoryDatabase } from "../storage/memory-database.ts";
import { countingRandom } from "../storage/sample-writes.ts";
import { StoreRig } from "../storage/store-rig.ts";
import { VirtualTime } from "../virtual-time.ts";

export const INTERVAL_MS = 10_000;
export const PAUSE_MS = 120_000;
const PARTITIONS = 8;
const REQUEST_HEADER_BYTES = 9;

/** Nodes with real stores and seal rounds, connected in memory. The test plays the clock. */
export class SealCluster extends VirtualTime {
  readonly nodes: readonly SealNode[];
  readonly departed: NodeId[] = [];
  ring: Ring = ringOf({ members: membersOf(4), replicas: 3, partitions: PARTITIONS });
  digest = "d1";

  constructor() {
    super();
    this.nodes = Array.from({ length: 5 }, (_, n) => new SealNode(n, this));
  }

  async settle(): Promise<void> {
    // Peers wait for each other's storage, through a chain of several messages.
    for (let turn = 0; turn < 6; turn++) await Promise.all(this.nodes.map(({ rig }) => rig.run()));
  }
}

export class SealNode {
  readonly id: NodeId;
  readonly data = new MemoryDatabase();
  readonly hints = new MemoryDatabase();
  readonly rig: StoreRig;
  readonly events: CoreEvent[] = [];
  readonly seals: Seals;
  readonly rpc: Rpc;
  isUp = true;
  isRecovering = false;
  /** The highest `reached` of the stamps of seal rounds. */
  reached = 0;
  steadySinceMs = -1e9;
  /** Kinds of requests to this node that are lost. The first byte of a body is its kind. */
  readonly loses = new Set<number>();
  readonly #cluster: SealCluster;

  constructor(n: number, cluster: SealCluster) {
    this.id = nodeId(n);
    this.#cluster = cluster;
    this.rig = new StoreRig({ data: this.data, hints: this.hints });
    const clock = { monotonicMs: () => cluster.nowMs, wallMs: () => 0 };
    const timers = {
      after: (delayMs: number, run: () => void) => cluster.after(delayMs, run),
      soon: (run: () => void) => queueMicrotask(run),
    };
    const observer = { event: (event: CoreEvent) => void this.events.push(event) };
    const random = countingRandom(1_000 * n);
    this.rpc = createRpc({
      transport: {
        send: (to, message) => this.#send(to, message),
        isConnected: (peer) => this.#peer(peer).isUp,
      },
      clock,
      timers,
      observer,
      random,
    });
    this.seals = new Seals({
      throttle: new Throttle({ clock, timers }),
      self: this.id,
      ring: {
        current: () => cluster.ring,
        hash: () => cluster.digest,
        preferenceList: (partition) => preferenceLists(cluster.ring)[partition]!,
      },
      store: this.rig.store,
      seal: (rows) => this.rig.store.seal(rows),
      overMs: () => 0,
      rpc: this.rpc,
      hash: idleWorld.hash,
      isReachable: (peer) => this.#peer(peer).isUp,
      departed: () => cluster.departed,
      stamp: async ({ reached }) => {
        const before = this.reached;
        this.reached = Math.max(before, reached);
        return before;
      },
      isRecovering: () => this.isRecovering,
      steadyMs: () => cluster.nowMs - this.steadySinceMs,
      clock,
      timers,
      random,
      observer,
      settings: {
        ...defaultSettings,
        requestTimeoutMsMax: 60_000,
        sealIntervalMs: INTERVAL_MS,
        sealPauseMs: PAUSE_MS,
      },
    });
  }

  #peer(id: NodeId): SealNode {
    return this.#cluster.nodes.find((node) => node.id === id)!;
  }

  #send(to: NodeId, bytes: Uint8Array): boolean {
    const peer = this.#peer(to);
    if (!peer.isUp) return false;
    if (bytes[0] === KIND.seal && peer.loses.has(bytes[REQUEST_HEADER_BYTES]!)) return true;
    queueMicrotask(() => peer.rpc.receive(this.id, bytes.slice(), "bulk"));
    return true;
  }
}
