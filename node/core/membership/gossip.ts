import * as Type from "typebox/type";
import { MalformedBytes } from "../codec/bytes.ts";
import { type Infer, integer, nodeIdSchema } from "../codec/schema.ts";
import type { NodeId } from "../node-id.ts";
import type { Runtime } from "../ports/runtime.ts";
import type { PeerDirectory } from "../ports/transport.ts";
import type { RingView } from "../ring/preference-list.ts";
import { empty, endpoint, json } from "../rpc/endpoint.ts";
import type { Rpc } from "../rpc/rpc.ts";
import type { NodeSettings } from "../settings.ts";
import type { FailureDetector } from "./failure-detector.ts";
import {
  entrySchema,
  type MemberEntry,
  type MemberTable,
  type OwnDescription,
  entryVersionSchema,
} from "./member-table.ts";

/**
 * Push-pull gossip of the member table (Dynamo §4.8.2). Once a second, a node exchanges entries with one
 * random healthy peer. It also gossips with each peer that connects, and occasionally with a peer that is
 * marked down. Both sides end up with the newest entry for every node, so an update reaches all nodes in
 * about log2(n) rounds.
 *
 * No node is special: two nodes that learn of each other through a third connect directly. Rings are not
 * gossiped. Gossip only detects that a peer has a different ring, and asks the ring manager to compare the
 * two.
 */

interface GossipDeps extends Runtime {
  readonly table: MemberTable;
  readonly detector: FailureDetector;
  readonly ring: RingView & { peerConnected(id: NodeId): void };
  readonly rpc: Rpc;
  readonly directory: PeerDirectory;
  readonly settings: NodeSettings;
  /** Returns this node's current description. Called before each message that includes it. */
  readonly describeSelf: () => OwnDescription;
  /** Called at the start of each round, even without peers. */
  readonly onRound: () => void;
  /** Called after processing the entries that a peer has sent. */
  readonly onEntries: () => void;
}

/** The interval varies by this fraction in either direction, so that nodes do not gossip in lockstep. */
const JITTER = 0.2;
/** Once in this many rounds, an extra exchange goes to a peer that is marked down. */
const ROUNDS_PER_DOWN_PEER = 10;
const CALL_TIMEOUT_MS = 1_000;
/** Keeps a message, including the wanted IDs, within one 64 KiB frame. The rest follows in later rounds. */
const MAX_ENTRIES_BYTES = 40 * 1024;
const MAX_WANTED = 400;
/** Larger than any cluster. */
const MAX_VERSIONS = 12_000;
const utf8 = new TextEncoder();

const shortText = Type.String({ maxLength: 64 });
const entriesSchema = Type.Array(entrySchema, { maxItems: 1_000 });

/** The sender's ring; absent if it has none. */
const summarySchema = Type.Object({
  clusterId: shortText,
  generation: integer(0),
  epoch: integer(0),
  parameters: Type.Object({
    partitions: integer(0),
    replicas: integer(0),
    hash: shortText,
    leafFormat: integer(0),
  }),
  digest: shortText,
});
type RingSummary = Infer<typeof summarySchema>;

const digestSchema = Type.Object({
  ring: Type.Optional(summarySchema),
  versions: Type.Array(entryVersionSchema, { maxItems: MAX_VERSIONS }),
});
const deltaSchema = Type.Object({
  ring: Type.Optional(summarySchema),
  entries: entriesSchema,
  wanted: Type.Array(nodeIdSchema, { maxItems: MAX_VERSIONS }),
});

/**
 * Sends the version of every entry that the caller knows (12 KiB for 200 members). The response has the
 * entries that the caller lacks, and the IDs of those that the peer wants. A caller from another cluster is
 * rejected.
 */
export const GOSSIP_DIGEST = endpoint("gossip.digest", json(digestSchema), json(deltaSchema), "control");

/** Sends the wanted entries. */
export const GOSSIP_PUSH = endpoint(
  "gossip.push",
  json(Type.Object({ entries: entriesSchema })),
  empty,
  "control",
);

export class Gossip {
  readonly #deps: GossipDeps;
  #rounds = 0;

