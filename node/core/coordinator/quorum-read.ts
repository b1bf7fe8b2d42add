import type { NodeId } from "../node-id.ts";
import type { ReplicaRead } from "../ports/replica-store.ts";
import type { CancelTimer } from "../ports/runtime.ts";
import type { RingNumber } from "../ring/ring.ts";
import { READ, type ReadRequest, type StaleRing } from "../rpc/replica-endpoints.ts";
import { decodeRecord, encodeRecord } from "../version/codec.ts";
import { KnownRecord } from "../version/context.ts";
import { compareBytes, merge } from "../version/record.ts";
import {
  beforeDeadline,
  bestFirst,
  type CoordinatorDeps,
  hedgeDelayMs,
  isFencedHere,
  remainingMs,
  replan,
  type RequestPlan,
} from "./plan.ts";
import { ReadQuorumTracker, type Vote } from "./quorum.ts";
import { standIns } from "./sloppy-quorum.ts";
import type { KeyOfBucket } from "./types.ts";

/**
 * The I/O of a quorum read: queries replicas, hedges slow ones, and merges their records. quorum.ts decides
 * which responses count.
 */


/** The merged responses of the replicas of one key. */
export interface ReadRoundResult {
  readonly reached: boolean;
  /** The new plan, if a replica rejected this one's ring. The rest of the result is then meaningless. */
  readonly replanned: RequestPlan | undefined;
  /** Whether the records exceeded this node's memory budget. */
  readonly isTooMuch: boolean;
  readonly answered: number;
  readonly ownersAnswered: number;
  readonly votes: ReadonlyMap<NodeId, Vote>;
  /** Nodes whose replica is corrupt. They do not count toward R, but need repair. */
  readonly corrupt: ReadonlySet<NodeId>;
  /** Undefined if none of the nodes that were counted has the key. */
  readonly merged: { readonly known: KnownRecord; readonly digest: Uint8Array } | undefined;
}

/**
 * Performs one round of a quorum read. It queries only as many nodes as the quorum needs, adds the next one
 * when a node fails or is slow, and fetches the record behind every digest that differs. It finishes when R
 * responses count and all their records are known.
 */
export async function readReplicas(
  key: KeyOfBucket,
  plan: RequestPlan,
  parts: CoordinatorDeps,
): Promise<ReadRoundResult> {
  const round = new ReadRound(key, plan, parts);
  for (;;) {
    const reached = await round.quorum();
    if (!reached) return round.result(false);
    const unknown = round.votersWithUnknownRecord();
    if (unknown.length === 0) return round.result(true);
    await round.fetchRecords(unknown);
  }
}

class ReadRound {
  readonly #key: KeyOfBucket;
  readonly #plan: RequestPlan;
  readonly #parts: CoordinatorDeps;
  readonly #tally: ReadQuorumTracker;
  /**
   * The nodes to query, in order: this node if it is an owner, healthy owners, a write's fallback nodes, the
   * rest.
   */
  readonly #candidates: NodeId[];
  /**
   * True until the fallback nodes are appended. That list can be long, and is rarely needed if all owners are
   * healthy.
   */
  #lacksOthers = false;
  readonly #corrupt = new Set<NodeId>();
  #started = false;
  #timer: CancelTimer | undefined;
  #wake: ((reached: boolean) => void) | undefined;
  #replanned: RequestPlan | undefined;

