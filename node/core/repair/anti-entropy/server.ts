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
 * The side of an exchange that is asked. It shows its tree and its records only to nodes that own the same
 * partitions, or will own them after the ring change under way. It tells every node which rows it has, and in
 * which versions, because a node with misplaced copies must know that.
 *
 * Between two questions, it keeps nothing but the places of `TransfersOut`. The cost of one question is
 * bounded. So is the number of questions that it works on at once: it answers others with "busy".
 */
export interface ExchangeServerDeps extends Runtime {
  readonly rpc: Rpc;
  readonly ring: KeepersRing;
  readonly merkle: MerkleStore;
  /** True if this node would begin to serve an exchange to that peer now. */
  readonly mayBegin: (peer: NodeId) => boolean;
  /**
   * True if this node has lost partitions that it owns, and has not got them back. Then it gives no copies to
   * nodes that gain them. Such a peer may not have heard of the loss yet. The ring change would then rely on
   * a comparison with less than was acknowledged.
   */
  readonly lacksOwnCopies: () => boolean;
  /** Called if a peer's roots are all equal to this node's. */
  readonly onEqual: (peer: NodeId, partitions: readonly number[]) => void;
  /** Called for each row of this node that failed its check. */
  readonly onCorrupt: (position: Uint8Array) => void;
  /** Gets one leaf of each block of this node whose root is not the sum of its leaves. */
  readonly onRootsWrong: (leaves: readonly number[]) => void;
}

/** Questions worked on at once. One peer can have two, because it may have given up the first. */
const MAX_SERVED = 4;
const MAX_SERVED_PER_PEER = 2;
/** Bytes of records. An answer ends before it would exceed this. */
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
   * True if the peer can ask this. It can ask for roots, leaves and records of partitions that both nodes
   * keep. It can ask for rows and versions of every partition that this node keeps. If the roots name no
   * partitions, their number must be right.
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

/** What a record says about its versions; undefined if its bytes cannot be read. */
export function versionsOf(bytes: Uint8Array): Versions | undefined {
  try {
    const { coverage, siblings } = decodeRecord(bytes);
    return { coverage, siblings: siblings.map(({ dot, lifetime }) => ({ dot, lifetime })) };
  } catch (error) {
    if (error instanceof MalformedBytes) return undefined;
    throw error;
  }
}

/** The index of a position among those asked for. */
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
 * How many nodes get copies from this node at the same time while the ring changes. Questions of an exchange
 * keep nothing between them. So an admitted node holds a place until it has not asked for some time, or was
 * told that all is equal.
 */
const MAX_TRANSFERS_OUT = 2;
/** Longer than the pause between two steps of an exchange. */
const SILENCE_MS = 10_000;

export class TransfersOut {
  readonly #askedMs = new Map<NodeId, number>();

  /** True if an exchange with that peer can begin. From then on, the peer has a place. */
  admit(peer: NodeId, nowMs: number): boolean {
    for (const [other, askedMs] of this.#askedMs)
      if (nowMs - askedMs > SILENCE_MS) this.#askedMs.delete(other);
    if (!this.#askedMs.has(peer) && this.#askedMs.size >= MAX_TRANSFERS_OUT) return false;
    this.#askedMs.set(peer, nowMs);
    return true;
  }

  /** Called when the peer was told that all is equal. Its exchange is over; a new question begins another. */
  ended(peer: NodeId): void {
    this.#askedMs.delete(peer);
  }

  /** Called for each further question of the peer. */
  asked(peer: NodeId, nowMs: number): void {
    if (this.#askedMs.has(peer)) this.#askedMs.set(peer, nowMs);
  }
}