  constructor(deps: GossipDeps) {
    this.#deps = deps;
    deps.rpc.handle(GOSSIP_DIGEST, (digest, from) => this.#handleDigest(digest, from));
    deps.rpc.handle(GOSSIP_PUSH, ({ entries }) => this.#mergeEntries(entries));
  }

  /** Runs until the process exits. */
  start(): void {
    const { timers, random, settings } = this.#deps;
    const spreadMs = Math.max(1, Math.round(settings.gossipIntervalMs * JITTER * 2));
    const delayMs = settings.gossipIntervalMs * (1 - JITTER) + random.below(spreadMs);
    timers.after(delayMs, () => {
      this.#round();
      this.start();
    });
  }

  /** Only the node with the lower ID initiates, because an exchange updates both sides. */
  peerConnected(id: NodeId): void {
    if (this.#deps.self < id) void this.#exchange(id);
  }

  /** Gossips with all connected peers immediately, for updates that should not wait for the next round. */
  gossipNow(): void {
    for (const peer of this.#deps.detector.connectedPeers()) void this.#exchange(peer);
  }

  #round(): void {
    const { detector, table } = this.#deps;
    const connected = detector.connectedPeers();
    // A node without peers still needs its own entry, to know that its ring is settled.
    if (connected.length === 0) table.describeSelf(this.#deps.describeSelf());
    this.#deps.onRound();
    const live = connected.filter((peer) => detector.isHealthy(peer));
    this.#exchangeWithOneOf(live);
    this.#rounds += 1;
    if (this.#rounds % ROUNDS_PER_DOWN_PEER !== 0) return;
    this.#exchangeWithOneOf(connected.filter((peer) => !detector.isHealthy(peer)));
  }

  #exchangeWithOneOf(peers: readonly NodeId[]): void {
    if (peers.length === 0) return;
    void this.#exchange(peers[this.#deps.random.below(peers.length)]!);
  }

  async #exchange(peer: NodeId): Promise<void> {
    const { table, rpc, observer } = this.#deps;
    table.describeSelf(this.#deps.describeSelf());
    const ring = this.#ringSummary();
    const digest = { ...(ring && { ring }), versions: table.versions() };
    const options = { timeoutMs: CALL_TIMEOUT_MS * this.#deps.timeoutScale };
    const { status, response: delta } = await rpc.call(peer, GOSSIP_DIGEST, digest, options);
    if (delta === undefined)
      return observer.event({
        kind: "gossip_finished",
        result: status === "invalid" ? "rejected" : "timeout",
      });
    const mismatch = findRingMismatch(this.#ringSummary(), delta.ring);
    if (mismatch !== undefined) {
      observer.event({ kind: "peer_message_rejected", peerId: peer, reason: mismatch });
      return observer.event({ kind: "gossip_finished", result: "rejected" });
    }
    this.#compareRings(peer, delta.ring);
    this.#mergeEntries(delta.entries);
    const wanted = delta.wanted.flatMap((id) => table.get(id) ?? []);
    if (wanted.length > 0) await rpc.call(peer, GOSSIP_PUSH, { entries: truncateToFit(wanted) }, options);
    observer.event({ kind: "gossip_finished", result: "ok" });
  }

  #handleDigest(
    { ring: theirs, versions }: Infer<typeof digestSchema>,
    from: NodeId,
  ): Infer<typeof deltaSchema> {
    const { table } = this.#deps;
    const ring = this.#ringSummary();
    const mismatch = findRingMismatch(ring, theirs);
    if (mismatch !== undefined) throw new MalformedBytes(mismatch);
    this.#compareRings(from, theirs);
    table.describeSelf(this.#deps.describeSelf());
    const { newer, wanted } = table.compare(versions);
    return { ...(ring && { ring }), entries: truncateToFit(newer), wanted: wanted.slice(0, MAX_WANTED) };
  }

  /** The ring manager determines which node is behind, or that two different rings have the same version. */
  #compareRings(peer: NodeId, theirs: RingSummary | undefined): void {
    if (theirs !== undefined && theirs.digest !== this.#deps.ring.hash()) this.#deps.ring.peerConnected(peer);
  }

  #mergeEntries(entries: readonly MemberEntry[]): void {
    const { table, directory, onEntries } = this.#deps;
    for (const { id, address } of table.merge(entries)) if (address !== "") directory.addAddress(id, address);
    onEntries();
  }

  #ringSummary(): RingSummary | undefined {
    const ring = this.#deps.ring.current();
    if (ring === undefined) return undefined;
    const { clusterId, generation, epoch, parameters } = ring;
    return { clusterId, generation, epoch, parameters, digest: this.#deps.ring.hash() };
  }
}

/** Returns the reason why two nodes must not gossip, if any. A node without a ring may gossip with anyone. */
function findRingMismatch(
  ours: RingSummary | undefined,
  theirs: RingSummary | undefined,
): string | undefined {
  if (ours === undefined || theirs === undefined) return undefined;
  if (ours.clusterId !== theirs.clusterId)
    return `cluster mismatch: expected ${ours.clusterId}, got ${theirs.clusterId}`;
  const names = Object.keys(ours.parameters) as (keyof RingSummary["parameters"])[];
  const differing = names.find((name) => ours.parameters[name] !== theirs.parameters[name]);
  if (differing === undefined) return undefined;
  return (
    `ring parameter mismatch: ${differing} is ${theirs.parameters[differing]}, expected ` +
    `${ours.parameters[differing]}`
  );
}

/** Returns the longest prefix of the entries that fits in one message. */
function truncateToFit(entries: readonly MemberEntry[]): MemberEntry[] {
  const prefix: MemberEntry[] = [];
  let bytes = 0;
  for (const entry of entries) {
    bytes += utf8.encode(JSON.stringify(entry)).length;
    if (bytes > MAX_ENTRIES_BYTES) break;
    prefix.push(entry);
  }
  return prefix;
}
