import { MalformedBytes } from "../../codec/bytes.ts";
import { type NodeId, nodeName } from "../../node-id.ts";
import type { LeafHash, LeafRange, MerkleStore } from "../../ports/replica-store.ts";
import type { Runtime } from "../../ports/runtime.ts";
import { keepersOf, type KeepersRing } from "../../ring/preference-list.ts";
import { partitionOf } from "../../ring/ring.ts";
import type { Endpoint } from "../../rpc/endpoint.ts";
import type { Rpc } from "../../rpc/rpc.ts";
import { decodeRecord } from "../../version/codec.ts";
import { compareBytes } from "../../version/record.ts";
import { partitionOfLeaf, sharedPartitions, type Versions } from "./diff.ts";
import {
  type Answer,
  type AnswerKind,
  ANTI_ENTROPY,
  type Declined,
  type Question,
  MAX_ROWS_PER_ANSWER,
} from "./messages.ts";

/**
 * The serving side of an anti-entropy exchange. It exposes its Merkle tree and records only to nodes that own
 * the same partitions, or will own them after the current ring change. Any node may list its rows and their
 * versions, because a node with misplaced data needs them.
 *
 * The server is stateless between requests, except for the slots in `OutgoingTransfers`. The cost of a
 * request is bounded, and so is the number of concurrent requests; any more are rejected as "busy".
 */


export interface ExchangeServerDeps extends Runtime {
  readonly rpc: Rpc;
  readonly ring: KeepersRing;
  readonly merkle: MerkleStore;
  /** Whether this node is willing to start serving an exchange to that peer now. */
  readonly mayBegin: (peer: NodeId) => boolean;
  /**
   * Whether this node has lost data of partitions that it owns and has not recovered it yet. It must not act
   * as a transfer source then: the new owner may not know of the loss, and the ring change would rely on a
   * sync that lacks acknowledged writes.
   */
  readonly lacksOwnCopies: () => boolean;
  /** Called when all of a peer's roots match this node's. */
  readonly onEqual: (peer: NodeId, partitions: readonly number[]) => void;
  /** Called for each local row that fails its checksum. */
  readonly onCorrupt: (position: Uint8Array) => void;
  /** Called with one leaf from each local block whose root is not the sum of its leaves. */
  readonly onRootsWrong: (leaves: readonly number[]) => void;
}

/** Limits on concurrent requests. A peer gets two, because its first may have timed out. */
const MAX_SERVED = 4;
const MAX_SERVED_PER_PEER = 2;
/** A response is truncated before its records would exceed this size. */
const MAX_ANSWER_BYTES = 1024 * 1024;

export class ExchangeServer {
  readonly #parts: ExchangeServerDeps;
  readonly #served: NodeId[] = [];
  readonly #transfers = new TransfersOut();

  constructor(parts: ExchangeServerDeps) {
    this.#parts = parts;
    for (const endpoint of Object.values(ANTI_ENTROPY) as Endpoint<Question, Answer<AnswerKind>>[]) {
      parts.rpc.handle(
        endpoint,
        (question, from) => this.#admitted(from, question),
        ({ kind: question }, { status: answer }, peerId, bytes) =>
          parts.observer.event({ kind: "anti_entropy_request_served", peerId, question, answer, bytes }),
      );
    }
  }

