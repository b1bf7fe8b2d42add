import { KeyedHash } from "../../../node/adapters/runtime.ts";
import { ClusterSecret } from "../../../node/adapters/secret.ts";
import { Coordinator } from "../../../node/core/coordinator/coordinator.ts";
import {
  FORWARD,
  type ForwardedMessage,
  type OperationResult,
} from "../../../node/core/coordinator/forward-messages.ts";
import { DotAllocator } from "../../../node/core/coordinator/quorum/dot-allocator.ts";
import { HedgeBudget } from "../../../node/core/coordinator/quorum/hedge-budget.ts";
import type { BucketKey, PutRequest, RequestOptions } from "../../../node/core/coordinator/types.ts";
import type { Reservation } from "../../../node/core/memory-budget.ts";
import type { NodeId } from "../../../node/core/node-id.ts";
import type { CoreEvent } from "../../../node/core/ports/events.ts";
import type { PageStore } from "../../../node/core/ports/node-store.ts";
import type {
  CoordinatedWrite,
  IncomingRecord,
  MergeResult,
  HintMarker,
  ReplicaQuery,
  ReplicaRead,
  ReplicaStore,
  StoreError,
  StoreResult,
} from "../../../node/core/ports/replica-store.ts";
import type { PageQuery, PageRead, RangeQuery } from "../../../node/core/ports/scan.ts";
import { type PartitionRoutes, computeRoutes } from "../../../node/core/ring/preference-list.ts";
import {
  compareRings,
  FIRST_RING_VERSION,
  partitionOf,
  positionOf,
  type PreferenceList,
  type Ring,
  type RingMember,
  type RingVersion,
} from "../../../node/core/ring/ring.ts";
import type { BodyCodec } from "../../../node/core/rpc/endpoint.ts";
import { decodeEnvelope, encodeResponse } from "../../../node/core/rpc/messages.ts";
import {
  type OutdatedRing,
  PAGE,
  type FencedRequest,
  RANGE,
  READ,
  REPLICATE,
  type ReplicateRequest,
} from "../../../node/core/rpc/replica-endpoints.ts";
import type { MeasuredKind, Rpc } from "../../../node/core/rpc/rpc.ts";
import { defaultSettings } from "../../../node/core/settings.ts";
import { applyCoordinated } from "../../../node/core/storage/writer/apply.ts";
import type { Expiry } from "../../../node/core/version/lifetime.ts";
import { NO_RANK } from "../../../node/core/version/rank.ts";
import { ActorAllocator, emptyVectorClock, parseActorId } from "../../../node/core/version/vector-clock.ts";
import { simulatedInterpreter } from "./world/simulated-interpreter.ts";
import { makeRing } from "./ring-fixtures.ts";
import { createRpc, directTransport, endpointOf, requestOf } from "./rpc-fixtures.ts";
import { requestHashOf } from "./sample-writes.ts";

type PeerRequest =
  | ({ readonly kind: "replicate" } & FencedRequest<ReplicateRequest>)
  | ({ readonly kind: "read" } & FencedRequest<ReplicaQuery>)
  | ({ readonly kind: "page" } & FencedRequest<PageQuery>)
  | ({ readonly kind: "range" } & FencedRequest<RangeQuery>)
  | ({ readonly kind: "forward" } & FencedRequest<ForwardedMessage>);

/** A request that the coordinator has sent to a peer and that awaits a response. */
export interface SentRequest {
  readonly to: NodeId;
  readonly call: number;
  readonly request: PeerRequest;
}

const utf8 = new TextEncoder();
export const emptyPage: PageRead = { kind: "read", rows: [], through: undefined, corrupt: [], lost: [] };
/** Cluster time, which is frozen in these tests. */
export const NOW_MS = 1_700_000_000_000;
export const hash = new KeyedHash(
  new ClusterSecret([{ id: 1, bytes: new Uint8Array(32), retiredMs: undefined }], () => 0),
);
export const CART = { bucket: utf8.encode("carts"), key: utf8.encode("cart") };
export const SESSION = { ...CART, bucket: utf8.encode("sessions.lww") };
export const DOCUMENT = { ...CART, bucket: utf8.encode("carts.doc") };

type HarnessOptions = {
  /** The coordinator's index in the key's preference list, owners first. */
  readonly at: number;
  /** The key of all requests. Defaults to CART. */
  readonly name?: BucketKey;
} & ({ members: readonly RingMember[] } | { ring: Ring });

/**
 * One coordinator with the real RPC layer and codecs. The test controls its network, clock and local disk.
 */
