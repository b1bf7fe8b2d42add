import type { NodeId } from "../../node/core/node-id.ts";
import type { DynamoNode } from "../../node/core/node.ts";
import type { CoreEvent } from "../../node/core/ports/events.ts";
import type { Ring } from "../../node/core/ring/ring.ts";
import { KIND } from "../../node/core/rpc/messages.ts";
import { defaultSettings } from "../../node/core/settings.ts";
import { nodeIdOf } from "./scenario.ts";
import { EventLoop } from "../support/virtual/world/event-loop.ts";
import { SeededRandom } from "../support/seeded-random.ts";
import { SimulatedHost } from "../support/virtual/world/simulated-host.ts";
import { type NetworkConditions, SimulatedNetwork } from "../support/virtual/world/simulated-network.ts";

/**
 * A large simulated cluster with default settings, three zones, no faults and no client traffic. It counts
 * messages and checks no invariants.
 */
export interface ScaleOptions {
  readonly nodes: number;
  readonly seed: number;
  readonly partitions: number;
}

/** Typical latencies between the zones of one region. */
export const NETWORK_CONDITIONS: NetworkConditions = {
  kind: "connections",
  minLatencyMs: 0.3,
  maxLatencyMs: 3,
  jitter: 0.05,
  lossRate: 0,
  duplicateRate: 0,
  windowBytes: 4 * 1024 * 1024,
};
const ZONES = 3;
const REPLICAS = 3;
const POLL_INTERVAL_MS = 10;

export class ScaleCluster {
  readonly loop: EventLoop;
  readonly messages = new MessageCounter();
  readonly hosts: readonly SimulatedHost[];
  readonly #options: ScaleOptions;
  readonly #random: SeededRandom;
  /** The epoch of each node's active ring. */
  readonly #epochs = new Map<NodeId, number>();

