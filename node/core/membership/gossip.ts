import { MalformedBytes } from "../codec/bytes.ts";
import { isNodeId, type NodeId } from "../node-id.ts";
import type { World } from "../ports/runtime.ts";
import type { ControlCalls, ControlMessage, PeerDirectory } from "../ports/transport.ts";
import type { RingState } from "../ring/preference-list.ts";
import type { Ring, RingParameters } from "../ring/ring.ts";
import type { NodeSettings } from "../settings.ts";
import type { FailureDetector } from "./failure-detector.ts";
import {
  type MemberEntry,
  type MemberTable,
  type OwnDescription,
  parseEntry,
  parseStamp,
  type Stamp,
} from "./member-table.ts";

/**
 * Carries the member table from node to node (Dynamo §4.8.2). Once a second, a node exchanges it with one
 * random live peer. Now and then it also does so with a peer that is believed down, and with each peer that
 * connects. Both sides end with the later entry of every node. So a change is everywhere after about log2(n)
 * rounds.
 *
 * No node is special: two nodes that hear of each other through a third one dial each other. The ring keeper
 * exchanges the rings. Gossip only notices that a peer serves another ring, and has the two compared.
 */
export interface GossipParts extends Pick<World, "self" | "timers" | "random" | "observer"> {
  readonly table: MemberTable;
  readonly detector: FailureDetector;
  readonly ring: RingState & { peerConnected(id: NodeId): void };
  readonly calls: ControlCalls;
  readonly directory: PeerDirectory;
  readonly settings: Pick<NodeSettings, "gossipIntervalMs">;
  /** What this node says about itself now. Asked before each message that contains it. */
  readonly describeSelf: () => OwnDescription;
  /** Called after each entry or list of entries that a peer has sent. */
  readonly onEntries: () => void;
}

/** A round comes earlier or later by this share of the interval, so that nodes do not gossip in step. */
const JITTER = 0.2;
/** Once in this number of rounds, one more exchange goes to a peer that is believed down. */
const ROUNDS_PER_DOWN_PEER = 10;
const ANSWER_TIMEOUT_MS = 1_000;

export class Gossip {
  readonly #parts: GossipParts;
  #rounds = 0;

  constructor(parts: GossipParts) {
    this.#parts = parts;
  }

  /** Runs until the process ends. */
  start(): void {
    const { timers, random, settings } = this.#parts;
    const spreadMs = Math.max(1, Math.round(settings.gossipIntervalMs * JITTER * 2));
    const delayMs = settings.gossipIntervalMs * (1 - JITTER) + random.below(spreadMs);
    timers.after(delayMs, () => {
      this.#round();
      this.start();
    });
  }