export class CoordinatorHarness implements ReplicaStore, PageStore {
  readonly name: BucketKey;
  /** The preference list of the key in the initial ring. */
  readonly list: PreferenceList;
  /** Newer rings that this node can fetch from a peer. */
  readonly fetchable: Ring[] = [];
  catchUp: (number: RingVersion) => Promise<void> = (number) => this.#catchUp(number);
  readonly self: NodeId;
  readonly coordinator: Coordinator;
  readonly rpc: Rpc;
  readonly events: CoreEvent[] = [];
  readonly unreachable = new Set<NodeId>();
  /** Nodes that this node considers to be recovering. */
  readonly recovering = new Set<NodeId>();
  readonly slow = new Set<NodeId>();
  readonly roundTripsMs = new Map<NodeId, number>();
  readonly typicalMs: Record<MeasuredKind, number> = { ping: 0, read: 0, replicate: 0 };
  readonly hedgeBudget = new HedgeBudget();
  /** Nodes that are connected, but whose send windows are full. */
  readonly full = new Set<NodeId>();
  /** The results of the local disk. Tests replace these functions to simulate a slow or failing disk. */
  localWrite: (write: CoordinatedWrite) => { merged: Promise<MergeResult>; durable: Promise<StoreResult> } = (
    write,
  ) => ({
    merged: Promise.resolve(writeToEmptyDisk(write, LOCAL_ACTOR)),
    durable: Promise.resolve({ kind: "ok" }),
  });
  localRead: (query: ReplicaQuery) => Promise<ReplicaRead> = async () => ({ kind: "not_found" });
  readPage: (query: PageQuery) => Promise<PageRead> = async () => emptyPage;
  readBuckets = async (): Promise<PageRead> => emptyPage;
  readRange: (query: RangeQuery) => Promise<PageRead> = async () => emptyPage;
  readonly storedRecords: IncomingRecord[] = [];
  readonly hintMarkers: HintMarker[] = [];
  readonly probed: NodeId[] = [];
  oldestWriteMs = 0;
  diskError: StoreError | undefined;
  mayAcknowledge = true;
  monotonicMs = 0;
  #ring: Ring;
  #routes: readonly PartitionRoutes[] = [];
  #sent: SentRequest[] = [];
  #timers: { atMs: number; run: () => void }[] = [];

