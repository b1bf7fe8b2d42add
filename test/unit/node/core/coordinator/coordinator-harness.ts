import { KeyedHash } from "../../../../../node/adapters/runtime.ts";
import { ClusterSecret } from "../../../../../node/adapters/secret.ts";
import { Coordinator } from "../../../../../node/core/coordinator/coordinator.ts";
import {
  FORWARD,
  type ForwardedMessage,
  type Outcome,
} from "../../../../../node/core/coordinator/forward.ts";
import type { PutRequest, RequestOptions } from "../../../../../node/core/coordinator/types.ts";
import type { Reservation } from "../../../../../node/core/memory-budget.ts";
import type { NodeId } from "../../../../../node/core/node-id.ts";
import type { CoreEvent } from "../../../../../node/core/ports/events.ts";
import type { PageStore } from "../../../../../node/core/ports/node-store.ts";
import type {
  CoordinatedWrite,
  IncomingRecord,
  Merged,
  MissedByOwners,
  ReplicaQuery,
  ReplicaRead,
  ReplicaStore,
  Stored,
} from "../../../../../node/core/ports/replica-store.ts";
import type { PageQuery, PageRead } from "../../../../../node/core/ports/scan.ts";
import { type PartitionRoutes, routesOf } from "../../../../../node/core/ring/preference-list.ts";
import {
  compareRings,
  FORMED,
  partitionOf,
  positionOf,
  type PreferenceList,
  type Ring,
  type RingMember,
  type RingNumber,
} from "../../../../../node/core/ring/ring.ts";
import type { Codec } from "../../../../../node/core/rpc/endpoint.ts";
import { decodeEnvelope, encodeResponse } from "../../../../../node/core/rpc/messages.ts";
import {
  PAGE,
  type Planned,
  READ,
  type ReadRequest,
  REPLICATE,
  type ReplicateRequest,
} from "../../../../../node/core/rpc/replica-endpoints.ts";
import type { Rpc } from "../../../../../node/core/rpc/rpc.ts";
import { defaultSettings } from "../../../../../node/core/settings.ts";
import { applyCoordinated } from "../../../../../node/core/storage/writer/apply.ts";
import type { Expiry } from "../../../../../node/core/version/record.ts";
import { ActorMint, emptyVectorClock, parseActorId } from "../../../../../node/core/version/vector-clock.ts";
import { ringOf } from "../reconfig/made-ring.ts";
import { createRpc, endpointOf, requestOf } from "../rpc/rpc-fixtures.ts";

type PeerRequest =
  | ({ readonly kind: "replicate" } & Planned<ReplicateRequest>)
  | ({ readonly kind: "read" } & Planned<ReadRequest>)
  | ({ readonly kind: "page" } & Planned<PageQuery>)
  | ({ readonly kind: "forward" } & Planned<ForwardedMessage>);

/** A request that the coordinator has sent to a peer and that awaits a response. */
export interface SentRequest {
  readonly to: NodeId;
  readonly call: number;
  readonly request: PeerRequest;
}

const utf8 = new TextEncoder();
export const emptyPage: PageRead = { status: "read", rows: [], through: undefined, corrupt: [] };
/** Cluster time, which is frozen in these tests. */
export const NOW_MS = 1_700_000_000_000;
export const hash = new KeyedHash(
  new ClusterSecret([{ id: 1, bytes: new Uint8Array(32), retiredMs: undefined }], () => 0),
);
export const CART = { bucket: utf8.encode("carts"), key: utf8.encode("cart") };
const position = positionOf(CART, hash);

type Retry = Pick<PutRequest, "attempt" | "failedContext"> & Partial<Pick<PutRequest, "context">>;

export class CoordinatorHarness implements ReplicaStore, PageStore {
  /** The preference list of CART in the initial ring. */
  readonly list: PreferenceList;
  /** Newer rings that this node can fetch from a peer. */
  readonly fetchable: Ring[] = [];
  catchUp: (number: RingNumber) => Promise<void> = (number) => this.#catchUp(number);
  readonly self: NodeId;
  readonly coordinator: Coordinator;
  readonly rpc: Rpc;
  readonly events: CoreEvent[] = [];
  readonly unreachable = new Set<NodeId>();
  /** Nodes that this node considers to be recovering. */
  readonly recovering = new Set<NodeId>();
  readonly slow = new Set<NodeId>();
  /** Nodes that are connected, but whose send windows are full. */
  readonly full = new Set<NodeId>();
  /** The results of the local disk. Tests replace these functions to simulate a slow or failing disk. */
  ownWrite: (write: CoordinatedWrite) => { merged: Promise<Merged>; durable: Promise<Stored> } = (write) => ({
    merged: Promise.resolve(mergedCopy(write, OWN_ACTOR)),
    durable: Promise.resolve({ ok: true }),
  });
  ownRead: (query: ReplicaQuery) => Promise<ReplicaRead> = async () => ({ status: "not_found" });
  readPage: (query: PageQuery) => Promise<PageRead> = async () => emptyPage;
  readonly ownStored: IncomingRecord[] = [];
  readonly ownMarks: MissedByOwners[] = [];
  readonly probed: NodeId[] = [];
  oldestWriteMs = 0;
  mayAcknowledge = true;
  nowMs = 0;
  #ring: Ring;
  #routes: readonly PartitionRoutes[] = [];
  #sent: SentRequest[] = [];
  #timers: { atMs: number; run: () => void }[] = [];