  constructor(options: ScaleOptions) {
    this.#options = options;
    this.#random = SeededRandom.fromSeed(options.seed).fork("scale");
    this.loop = new EventLoop(this.#random, options.nodes);
    const network = new SimulatedNetwork(this.loop, this.#random, NETWORK_CONDITIONS, {
      sent: (from, to, message) => this.messages.sent(from, to, message),
      disrupted: () => undefined,
      connected: () => undefined,
      received: () => undefined,
    });
    this.hosts = Array.from({ length: options.nodes }, (_, index) => this.#createHost(index, network));
  }

  get nodes(): readonly DynamoNode[] {
    return this.hosts.map(({ node }) => node!);
  }

  /** Returns the node's active ring. Throws if it has none. */
  ringOf(index: number): Ring {
    const ring = this.nodes[index]?.ring.current();
    if (ring === undefined) throw new Error(`node ${index} has no ring`);
    return ring;
  }

  /** Starts all nodes within one second and waits until they are connected. */
  async boot(): Promise<void> {
    for (const host of this.hosts)
      this.loop.after(this.#random.fork("boot", host.id).between(0, 1_000), () => host.start());
    await this.loop.runUntil(1_000);
    await this.until("all nodes to connect", MAX_BOOT_MS, () => this.#isConnected());
  }

  /** Bootstraps the ring and waits until it is active on all nodes. */
  async bootstrap(): Promise<void> {
    const { partitions } = this.#options;
    const members = this.hosts.map(({ id }, index) => ({ id, zone: zoneOf(index) }));
    const parameters = { partitions, replicas: REPLICAS, hash: "md5", leafFormat: 1 } as const;
    let error: string | undefined;
    void this.nodes[0]!.ring.bootstrap(
      { clusterId: "scale", members, parameters },
      BOOTSTRAP_TIMEOUT_MS,
    ).then((result) => {
      if (result.kind === "failed") error = result.message;
    });
    const isActive = (): boolean => {
      if (error !== undefined) throw new Error(`bootstrap failed: ${error}`);
      return this.countNodesAtEpoch(1) === this.hosts.length;
    };
    await this.until("the ring on all nodes", BOOTSTRAP_TIMEOUT_MS, isActive);
  }

  /** Counts the nodes whose active ring has this epoch or a later one. */
  countNodesAtEpoch(epoch: number): number {
    let count = 0;
    for (const activeEpoch of this.#epochs.values()) if (activeEpoch >= epoch) count += 1;
    return count;
  }

  /**
   * Runs until `condition` holds and resolves to the virtual time. Throws if that takes longer than
   * `limitMs`.
   */
  async until(description: string, limitMs: number, condition: () => boolean): Promise<number> {
    const endMs = this.loop.nowMs + limitMs;
    while (!condition()) {
      if (this.loop.nowMs >= endMs)
        throw new Error(`timed out after ${limitMs} ms of virtual time waiting for ${description}`);
      await this.loop.runUntil(this.loop.nowMs + POLL_INTERVAL_MS);
    }
    return this.loop.nowMs;
  }

  async runFor(durationMs: number): Promise<void> {
    await this.loop.runUntil(this.loop.nowMs + durationMs);
  }

  /**
   * Whether every node knows that every other node has activated this epoch or a later one, which is what a
   * barrier in a ring change waits for.
   */
  isKnownEverywhere({ generation, epoch }: Ring): boolean {
    const ids = this.hosts.map(({ id }) => id);
    return this.nodes.every(({ membership }) =>
      ids.every((id) => membership.hasRing(id, { generation, epoch })),
    );
  }

  #isConnected(): boolean {
    return this.nodes.every(({ membership }) => this.hosts.every(({ id }) => membership.isHealthy(id)));
  }

  #createHost(index: number, network: SimulatedNetwork): SimulatedHost {
    const id = nodeIdOf(index);
    const random = this.#random.fork("host", id);
    const clockRandom = random.fork("quartz");
    return new SimulatedHost({
      id,
      zone: zoneOf(index),
      loop: this.loop,
      network,
      random,
      settings: defaultSettings,
      changesPerFold: undefined,
      hardwareClock: {
        rate: clockRandom.between(0.9999, 1.0001),
        wallOffsetMs: clockRandom.between(-100, 100),
      },
      maxPipeDelayMs: 0.5,
      observer: { event: (event) => this.#onEvent(id, event) },
      hooks: { onWrite: () => undefined, onCommitStart: () => undefined, onCommitFailed: () => undefined },
    });
  }

  #onEvent(id: NodeId, event: CoreEvent): void {
    if (event.kind === "ring_installed") this.#epochs.set(id, event.epoch);
  }
}

const MAX_BOOT_MS = 10_000;
const BOOTSTRAP_TIMEOUT_MS = 30_000;

export function zoneOf(index: number): string {
  return `zone-${index % ZONES}`;
}

/** The traffic of one message kind. */
export interface Traffic {
  messages: number;
  bytes: number;
}

/**
 * Counts the messages between nodes by endpoint, including responses. Byte counts exclude the 4-byte frame
 * header (node/core/rpc/frames.ts) and about 50 bytes of TCP/IP headers per packet.
 */
export class MessageCounter {
  #sent = new Map<string, Traffic>();
  /** The endpoint of each call in flight, by caller, because a response does not identify its endpoint. */
  readonly #pendingCalls = new Map<NodeId, Map<number, string>>();

  sent(from: NodeId, to: NodeId, message: Uint8Array): void {
    const name = this.#endpointName(from, to, message);
    let sent = this.#sent.get(name);
    if (sent === undefined) this.#sent.set(name, (sent = { messages: 0, bytes: 0 }));
    sent.messages += 1;
    sent.bytes += message.length;
  }

  /** Returns the counts since the previous call and resets them. */
  take(): ReadonlyMap<string, Traffic> {
    const byName = this.#sent;
    this.#sent = new Map();
    return byName;
  }

  #endpointName(from: NodeId, to: NodeId, message: Uint8Array): string {
    const kind = message[0]!;
    const call = new DataView(message.buffer, message.byteOffset).getUint32(1);
    if (kind === KIND.response || kind === KIND.error) return this.#takeEndpoint(to, call);
    let calls = this.#pendingCalls.get(from);
    if (calls === undefined) this.#pendingCalls.set(from, (calls = new Map()));
    const name = KIND_NAMES[kind] ?? `kind ${kind}`;
    calls.set(call, name);
    return name;
  }

  #takeEndpoint(caller: NodeId, call: number): string {
    const calls = this.#pendingCalls.get(caller);
    const name = calls?.get(call) ?? "reply";
    calls?.delete(call);
    return name;
  }
}

const KIND_NAMES: Readonly<Record<number, string>> = Object.fromEntries(
  Object.entries(KIND).map(([name, kind]) => [kind, name]),
);