  async #admitted(from: NodeId, question: Question): Promise<Answer<AnswerKind>> {
    const declined = this.#declines(from, question);
    if (declined !== undefined) return declined;
    this.#served.push(from);
    try {
      return await this.#answered(from, question);
    } finally {
      this.#served.splice(this.#served.indexOf(from), 1);
    }
  }

  #declines(from: NodeId, question: Question): Declined | undefined {
    const { self, ring, mayBegin, lacksOwnCopies } = this.#parts;
    const current = ring.current();
    if (current === undefined || ring.hash() !== question.ring.digest) {
      const message = `${nodeName(self)} is at epoch ${current?.epoch ?? 0} of the ring, and ${nodeName(from)} at epoch ${question.ring.epoch}`;
      return { status: "ring_mismatch", message };
    }
    if (!this.#mayAsk(from, question, current.parameters.partitions))
      return {
        status: "refused",
        message: `${nodeName(from)} asked ${nodeName(self)} for partitions that it does not own`,
      };
    const ofPeer = this.#served.filter((peer) => peer === from).length;
    if (this.#served.length >= MAX_SERVED || ofPeer >= MAX_SERVED_PER_PEER)
      return {
        status: "busy",
        message: `${nodeName(self)} is busy with ${this.#served.length} questions of other nodes`,
      };
    const nowMs = this.#parts.clock.monotonicMs();
    if (question.kind === "roots" && question.partitions !== undefined) {
      if (lacksOwnCopies()) return { status: "busy", message: `${nodeName(self)} is recovering lost data` };
      if (!this.#transfers.admit(from, nowMs))
        return {
          status: "busy",
          message: `${nodeName(self)} is busy giving copies to ${MAX_TRANSFERS_OUT} other nodes`,
        };
    } else if (question.kind === "roots" && !mayBegin(from)) {
      return { status: "busy", message: `${nodeName(self)} is comparing its copies with another node` };
    }
    this.#transfers.asked(from, nowMs);
    return undefined;
  }

  /**
   * Whether the request is allowed. A peer may request roots, leaves and records of partitions that both
   * nodes store, and rows and versions of any partition that this node stores. A roots request without a
   * partition list must have one root per shared partition.
   */
  #mayAsk(from: NodeId, question: Question, partitions: number): boolean {
    const { self, ring } = this.#parts;
    const isKept = (partition: number): boolean => keepersOf(ring, partition).includes(self);
    const isShared = (partition: number): boolean =>
      isKept(partition) && keepersOf(ring, partition).includes(from);
    switch (question.kind) {
      case "roots":
        if (question.partitions !== undefined)
          return question.partitions.every((partition) => partition < partitions && isShared(partition));
        return (
          sharedPartitions(ring, self, from).length === question.roots.length && question.roots.length > 0
        );
      case "leaves":
        return question.ranges.every((range) => partitionsOf(range, partitions).every(isShared));
      case "rows":
        return question.leaves.every((leaf) => isKept(partitionOfLeaf(leaf, partitions)));
      case "versions":
        return question.positions.every((position) => isKept(partitionOf(position, partitions)));
      case "records":
        return question.positions.every((position) => isShared(partitionOf(position, partitions)));
    }
  }

  #answered(from: NodeId, question: Question): Promise<Answer<AnswerKind>> {
    switch (question.kind) {
      case "roots":
        return this.#roots(from, question);
      case "leaves":
        return this.#leaves(question.ranges);
      case "rows":
        return this.#rows(question.leaves, question.after);
      case "versions":
        return this.#versions(question.positions);
      case "records":
        return this.#records(question.positions);
    }
  }

  async #roots(from: NodeId, question: Extract<Question, { kind: "roots" }>): Promise<Answer<AnswerKind>> {
    const { self, ring, merkle, onEqual } = this.#parts;
    const { roots: theirs, partitions } = question;
    const shared = partitions ?? sharedPartitions(ring, self, from);
    const read = await merkle.partitionRoots(ring.current()?.parameters.partitions ?? 0);
    if (read.status === "failed") return read;
    const differing = [...shared.keys()].filter((i) => {
      const ours = read.partitions[shared[i]!];
      return ours === undefined || compareBytes(ours.root, theirs[i]!) !== 0;
    });
    if (differing.length === 0 && partitions === undefined) onEqual(from, shared);
    if (differing.length === 0) this.#transfers.ended(from);
    return { status: "ok", body: { differing } };
  }

  async #leaves(ranges: readonly LeafRange[]): Promise<Answer<AnswerKind>> {
    const leaves: LeafHash[] = [];
    for (const range of ranges) {
      const read = await this.#parts.merkle.leafHashes(range);
      if (read.status === "failed") return read;
      leaves.push(...read.leaves);
      if (read.rootsWrong.length > 0) this.#parts.onRootsWrong(read.rootsWrong);
    }
    return { status: "ok", body: { leaves } };
  }

  async #rows(leaves: readonly number[], after: Uint8Array | undefined): Promise<Answer<AnswerKind>> {
    const read = await this.#parts.merkle.rowsOfLeaves({ leaves, after, maxRows: MAX_ROWS_PER_ANSWER });
    return read.status === "failed" ? read : { status: "ok", body: read };
  }

  async #versions(positions: readonly Uint8Array[]): Promise<Answer<AnswerKind>> {
    const read = await this.#parts.merkle.recordsAt({ positions, maxBytes: MAX_ANSWER_BYTES });
    if (read.status === "failed") return read;
    for (const position of read.corrupt) this.#parts.onCorrupt(position);
    const indexOf = indexIn(positions);
    const corrupt = read.corrupt.map(indexOf);
    const found: (Versions & { readonly index: number })[] = [];
    for (const { position, record } of read.rows) {
      const versions = versionsOf(record);
      if (versions === undefined) corrupt.push(indexOf(position));
      else found.push({ index: indexOf(position), ...versions });
    }
    corrupt.sort((a, b) => a - b);
    return { status: "ok", body: { positionsRead: read.positionsRead, corrupt, found } };
  }

  async #records(positions: readonly Uint8Array[]): Promise<Answer<AnswerKind>> {
    const read = await this.#parts.merkle.recordsAt({ positions, maxBytes: MAX_ANSWER_BYTES });
    if (read.status === "failed") return read;
    for (const position of read.corrupt) this.#parts.onCorrupt(position);
    const indexOf = indexIn(positions);
    const corrupt = read.corrupt.map(indexOf);
    const found = read.rows.map((row) => ({ ...row, index: indexOf(row.position) }));
    return { status: "ok", body: { positionsRead: read.positionsRead, corrupt, found } };
  }
}

