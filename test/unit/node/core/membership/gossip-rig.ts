import { Gossip } from "../../../../../node/core/membership/gossip.ts";
import { MemberTable, type OwnDescription } from "../../../../../node/core/membership/member-table.ts";
import { HealthWatch } from "../../../../../node/core/membership/membership.ts";
import type { NodeId } from "../../../../../node/core/node-id.ts";
import type { CoreEvent } from "../../../../../node/core/ports/events.ts";
import type { Ring } from "../../../../../node/core/ring/ring.ts";
import { defaultSettings } from "../../../../../node/core/settings.ts";
import { nodeId } from "../reconfig/made-ring.ts";
import { DirectRpc, idleWorld } from "../rpc/rpc-fixtures.ts";
import { aboutNode } from "./member-entries.ts";

/** The gossip of one node, with what it has learnt and reported. */
export interface GossipNode {
  readonly id: NodeId;
  readonly gossip: Gossip;
  readonly rpc: DirectRpc;
  readonly table: MemberTable;
  readonly health: HealthWatch;
  readonly events: CoreEvent[];
  readonly learnt: [NodeId, string][];
  /** Peers whose ring was found to differ. */
  readonly compared: NodeId[];
  ring: Ring | undefined;
  digest: string;
  about: OwnDescription;
}

/** Nodes that exchange control messages as JSON, without delay. Time passes only in `round`. */
export class GossipRig {
  readonly nodes = new Map<NodeId, GossipNode>();
  /** The length of every message, in bytes. */
  readonly bytes: number[] = [];
  nowMs = 0;
  readonly #due: (() => void)[] = [];
  readonly #unreachable = new Set<NodeId>();

  add(n: number, { ring, digest = "" }: { ring?: Ring; digest?: string } = {}): GossipNode {
    const id = nodeId(n);
    const observed: CoreEvent[] = [];
    const learnt: [NodeId, string][] = [];
    const compared: NodeId[] = [];
    const observer = { event: (event: CoreEvent) => void observed.push(event) };
    const clock = { monotonicMs: () => this.nowMs, wallMs: () => 1_000 + this.nowMs };
    const timers = {
      after: (_delayMs: number, run: () => void) => {
        this.#due.push(run);
        return () => undefined;
      },
      soon: (run: () => void) => run(),
    };
    const health = new HealthWatch({ ...idleWorld, clock, timers, observer });
    const about = aboutNode(n);
    const isMember = (other: NodeId): boolean =>
      node.ring?.members.some((member) => member.id === other) ?? false;
    const table = new MemberTable({ self: id, incarnation: 1, isMember }, about);
    const rpc = new DirectRpc(
      async (to, deliver) => {
        if (this.#unreachable.has(id) || this.#unreachable.has(to)) return undefined;
        const result = await deliver(this.nodes.get(to)!.rpc, id);
        if (result.status === "ok") this.bytes.push(result.requestBytes, result.responseBytes);
        return result;
      },
      { observer },
    );
    const gossip = new Gossip({
      ...idleWorld,
      self: id,
      table,
      detector: health.detector,
      ring: {
        current: () => node.ring,
        hash: () => node.digest,
        preferenceList: () => {
          throw new Error("gossip asks for no preference list");
        },
        peerConnected: (peer) => void compared.push(peer),
      },
      rpc,
      directory: { peers: () => [], learn: (peer, address) => void learnt.push([peer, address]) },
      settings: { ...defaultSettings, gossipIntervalMs: 1_000 },
      timers,
      random: {
        bytes: (length) => new Uint8Array(length),
        below: (limit) => (n * 7_919 + this.nowMs) % limit,
      },
      observer,
      describeSelf: () => node.about,
      onEntries: () => undefined,
    });
    const node: GossipNode = {
      id,
      gossip,
      rpc,
      table,
      health,
      events: observed,
      learnt,
      compared,
      ring,
      digest,
      about,
    };
    this.nodes.set(id, node);
    return node;
  }

  connect(a: GossipNode, b: GossipNode): void {
    a.health.detector.connected(b.id);
    b.health.detector.connected(a.id);
  }

  /** From now on, all messages to and from this node are lost. */
  cutOff(node: GossipNode): void {
    this.#unreachable.add(node.id);
  }

  start(): void {
    for (const { gossip } of this.nodes.values()) gossip.start();
  }

  /** One gossip interval passes for all nodes. */
  async round(): Promise<void> {
    this.nowMs += 1_000;
    for (const run of this.#due.splice(0)) run();
    await new Promise((resolve) => void setImmediate(resolve));
  }
}