  constructor({ at, name = CART, ...cluster }: HarnessOptions) {
    this.name = name;
    this.#ring = "ring" in cluster ? cluster.ring : makeRing(cluster);
    this.install(this.#ring);
    this.list = this.#routes[partitionOf(positionOf(name, hash), this.#ring.parameters.partitions)]!.read;
    this.self = this.node(at);

    const clock = { monotonicMs: () => this.monotonicMs, wallMs: () => NOW_MS };
    const timers = {
      after: (delayMs: number, run: () => void) => this.#after(delayMs, run),
      soon: (run: () => void) => run(),
    };
    const observer = { event: (event: CoreEvent) => void this.events.push(event) };
    const isHealthy = (node: NodeId) => node === this.self || !this.unreachable.has(node);
    const transport = {
      ...directTransport,
      send: (to: NodeId, message: Uint8Array) => this.#send(to, message),
      isConnected: isHealthy,
    };
    const random = { bytes: (length: number) => new Uint8Array(length), below: () => 7 };
    this.rpc = createRpc({ transport, clock, timers, observer, random, maxCallsPerPeer: 100 });
    this.coordinator = new Coordinator({
      interpreter: simulatedInterpreter,
      dots: new DotAllocator(random),
      self: this.self,
      random,
      settings: defaultSettings,
      timeoutScale: 1,
      ring: {
        current: () => this.#ring,
        hash: () => "",
        preferenceList: (partition) => this.#routes[partition]!.read,
        routes: (partition) => this.#routes[partition]!,
        isMember: () => this.#ring.members.some(({ id }) => id === this.self),
        mayAcknowledge: () => this.mayAcknowledge,
        catchUp: (_, number) => this.catchUp(number),
      },
      store: this,
      pages: this,
      rpc: this.rpc,
      clusterTimeMs: clock.wallMs,
      ttlMarginMs: () => 0,
      rankFloor: () => NO_RANK,
      isMajorityBefore: () => false,
      allHealthyMs: () => Infinity,
      // Conditional requests need real owners, and are tested on cluster-harness.ts.
      acceptor: undefined as never,
      isRingSettled: () => true,
      // So is the change feed.
      logs: { onChangesLogged: () => undefined } as never,
      hadLogs: false,
      isTimeReliable: () => true,
      onCorrupt: () => undefined,
      clock,
      timers,
      hash,
      observer,
      isHealthy,
      isSlow: (node) => this.slow.has(node),
      latency: {
        roundTripMs: (node) => this.roundTripsMs.get(node) ?? 0,
        distanceMs: (node) => this.roundTripsMs.get(node) ?? 0,
        typicalMs: (kind) => this.typicalMs[kind],
        lateMs: (kind) => 40 + 4 * this.typicalMs[kind],
      },
      hedgeBudget: this.hedgeBudget,
      probe: (node) => void this.probed.push(node),
      countsForQuorum: (node) => !this.recovering.has(node),
    });
  }

  install(ring: Ring): void {
    this.#ring = ring;
    this.#routes = computeRoutes(ring);
  }

  async #catchUp(number: RingVersion): Promise<void> {
    if (compareRings(this.#ring, number) >= 0) return;
    const newer = this.fetchable.find((ring) => compareRings(ring, number) >= 0);
    if (newer !== undefined) this.install(newer);
  }

  /** Accepts a request forwarded by another node. */
  accept(
    from: NodeId,
    body: ForwardedMessage,
    senderRing: RingVersion = FIRST_RING_VERSION,
  ): Promise<OperationResult> {
    return this.coordinator.forwarder.accept({ ringVersion: senderRing, body }, from);
  }

  /** The i-th node of the preference list: owners, then fallbacks. */
  node(i: number): NodeId {
    return [...this.list.owners, ...this.list.fallbacks][i]!;
  }

  /** Its context is empty by default, so with siblings it reads nothing first. */
  put(text: string, options: Partial<RequestOptions> = {}, fields: Partial<PutRequest> = {}) {
    const value = utf8.encode(text);
    const request = {
      ...this.name,
      value,
      contentType: "text/plain",
      requestId: text,
      context: new Uint8Array(0),
      attempt: 1,
      ...fields,
    };
    return this.coordinator.put({ ...request, options: { ...noOptions, ...options } });
  }

  get(options: Partial<RequestOptions> = {}, reservation?: Reservation) {
    return this.coordinator.get({
      ...this.name,
      requestId: "get",
      options: { ...noOptions, ...options },
      reservation,
    });
  }

  delete(requestId: string, options: Partial<RequestOptions> = {}) {
    return this.coordinator.delete({
      ...this.name,
      requestId,
      attempt: 1,
      context: undefined,
      options: { ...noOptions, ...options },
    });
  }

  renew(ttlMs?: number) {
    return this.coordinator.renew({ ...this.name, requestId: "renew", ttlMs, options: noOptions });
  }

  /** Flushes pending promise callbacks, then returns the requests sent since the previous call. */
  async sent(): Promise<SentRequest[]> {
    await flushPromises();
    return this.#sent.splice(0);
  }

  /** Responds to a forwarded request. */
  async respondToForward(request: SentRequest, result: OperationResult): Promise<void> {
    await this.respond(request, FORWARD.response, result);
  }

  async respond<T>({ to, call }: SentRequest, codec: BodyCodec<T>, response: NoInfer<T>): Promise<void> {
    this.rpc.receive(to, encodeResponse(codec, call, response), "foreground");
    await flushPromises();
  }

  async ack(request: SentRequest): Promise<void> {
    await this.respond(request, REPLICATE.response, { kind: "ok" });
  }

  async rejectOutdated(request: SentRequest, replicaRing: RingVersion): Promise<void> {
    const outdated = { kind: "outdated", replicaRing } as const;
    if (request.request.kind === "read") await this.respondToRead(request, outdated);
    else await this.respond(request, REPLICATE.response, outdated);
  }

  async respondToRead(request: SentRequest, response: ReplicaRead | OutdatedRing): Promise<void> {
    await this.respond(request, READ.response, [{ index: 0, response }]);
  }

  async advance(ms: number): Promise<void> {
    const endMs = this.monotonicMs + ms;
    for (;;) {
      await flushPromises();
      const next = this.#timers.filter(({ atMs }) => atMs <= endMs).sort((a, b) => a.atMs - b.atMs)[0];
      if (next === undefined) break;
      this.#timers.splice(this.#timers.indexOf(next), 1);
      this.monotonicMs = next.atMs;
      next.run();
    }
    this.monotonicMs = endMs;
  }

  coordinate(write: CoordinatedWrite) {
    return this.localWrite(write);
  }

  async store(incoming: IncomingRecord): Promise<StoreResult> {
    this.storedRecords.push(incoming);
    return { kind: "ok" };
  }

  async addHintMarker(marker: HintMarker): Promise<StoreResult> {
    this.hintMarkers.push(marker);
    return { kind: "ok" };
  }

  read(query: ReplicaQuery): Promise<ReplicaRead> {
    return this.localRead(query);
  }

  writeError(): StoreError | undefined {
    return this.diskError;
  }

  oldestWriteAgeMs(): number {
    return this.oldestWriteMs;
  }

  #send(to: NodeId, message: Uint8Array): boolean {
    if (this.unreachable.has(to) || this.full.has(to) || to === this.self) return false;
    this.#sent.push({ to, call: decodeEnvelope(message).call, request: peerRequestOf(message) });
    return true;
  }

  #after(delayMs: number, run: () => void): () => void {
    const timer = { atMs: this.monotonicMs + delayMs, run };
    this.#timers.push(timer);
    return () => {
      this.#timers = this.#timers.filter((each) => each !== timer);
    };
  }
}