/** Extracts a record's version metadata, or returns undefined if the record cannot be decoded. */
export function versionsOf(bytes: Uint8Array): Versions | undefined {
  try {
    const { coverage, siblings } = decodeRecord(bytes);
    return { coverage, siblings: siblings.map(({ dot, lifetime }) => ({ dot, lifetime })) };
  } catch (error) {
    if (error instanceof MalformedBytes) return undefined;
    throw error;
  }
}

/** Returns a function that maps a position to its index in the request. */
function indexIn(positions: readonly Uint8Array[]): (position: Uint8Array) => number {
  const indexes = new Map(positions.map((position, index) => [position.join(), index]));
  return (position) => indexes.get(position.join()) ?? 0;
}

function partitionsOf({ first, count }: LeafRange, partitions: number): number[] {
  const begin = partitionOfLeaf(first, partitions);
  const end = partitionOfLeaf(first + count - 1, partitions);
  return Array.from({ length: end - begin + 1 }, (_, i) => begin + i);
}

/**
 * How many nodes may transfer data from this node at once during a ring change. Requests are stateless, so an
 * admitted node holds its slot until it has been idle for a while or is found to be in sync.
 */
const MAX_TRANSFERS_OUT = 2;
/** Longer than the delay between two steps of an exchange. */
const SILENCE_MS = 10_000;

export class TransfersOut {
  readonly #askedMs = new Map<NodeId, number>();

  /** Acquires a slot for the peer, and returns false if none is free. */
  admit(peer: NodeId, nowMs: number): boolean {
    for (const [other, askedMs] of this.#askedMs)
      if (nowMs - askedMs > SILENCE_MS) this.#askedMs.delete(other);
    if (!this.#askedMs.has(peer) && this.#askedMs.size >= MAX_TRANSFERS_OUT) return false;
    this.#askedMs.set(peer, nowMs);
    return true;
  }

  /** Releases the slot of a peer that is in sync. Its next request starts a new exchange. */
  ended(peer: NodeId): void {
    this.#askedMs.delete(peer);
  }

  /** Renews the peer's slot, if it has one. */
  asked(peer: NodeId, nowMs: number): void {
    if (this.#askedMs.has(peer)) this.#askedMs.set(peer, nowMs);
  }
}