  /** `at` is the coordinator's index in the preference list of CART, owners first. */
  constructor({ at, ...about }: { at: number } & ({ members: readonly RingMember[] } | { ring: Ring })) {
    this.#ring = "ring" in about ? about.ring : ringOf(about);
    this.install(this.#ring);
    this.list = this.#routes[partitionOf(position, this.#ring.parameters.partitions)]!.read;
    this.self = this.node(at);

    const clock = { monotonicMs: () => this.nowMs, wallMs: () => NOW_MS };
    const timers = {
      after: (delayMs: number, run: () => void) => this.#after(delayMs, run),
      soon: (run: () => void) => run(),
    };
    const observer = { event: (event: CoreEvent) => void this.events.push(event) };
    const isHealthy = (node: NodeId) => node === this.self || !this.unreachable.has(node);
    const transport = {
      send: (to: NodeId, message: Uint8Array) => this.#send(to, message),
      isConnected: isHealthy,
    };
    const random = { bytes: (length: number) => new Uint8Array(length), below: () => 7 };
    this.rpc = createRpc({ transport, clock, timers, observer, random, maxCallsPerPeer: 100 });
    this.coordinator = new Coordinator({
      self: this.self,
      random,
      settings: defaultSettings,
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
      clock,
      timers,
      hash,
      observer,
      isHealthy,
      isSlow: (node) => this.slow.has(node),
      probe: (node) => void this.probed.push(node),
      isVoter: (node) => !this.recovering.has(node),
    });
  }

  install(ring: Ring): void {
    this.#ring = ring;
    this.#routes = routesOf(ring);
  }

  async #catchUp(number: RingNumber): Promise<void> {
    if (compareRings(this.#ring, number) >= 0) return;
    const later = this.fetchable.find((ring) => compareRings(ring, number) >= 0);
    if (later !== undefined) this.install(later);
  }

  /** Accepts a request forwarded by another node. */
  accept(from: NodeId, body: ForwardedMessage, planned: RingNumber = FORMED): Promise<Outcome> {
    return this.coordinator.forwarder.accept({ planned, body }, from);
  }

  /** The i-th node of the preference list: owners, then fallbacks. */
  node(i: number): NodeId {
    return [...this.list.owners, ...this.list.fallbacks][i]!;
  }

  put(text: string, options: Partial<RequestOptions> = {}, retry: Retry = { attempt: 1 }) {
    const value = utf8.encode(text);
    const request = {
      ...CART,
      value,
      contentType: "text/plain",
      requestId: text,
      context: new Uint8Array(0),
      ...retry,
    };
    return this.coordinator.put({ ...request, options: { ...noOptions, ...options } });
  }

  get(options: Partial<RequestOptions> = {}, reservation?: Reservation) {
    return this.coordinator.get({
      ...CART,
      requestId: "get",
      options: { ...noOptions, ...options },
      reservation,
    });
  }

  delete(requestId: string, options: Partial<RequestOptions> = {}) {
    return this.coordinator.delete({
      ...CART,
      requestId,
      attempt: 1,
      context: undefined,
      options: { ...noOptions, ...options },
    });
  }

  renew(ttlMs?: number) {
    return this.coordinator.renew({ ...CART, requestId: "renew", ttlMs, options: noOptions });
  }

  /** Flushes pending promise callbacks, then returns the requests sent since the previous call. */
  async sent(): Promise<SentRequest[]> {
    await settled();
    return this.#sent.splice(0);
  }

  /** Responds to a forwarded request. */
  async reply(request: SentRequest, outcome: Outcome): Promise<void> {
    await this.respond(request, FORWARD.response, outcome);
  }

  async respond<T>({ to, call }: SentRequest, codec: Codec<T>, response: NoInfer<T>): Promise<void> {
    this.rpc.receive(to, encodeResponse(codec, call, response), "foreground");
    await settled();
  }

  async ack(request: SentRequest): Promise<void> {
    await this.respond(request, REPLICATE.response, { ok: true });
  }

  async refuse(request: SentRequest, theirs: RingNumber): Promise<void> {
    await this.respond(request, REPLICATE.response, { status: "stale", theirs });
  }

  async show(request: SentRequest, read: ReplicaRead): Promise<void> {
    await this.respond(request, READ.response, read);
  }

  async advance(ms: number): Promise<void> {
    const endMs = this.nowMs + ms;
    for (;;) {
      await settled();
      const due = this.#timers.filter(({ atMs }) => atMs <= endMs).sort((a, b) => a.atMs - b.atMs)[0];
      if (due === undefined) break;
      this.#timers.splice(this.#timers.indexOf(due), 1);
      this.nowMs = due.atMs;
      due.run();
    }
    this.nowMs = endMs;
  }

  coordinate(write: CoordinatedWrite) {
    return this.ownWrite(write);
  }

  async store(incoming: IncomingRecord): Promise<Stored> {
    this.ownStored.push(incoming);
    return { ok: true };
  }

  async mark(missed: MissedByOwners): Promise<Stored> {
    this.ownMarks.push(missed);
    return { ok: true };
  }

  read(query: ReplicaQuery): Promise<ReplicaRead> {
    return this.ownRead(query);
  }

  oldestWriteAgeMs(): number {
    return this.oldestWriteMs;
  }

  #send(to: NodeId, message: Uint8Array): boolean {
    if (this.unreachable.has(to) || this.full.has(to) || to === this.self) return false;
    const kind = endpointOf(message) as PeerRequest["kind"];
    const endpoint = { replicate: REPLICATE, read: READ, page: PAGE, forward: FORWARD }[kind] as typeof READ;
    const request = { kind, ...requestOf(endpoint, message) } as PeerRequest;
    this.#sent.push({ to, call: decodeEnvelope(message).call, request });
    return true;
  }

  #after(delayMs: number, run: () => void): () => void {
    const timer = { atMs: this.nowMs + delayMs, run };
    this.#timers.push(timer);
    return () => {
      this.#timers = this.#timers.filter((each) => each !== timer);
    };
  }
}