function peerRequestOf(message: Uint8Array): PeerRequest {
  const kind = endpointOf(message) as "read.batch" | Exclude<PeerRequest["kind"], "read">;
  // The harness runs `soon` at once, so each batch has one read.
  if (kind === "read.batch") return { kind: "read", ...requestOf(READ, message)[0]! };
  const endpoint = { replicate: REPLICATE, page: PAGE, range: RANGE, forward: FORWARD }[kind] as typeof PAGE;
  return { kind, ...requestOf(endpoint, message) } as PeerRequest;
}

const LOCAL_ACTOR = "00000000000000aa";
const PEER_ACTOR = "00000000000000bb";

/** A put as another node would forward it. */
export function forwardedPut(text: string, options: Partial<RequestOptions> = {}): ForwardedMessage {
  const request = {
    ...CART,
    requestHash: requestHashOf(text),
    options: { ...noOptions, timeoutMs: 1_000, ...options },
    seen: emptyVectorClock,
    hasContext: true,
    seenUntilMs: 0,
    dot: { actor: parseActorId(`${PEER_ACTOR}#1`), n: 1 },
    modifiedMs: 1,
    tombstone: false,
    value: utf8.encode(text),
    contentType: "",
  };
  return { operation: "write", request, timing: { sentAtMs: 0, failoverAfterMs: 40 } };
}

/** The result of a write on a healthy disk that does not have the key. */
function writeToEmptyDisk(write: CoordinatedWrite, actorPrefix: string): MergeResult & { kind: "ok" } {
  const limits = { maxSiblings: 100, maxRecordBytes: 1_000_000 };
  const actors = new ActorAllocator(() => actorPrefix);
  const result = applyCoordinated({ state: "absent" }, write, {
    actors,
    limits,
    hash,
    expiry: { expiredBeforeMs: 0 },
    findSuperseded: () => undefined,
  });
  if (result.kind === "failed") throw new Error(result.message);
  return { kind: "ok", isOtherAttempt: false, swap: undefined, record: result.record, dot: result.dot };
}

interface SampleWrite {
  readonly text: string;
  readonly tombstone?: boolean;
  readonly name?: BucketKey;
  readonly contentType?: string;
  /** Writes with the same actor get the same dot. */
  readonly actor?: string;
  readonly modifiedMs?: number;
  readonly expiry?: Expiry;
}

/** The read response of a replica that holds only this write. */
export function replicaRead(
  {
    text,
    tombstone = false,
    name = CART,
    contentType = "",
    actor = PEER_ACTOR,
    modifiedMs = 1,
    expiry,
  }: SampleWrite,
  want: "record" | "digest",
): ReplicaRead {
  const value = utf8.encode(text);
  const write = {
    ...name,
    position: positionOf(name, hash),
    tombstone,
    value,
    contentType,
    modifiedMs,
    expiry,
  };
  const { record } = writeToEmptyDisk(
    { ...write, requestHash: requestHashOf(text), seen: emptyVectorClock, hintFor: [] },
    actor,
  );
  return {
    kind: "found",
    record: want === "record" ? record : undefined,
    digest: hash.md5(record),
    hintFor: [],
  };
}

export const noOptions: RequestOptions = {
  r: undefined,
  w: undefined,
  pr: undefined,
  pw: undefined,
  timeoutMs: undefined,
};

function flushPromises(): Promise<void> {
  return new Promise((resolve) => void setImmediate(resolve));
}
