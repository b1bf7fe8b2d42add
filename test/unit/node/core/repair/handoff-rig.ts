import { md5Digester as hash } from "../../../../../node/adapters/runtime.ts";
import type { NodeId } from "../../../../../node/core/node-id.ts";
import type { CoreEvent } from "../../../../../node/core/ports/events.ts";
import type { HintPlace } from "../../../../../node/core/ports/node-store.ts";
import type { Stored } from "../../../../../node/core/ports/replica-store.ts";
import type { Lane } from "../../../../../node/core/ports/transport.ts";
import { HintedHandoff } from "../../../../../node/core/repair/hinted-handoff.ts";
import { routesOf } from "../../../../../node/core/ring/preference-list.ts";
import {
  partitionOf,
  type Ring,
  type RingMember,
  type RingNumber,
} from "../../../../../node/core/ring/ring.ts";
import { decodeEnvelope, encodeResponse } from "../../../../../node/core/rpc/messages.ts";
import {
  REPLICATE,
  type ReplicateRequest,
  type StaleRing,
} from "../../../../../node/core/rpc/replica-endpoints.ts";
import type { Rpc } from "../../../../../node/core/rpc/rpc.ts";
import { Throttle } from "../../../../../node/core/scheduling.ts";
import { defaultSettings } from "../../../../../node/core/settings.ts";
import { StoreClient } from "../../../../../node/core/storage/client.ts";
import { ReplicaReader } from "../../../../../node/core/storage/reader/reader.ts";
import { GroupCommit } from "../../../../../node/core/storage/writer/group-commit.ts";
import { membersOf, nodeId, ringOf } from "../reconfig/made-ring.ts";
import { createRpc, idleWorld, requestOf } from "../rpc/rpc-fixtures.ts";
import { MemoryDatabase } from "../storage/memory-database.ts";
import { PipePair } from "../storage/pipe-pair.ts";
import { countingRandom, keyNamed, writeOf } from "../storage/sample-writes.ts";
import { VirtualTime } from "../virtual-time.ts";

export const INTERVAL_MS = 10_000;

/** A record that was sent to an owner. It has no answer yet. */
export interface SentHint {
  readonly to: NodeId;
  readonly call: number;
  readonly lane: Lane;
  /** The ring by which its receiver was chosen. */
  readonly planned: RingNumber;
  readonly body: ReplicateRequest;
}

/** Node 0 owns nothing. The seven others own every key, so node 0 stands in for any of them. */
export const STAND_IN_RING = ringOf({
  members: membersOf(8),
  replicas: 7,
  owners: Array.from({ length: 256 }, (_, partition) => 1 + (partition % 7)),
});

/**
 * Node 0 of a ring of eight, with its delivery of hints, the real store engines and the real peer calls. The
 * test plays the owners, the links and the clock.
 */
export class HandoffRig extends VirtualTime {
  readonly connected = new Set<NodeId>();
  readonly data = new MemoryDatabase();
  readonly hints = new MemoryDatabase();
  readonly events: CoreEvent[] = [];
  readonly lost: HintPlace[] = [];
  readonly corruptRows: Uint8Array[] = [];
  readonly store: StoreClient;
  readonly handoff: HintedHandoff;
  readonly throttle: Throttle;
  /** True: messages to the writer wait. */
  writerHangs = false;
  readonly #rpc: Rpc;
  readonly #engine: GroupCommit;
  readonly #pipes: readonly PipePair[];
  #ring: Ring = STAND_IN_RING;
  #routes = routesOf(this.#ring);
  #sent: SentHint[] = [];
  #soon: (() => void)[] = [];