  /** Of two nodes that have just connected, one begins. The exchange goes both ways. */
  peerConnected(id: NodeId): void {
    if (this.#parts.self < id) void this.#exchange(id);
  }

  /** Has something to say that should not wait for a round. */
  tellAll(): void {
    for (const peer of this.#parts.detector.connectedPeers()) void this.#exchange(peer);
  }

  /** Answers a message whose type starts with "gossip.". Refuses and reports malformed and foreign ones. */
  handleControl(from: NodeId, message: ControlMessage): ControlMessage {
    try {
      switch (message.type) {
        case "gossip.ping":
          return PONG;
        case "gossip.digest":
          return this.#answerDigest(from, message);
        case "gossip.push":
          this.#takeOver(parseEntries(message));
          return DONE;
        default:
          throw new MalformedBytes(`unknown message ${message.type.slice(0, 64)}`);
      }
    } catch (error) {
      if (!(error instanceof MalformedBytes)) throw error;
      return this.#refuse(from, error.message);
    }
  }

  #round(): void {
    const { detector } = this.#parts;
    const connected = detector.connectedPeers();
    const live = connected.filter((peer) => detector.isHealthy(peer));
    this.#exchangeWithOneOf(live);
    this.#rounds += 1;
    if (this.#rounds % ROUNDS_PER_DOWN_PEER !== 0) return;
    this.#exchangeWithOneOf(connected.filter((peer) => !detector.isHealthy(peer)));
  }

  #exchangeWithOneOf(peers: readonly NodeId[]): void {
    if (peers.length === 0) return;
    void this.#exchange(peers[this.#parts.random.below(peers.length)]!);
  }

  async #exchange(peer: NodeId): Promise<void> {
    const { table, calls, observer } = this.#parts;
    table.describeSelf(this.#parts.describeSelf());
    const question = digestMessage({ ring: this.#ringSummary(), stamps: table.stamps() });
    const answer = await calls.call(peer, question, ANSWER_TIMEOUT_MS);
    if (answer === undefined) return observer.event({ kind: "gossip_finished", outcome: "unanswered" });
    if (answer.type === "gossip.refused")
      return observer.event({ kind: "gossip_finished", outcome: "refused" });
    try {
      const delta = parseDelta(answer);
      const difference = ringsDiffer(this.#ringSummary(), delta.ring);
      if (difference !== undefined) throw new MalformedBytes(difference);
      this.#compareRings(peer, delta.ring);
      this.#takeOver(delta.entries);
      const wanted = delta.wanted.flatMap((id) => table.get(id) ?? []);
      if (wanted.length > 0) await calls.call(peer, pushMessage(wanted), ANSWER_TIMEOUT_MS);
      observer.event({ kind: "gossip_finished", outcome: "exchanged" });
    } catch (error) {
      if (!(error instanceof MalformedBytes)) throw error;
      this.#refuse(peer, error.message);
      observer.event({ kind: "gossip_finished", outcome: "refused" });
    }
  }

  #answerDigest(from: NodeId, message: ControlMessage): ControlMessage {
    const { table } = this.#parts;
    const { ring: theirs, stamps } = parseDigest(message);
    const ours = this.#ringSummary();
    const difference = ringsDiffer(ours, theirs);
    if (difference !== undefined) return this.#refuse(from, difference);
    this.#compareRings(from, theirs);
    table.describeSelf(this.#parts.describeSelf());
    const { news, wanted } = table.compare(stamps);
    return deltaMessage({ ring: ours, entries: news, wanted });
  }

  /** The ring keeper finds out which node is behind, or that two rings have the same number. */
  #compareRings(peer: NodeId, theirs: RingSummary | undefined): void {
    if (theirs !== undefined && theirs.digest !== this.#parts.ring.hash())
      this.#parts.ring.peerConnected(peer);
  }

  #takeOver(entries: readonly MemberEntry[]): void {
    const { table, directory, onEntries } = this.#parts;
    for (const { id, address } of table.merge(entries)) if (address !== "") directory.learn(id, address);
    onEntries();
  }

  #ringSummary(): RingSummary | undefined {
    const ring = this.#parts.ring.current();
    if (ring === undefined) return undefined;
    const { clusterId, generation, epoch, parameters } = ring;
    return { clusterId, generation, epoch, parameters, digest: this.#parts.ring.hash() };
  }

  #refuse(peerId: NodeId, reason: string): ControlMessage {
    this.#parts.observer.event({ kind: "peer_message_refused", peerId, reason });
    return refusedMessage(reason);
  }
}

/**
 * What members tell each other about themselves, as control messages:
 *
 * - `gossip.digest` has the stamps of all entries that the sender knows. The answer is `gossip.delta`. It has
 *   the entries that are old at the sender, and names the entries that are wanted.
 * - `gossip.push` has the wanted entries, if there are any. The answer is `gossip.done`.
 * - `gossip.ping` asks for a sign of life. The answer is `gossip.pong`.
 *
 * A digest and a delta also say which ring their sender serves. The answer to a digest of another cluster is
 * `gossip.refused`.
 *
 * 200 members make a digest of 12 KiB. A message has as many entries as fit into `ENTRIES_BYTES_MAX`. The
 * rest follows in later rounds.
 */
export interface RingSummary extends Pick<Ring, "clusterId" | "generation" | "epoch" | "parameters"> {
  /** See `ringDigest` in ring/document.ts. */
  readonly digest: string;
}

export interface Digest {
  readonly ring: RingSummary | undefined;
  readonly stamps: readonly Stamp[];
}

export interface Delta {
  readonly ring: RingSummary | undefined;
  readonly entries: readonly MemberEntry[];
  readonly wanted: readonly NodeId[];
}

export const PING: ControlMessage = { type: "gossip.ping" };
export const PONG: ControlMessage = { type: "gossip.pong" };
export const DONE: ControlMessage = { type: "gossip.done" };

/** Together with the wanted ids, a message stays below the 64 KiB of one frame. */
export const ENTRIES_BYTES_MAX = 40 * 1024;
const WANTED_MAX = 400;
/** More than any cluster has. */
const STAMPS_MAX = 12_000;
const ENTRIES_MAX = 1_000;

export function digestMessage({ ring, stamps }: Digest): ControlMessage {
  return { type: "gossip.digest", ring: ring ?? null, stamps };
}

export function deltaMessage({ ring, entries, wanted }: Delta): ControlMessage {
  return {
    type: "gossip.delta",
    ring: ring ?? null,
    entries: fitting(entries),
    wanted: wanted.slice(0, WANTED_MAX),
  };
}

export function pushMessage(entries: readonly MemberEntry[]): ControlMessage {
  return { type: "gossip.push", entries: fitting(entries) };
}

export function refusedMessage(reason: string): ControlMessage {
  return { type: "gossip.refused", reason };
}

/** Throws MalformedBytes, also if a single stamp is malformed. */
export function parseDigest(message: ControlMessage): Digest {
  const stamps = listOf(message, "stamps", STAMPS_MAX).map((value) => {
    const stamp = parseStamp(value);
    if (stamp === undefined) throw new MalformedBytes("gossip.digest: stamps are not [id, number, number]");
    return stamp;
  });
  return { ring: parseRingSummary(message["ring"]), stamps };
}

/** Throws MalformedBytes. */
export function parseDelta(message: ControlMessage): Delta {
  if (message.type !== "gossip.delta")
    throw new MalformedBytes(`${message.type.slice(0, 64)} is no gossip.delta`);
  const wanted = listOf(message, "wanted", STAMPS_MAX);
  if (!wanted.every(isNodeId)) throw new MalformedBytes("gossip.delta: wanted are not node ids");
  return { ring: parseRingSummary(message["ring"]), entries: parseEntries(message), wanted };
}

/** The entries of a push or a delta. Throws MalformedBytes. */
export function parseEntries(message: ControlMessage): MemberEntry[] {
  return listOf(message, "entries", ENTRIES_MAX).map((value) => {
    const entry = parseEntry(value);
    if (entry === undefined) throw new MalformedBytes(`${message.type.slice(0, 64)}: an entry is malformed`);
    return entry;
  });
}

/** Why these two must not gossip; undefined if they may. A node without a ring may gossip with all. */
export function ringsDiffer(
  ours: RingSummary | undefined,
  theirs: RingSummary | undefined,
): string | undefined {
  if (ours === undefined || theirs === undefined) return undefined;
  if (ours.clusterId !== theirs.clusterId)
    return `other cluster: ${theirs.clusterId} instead of ${ours.clusterId}`;
  const names = Object.keys(ours.parameters) as (keyof RingParameters)[];
  const differing = names.find((name) => ours.parameters[name] !== theirs.parameters[name]);
  if (differing === undefined) return undefined;
  return `other parameters: ${differing} is ${theirs.parameters[differing]} instead of ${ours.parameters[differing]}`;
}

function parseRingSummary(value: unknown): RingSummary | undefined {
  if (value === null || value === undefined) return undefined;
  const { clusterId, generation, epoch, digest, parameters } = value as Record<string, unknown>;
  const { partitions, replicas, hash, leafFormat } = (parameters ?? {}) as Record<string, unknown>;
  const texts = [clusterId, digest, hash];
  const numbers = [generation, epoch, partitions, replicas, leafFormat];
  if (
    !texts.every((text) => typeof text === "string" && text.length <= 64) ||
    !numbers.every((number) => Number.isSafeInteger(number))
  ) {
    throw new MalformedBytes("gossip: the ring's summary is malformed");
  }
  return value as RingSummary;
}

function listOf(message: ControlMessage, field: string, max: number): readonly unknown[] {
  const list = message[field];
  if (!Array.isArray(list) || list.length > max)
    throw new MalformedBytes(`${message.type.slice(0, 64)}: ${field} is no list of at most ${max}`);
  return list;
}

/** The first entries, as many as fit. */
function fitting(entries: readonly MemberEntry[]): MemberEntry[] {
  const taken: MemberEntry[] = [];
  let bytes = 0;
  for (const entry of entries) {
    bytes += utf8.encode(JSON.stringify(entry)).length;
    if (bytes > ENTRIES_BYTES_MAX) break;
    taken.push(entry);
  }
  return taken;
}

const utf8 = new TextEncoder();