  constructor(key: KeyOfBucket, plan: RequestPlan, parts: CoordinatorDeps) {
    this.#key = key;
    this.#plan = plan;
    this.#parts = parts;
    const { routes, zoneOf, quorum } = plan;
    const list = routes.read;
    const healthyOwners = list.owners.filter(parts.isHealthy);
    this.#tally = new ReadQuorumTracker(quorum, { owners: list.owners, healthyOwners });
    const owners = bestFirst(partnerFirst(list.owners, parts.self), plan, parts);
    this.#candidates = owners;
    this.#lacksOthers = owners.length === list.owners.length;
    if (this.#lacksOthers) return;
    const others = bestFirst(list.fallbacks, plan, parts);
    // Reads must use the same first N healthy nodes as writes, or R + W > N would not hold while an owner is
    // down.
    const firstN = standIns({ list, zoneOf, isHealthy: parts.isHealthy }).map(({ node }) => node);
    this.#candidates = [...new Set([...owners, ...firstN, ...others])];
  }

  /**
   * Resolves to true when R responses count, or to false on a timeout or if the read must be aborted or
   * replanned.
   */
  quorum(): Promise<boolean> {
    return new Promise((resolve) => {
      this.#wake = (reached) => {
        this.#timer?.();
        this.#wake = undefined;
        resolve(reached);
      };
      if (!this.#started) this.#askFirst();
      this.#hedgeLater();
      this.#check();
    });
  }

  #askFirst(): void {
    this.#started = true;
    const count = Math.max(this.#plan.quorum.r, this.#plan.quorum.pr);
    const first = this.#candidates.splice(0, count);
    first.forEach((node, index) => this.#ask(node, index === 0 ? "record" : "digest"));
  }

  #ask(node: NodeId, want: "record" | "digest"): void {
    this.#tally.asked(node);
    void this.#read(node, want).then((read) => {
      void this.#heard(node, read);
      this.#check();
    });
  }

  /** Counts the response. Returns a promise if a newer ring has to be fetched first. */
  #heard(node: NodeId, read: ReplicaRead | StaleRing): Promise<void> | undefined {
    if (read.status === "stale") return this.#refused(node, read.theirs);
    if (node === this.#parts.self && isFencedHere(this.#plan, this.#parts))
      return this.#refused(node, this.#plan.ring);
    const { reservation } = this.#plan;
    if (read.status === "found" && read.record !== undefined) reservation?.grow(read.record.length);
    this.#count(node, read);
    return undefined;
  }

  /** If the node's newer ring cannot be fetched, the round continues without that node. */
  async #refused(node: NodeId, theirs: RingNumber): Promise<void> {
    await this.#parts.ring.catchUp(node, theirs);
    this.#replanned ??= replan(this.#plan, this.#parts);
    this.#count(node, { status: "failed", message: "stale ring" });
    this.#check();
  }

  #count(node: NodeId, read: ReplicaRead): void {
    const isVote = !("recovering" in read && read.recovering) && this.#parts.isVoter(node);
    if (read.status === "found") {
      const { digest, record, known, hintFor } = read;
      const found = { kind: "found", digest, record, known, hintFor: hintFor as NodeId[] } as const;
      if (isVote) this.#tally.voted(node, found);
      else this.#tally.shown(node, found);
    } else if (read.status === "not_found") {
      if (isVote) this.#tally.voted(node, { kind: "not_found" });
      else this.#tally.shown(node, undefined);
    } else {
      this.#tally.lost(node);
      this.#tally.dropUnhealthyOwners(this.#parts.isHealthy);
    }
    if (read.status === "corrupt") this.#corrupt.add(node);
  }

  #read(node: NodeId, want: "record" | "digest"): Promise<ReplicaRead | StaleRing> {
    const { bucket, key } = this.#key;
    const query = { bucket, key, position: this.#plan.position, want };
    if (node === this.#parts.self) {
      return this.#parts.store.read(query);
    }
    return this.#readFromPeer(node, query);
  }

  async #readFromPeer(node: NodeId, body: ReadRequest): Promise<ReplicaRead | StaleRing> {
    const { rpc, hash, observer } = this.#parts;
    const timeoutMs = remainingMs(this.#plan, this.#parts);
    const { status, response: read } = await rpc.call(
      node,
      READ,
      { planned: this.#plan.ring, body },
      { timeoutMs },
    );
    if (read === undefined) return { status: "failed", message: status };
    if (read.status !== "found") return read;
    if ((read.record === undefined) !== (body.want === "digest"))
      return { status: "failed", message: "malformed" };
    if (read.record === undefined || compareBytes(hash.md5(read.record), read.digest) === 0) return read;
    observer.event({
      kind: "peer_message_rejected",
      peerId: node,
      reason: "record does not match its digest",
    });
    return { status: "failed", message: "damaged" };
  }

  #check(): void {
    if (this.#wake === undefined) return;
    if (this.#replanned !== undefined || this.#isTooMuch) return this.#wake(false);
    while (!this.#tally.reached && this.#needsAnother()) {
      const next = this.#nextCandidate();
      if (next === undefined) break;
      this.#ask(next, "digest");
    }
    if (this.#tally.reached) this.#wake(true);
    else if (this.#tally.waitingCount === 0) this.#wake(false);
  }

  get #isTooMuch(): boolean {
    return this.#plan.reservation?.isOver === true;
  }

  #nextCandidate(): NodeId | undefined {
    if (this.#candidates.length === 0 && this.#lacksOthers) {
      this.#lacksOthers = false;
      const { fallbacks } = this.#plan.routes.read;
      this.#candidates.push(...bestFirst(fallbacks, this.#plan, this.#parts));
    }
    return this.#candidates.shift();
  }

  /** Whether too few nodes remain to reach R, because some have failed or do not count. */
  #needsAnother(): boolean {
    const { votes, waitingCount } = this.#tally;
    return waitingCount === 0 || votes.size + waitingCount < this.#plan.quorum.r;
  }

  #hedgeLater(): void {
    const delayMs = Math.min(hedgeDelayMs("read", this.#parts), remainingMs(this.#plan, this.#parts));
    this.#timer = this.#parts.timers.after(Math.max(0, delayMs), () => {
      if (remainingMs(this.#plan, this.#parts) <= 0) return this.#wake?.(false);
      const next = this.#nextCandidate();
      if (next !== undefined) {
        this.#parts.observer.event({ kind: "hedge_sent", operation: "get" });
        this.#ask(next, "digest");
      }
      this.#tally.dropUnhealthyOwners(this.#parts.isHealthy);
      this.#hedgeLater();
      this.#check();
    });
  }

  /** Returns one node for each digest whose record has not been read yet. */
  votersWithUnknownRecord(): NodeId[] {
    const known = this.#recordVotes().map(({ digest }) => digest);
    const unknown: NodeId[] = [];
    this.#tally.forEachFound((node, { record, digest }) => {
      if (record !== undefined || known.some((other) => compareBytes(other, digest) === 0)) return;
      known.push(digest);
      unknown.push(node);
    });
    return unknown;
  }

  /**
   * Fetches the entire record from these nodes. A node may have gone down since it sent its digest, so a slow
   * one stops counting until its record arrives, and the round queries other nodes meanwhile. A recovering
   * node does not count but may hold the only copy, so the round waits for it until the deadline.
   */
  async fetchRecords(nodes: readonly NodeId[]): Promise<void> {
    const awaited = new Set(nodes);
    const fetched = nodes.map(async (node) => {
      const read = await this.#read(node, "record");
      awaited.delete(node);
      await this.#heard(node, read);
      this.#check();
    });
    const { clock, settings } = this.#parts;
    const leftMs = remainingMs(this.#plan, this.#parts);
    const areVoters = nodes.every((node) => this.#tally.votes.has(node));
    const soonMs = clock.monotonicMs() + Math.min(settings.maxHedgeDelayMs, leftMs / 2);
    await beforeDeadline(Promise.all(fetched), areVoters ? { deadlineMs: soonMs } : this.#plan, this.#parts);
    for (const node of awaited) {
      this.#tally.lost(node);
      this.#tally.asked(node);
    }
    if (remainingMs(this.#plan, this.#parts) > 0) return;
    for (let late = this.votersWithUnknownRecord(); late.length > 0; late = this.votersWithUnknownRecord())
      for (const node of late) this.#tally.lost(node);
  }

  result(reached: boolean): ReadRoundResult {
    const { votes, ownersAnswered } = this.#tally;
    return {
      reached,
      replanned: this.#replanned,
      isTooMuch: this.#isTooMuch,
      answered: votes.size,
      ownersAnswered,
      votes,
      corrupt: this.#corrupt,
      merged: reached ? this.#merged() : undefined,
    };
  }

  #merged(): ReadRoundResult["merged"] {
    const distinct: FoundRecord[] = [];
    for (const vote of this.#recordVotes()) {
      if (!distinct.some((other) => compareBytes(other.digest, vote.digest) === 0)) distinct.push(vote);
    }
    if (distinct.length === 0) return undefined;
    const [first, ...others] = distinct;
    const known = first!.known ?? new KnownRecord(first!.record);
    if (others.length === 0) return { known, digest: first!.digest };
    let record = known.decode();
    for (const other of others) record = merge(record, decodeRecord(other.record));
    const bytes = encodeRecord(record);
    return { known: new KnownRecord(bytes), digest: this.#parts.hash.md5(bytes) };
  }

  #recordVotes(): FoundRecord[] {
    const found: FoundRecord[] = [];
    this.#tally.forEachFound((_, { record, known, digest }) => {
      if (record !== undefined) found.push({ record, known, digest });
    });
    return found;
  }
}

/**
 * Moves the owner whose ID cyclically follows this node's to the front. An owner then queries the same peer
 * for most keys, so its requests are batched, which matters because a socket write costs more than the
 * request in it.
 */
function partnerFirst(owners: readonly NodeId[], self: NodeId): readonly NodeId[] {
  if (!owners.includes(self)) return owners;
  const comesBefore = (a: NodeId, b: NodeId): boolean => (a > self === b > self ? a < b : a > self);
  const partner = owners.reduce((first, node) => (comesBefore(node, first) ? node : first));
  return partner === owners[0] ? owners : [partner, ...owners.filter((node) => node !== partner)];
}

interface FoundRecord {
  readonly record: Uint8Array;
  readonly known: KnownRecord | undefined;
  readonly digest: Uint8Array;
}