const OWN_ACTOR = "00000000000000aa";
const PEER_ACTOR = "00000000000000bb";

/** A put as another node would forward it. */
export function forwardedPut(text: string, options: Partial<RequestOptions> = {}): ForwardedMessage {
  const request = {
    ...CART,
    requestId: text,
    options: { ...noOptions, timeoutMs: 1_000, ...options },
    seen: emptyVectorClock,
    seenUntilMs: 0,
    timeToLive: undefined,
    handed: { dot: { actor: parseActorId(`${PEER_ACTOR}#1`), n: 1 }, modifiedMs: 1 },
    tombstone: false,
    value: utf8.encode(text),
    contentType: "",
  };
  return { operation: "write", request, timing: { sentAtMs: 0, beginWithinMs: 40 } };
}

/** The result of a write on a healthy disk that does not have the key. */
function mergedCopy(write: CoordinatedWrite, databaseActor: string): Merged & { ok: true } {
  const limits = { maxSiblings: 100, maxRecordBytes: 1_000_000 };
  const mint = new ActorMint(databaseActor);
  const applied = applyCoordinated({ state: "absent" }, write, {
    mint,
    limits,
    hash,
    due: { overMs: 0 },
    wasReplaced: () => false,
  });
  if (!applied.ok) throw new Error(applied.message);
  return { ok: true, record: applied.record, dot: applied.dot };
}

interface ShownWrite {
  readonly text: string;
  readonly tombstone?: boolean;
  readonly requestId?: string;
  readonly contentType?: string;
  /** Writes with the same actor get the same dot. */
  readonly actor?: string;
  readonly modifiedMs?: number;
  readonly expiry?: Expiry;
}

/** The read response of a replica that holds only this write to CART. */
export function shownCopy(
  {
    text,
    tombstone = false,
    requestId = text,
    contentType = "",
    actor = PEER_ACTOR,
    modifiedMs = 1,
    expiry,
  }: ShownWrite,
  want: "record" | "digest",
): ReplicaRead {
  const value = utf8.encode(text);
  const write = { ...CART, position, tombstone, value, requestId, contentType, modifiedMs, expiry };
  const { record } = mergedCopy({ ...write, seen: new Uint8Array(0), hintFor: [] }, actor);
  return {
    status: "found",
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

function settled(): Promise<void> {
  return new Promise((resolve) => void setImmediate(resolve));
}