  constructor(handoffBatchRows = 128) {
    super();
    const writer = new PipePair();
    const reader = new PipePair();
    this.#pipes = [writer, reader];
    const clock = { monotonicMs: () => this.nowMs, wallMs: () => 0 };
    const timers = {
      after: (delayMs: number, run: () => void) => this.after(delayMs, run),
      soon: (run: () => void) => void this.#soon.push(run),
    };
    const observer = { event: (event: CoreEvent) => void this.events.push(event) };
    const random = countingRandom();
    const { data } = this;
    const limits = { siblingsMax: 100, recordBytesMax: 1 << 20, hintBytesMax: 1 << 30 };
    this.#engine = new GroupCommit({
      data,
      hints: this.hints,
      pipe: writer.far,
      hash,
      random,
      clock,
      limits,
    });
    new ReplicaReader({ data, hints: this.hints, pipe: reader.far, hash, clock });
    const { opened } = this.#engine;
    const readers = [reader.near];
    this.store = new StoreClient({ writer: writer.near, readers, clock, timers, observer, opened });
    const transport = {
      send: (to: NodeId, message: Uint8Array, lane: Lane) => this.#send(to, message, lane),
      isConnected: (peer: NodeId) => this.connected.has(peer),
    };
    this.#rpc = createRpc({ transport, clock, timers, observer, random });
    this.throttle = new Throttle({ clock, timers });
    this.handoff = new HintedHandoff({
      throttle: this.throttle,
      self: nodeId(0),
      ring: {
        current: () => this.#ring,
        hash: () => "",
        preferenceList: (partition) => this.#routes[partition]!.read,
        routes: (partition) => this.#routes[partition]!,
      },
      settings: { ...defaultSettings, handoffIntervalMs: INTERVAL_MS, handoffBatchRows },
      store: this.store,
      keepOwn: (incoming) => this.store.store(incoming),
      rpc: this.#rpc,
      hash: idleWorld.hash,
      isReachable: transport.isConnected,
      onCompleted: () => undefined,
      onLost: (place) => void this.lost.push(place),
      onCorruptRow: (position) => void this.corruptRows.push(position),
      clock,
      timers,
      random,
      observer,
    });
    this.handoff.start();
  }

  /** Puts `text` under `name`. This node keeps the copy for `owners`. */
  async keep(name: string, text: string, ...owners: readonly NodeId[]): Promise<void> {
    const { durable } = this.store.coordinate(writeOf(name, text, { keptFor: owners }));
    await this.settle();
    await durable;
  }

  /** Puts `text` under `name` as this node's own copy, and marks that `owners` missed it. */
  async mark(name: string, text: string, ...owners: readonly NodeId[]): Promise<void> {
    const { durable } = this.store.coordinate(writeOf(name, text));
    const marked = this.store.mark({ position: keyNamed(name).position, owners });
    await this.settle();
    await Promise.all([durable, marked]);
  }

  /** Serves the next epoch, with these members. */
  install(members: readonly RingMember[]): void {
    this.serve({ ...ringOf({ members }), epoch: this.#ring.epoch + 1 });
  }

  serve(ring: Ring): void {
    this.#ring = ring;
    this.#routes = routesOf(ring);
  }

  /** The current owners of the key. */
  ownersOf(name: string): readonly NodeId[] {
    return this.#routes[partitionOf(keyNamed(name).position, this.#ring.parameters.partitions)]!.writeOwners;
  }

  connect(owner: NodeId): void {
    this.connected.add(owner);
    this.handoff.deliverSoon(owner);
  }

  disconnect(owner: NodeId): void {
    this.connected.delete(owner);
    this.#rpc.disconnected(owner);
  }

  /** What was sent since the last call. All work that can continue does so first. */
  async sent(): Promise<SentHint[]> {
    await this.settle();
    return this.#sent.splice(0);
  }

  async answer(hint: SentHint, stored: Stored | StaleRing = { ok: true }): Promise<void> {
    this.#rpc.receive(hint.to, encodeResponse(REPLICATE.response, hint.call, stored), hint.lane);
    await this.settle();
  }

  async refuse(hint: SentHint, theirs: RingNumber): Promise<void> {
    await this.answer(hint, { status: "stale", theirs });
  }

  /** The number of hints by owner, as the store counts them. */
  pending(): Record<string, number> {
    return Object.fromEntries(this.store.rows().hintsByOwner);
  }

  /** Lets threads, pipes and promises run until nothing moves. */
  async settle(): Promise<void> {
    for (let idle = 0; idle < 3; idle++) {
      for (const run of this.#soon.splice(0)) run();
      let moved = 0;
      const [writer, reader] = this.#pipes;
      if (!this.writerHangs) moved += writer!.far.deliver();
      moved += reader!.far.deliver();
      while (this.#engine.apply()) this.#engine.commit();
      for (const { near } of this.#pipes) moved += near.deliver();
      if (moved > 0) idle = -1;
      await new Promise((resolve) => void setImmediate(resolve));
    }
  }

  #send(to: NodeId, bytes: Uint8Array, lane: Lane): boolean {
    if (!this.connected.has(to)) return false;
    this.#sent.push({ to, call: decodeEnvelope(bytes).call, lane, ...requestOf(REPLICATE, bytes) });
    return true;
  }
}
