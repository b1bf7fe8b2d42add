import type { NodeId } from "../../node-id.ts";
import { type DroppedRow, type MisplacedStore, MAX_ROWS_PER_DROP } from "../../ports/node-store.ts";
import {
  MAX_LEAVES_PER_READ,
  type MerkleStore,
  type PartitionSummary,
  type ReplicaStore,
  type RowDigest,
} from "../../ports/replica-store.ts";
import { keepersOf, type KeepersRing } from "../../ring/preference-list.ts";
import { isGivenUp, type Ring } from "../../ring/ring.ts";
import type { Throttle } from "../../scheduling.ts";
import type { NodeSettings } from "../../settings.ts";
import { leafOf } from "../../storage/merkle/leaves.ts";
import { storedWithin } from "../../storage/timeouts.ts";
import { compareBytes } from "../../version/record.ts";
import {
  ExchangeStopped,
  noExchange,
  PeerQuestions,
  type PeerQuestionsDeps,
} from "../anti-entropy/client.ts";
import { leafGroups } from "../anti-entropy/diff.ts";
import { MAX_POSITIONS } from "../anti-entropy/messages.ts";
import { directionsOf, pushRecords, type RecordMovesDeps, RowComparison } from "../anti-entropy/sync.ts";

/**
 * Hands off and deletes misplaced data: rows in partitions that this node does not own, because a ring change
 * moved them or was canceled, or because a write was planned with an outdated ring. The rows are sent to
 * every owner in throttled pages, and deleted only once all owners have them (decision 15). If an owner is
 * down, the others still receive the rows, once per ring, and the rows then wait for it to return. If this
 * node has been evicted (ring/ring.ts), its data is quarantined instead and sent to no one.
 *
 * Invariants: a row is deleted only if it still has the digest that every owner confirmed, and only under the
 * ring that lists those owners and not this node. The ring is checked synchronously with submitting the
 * delete. Storage commands are ordered, so a row that arrives under a later ring is not deleted.
 */


export interface MisplacedCopiesDeps extends PageDeps, PeerQuestionsDeps {
  readonly ring: KeepersRing;
  /** Used for writes and deletes, both of which must go through this node's cache if it has one. */
  readonly store: Pick<ReplicaStore, "store"> & MisplacedStore;
  readonly throttle: Throttle;
  readonly merkle: MerkleStore;
  readonly hasHints: () => boolean;
  /** Called by each scan that finds rows or hints on an evicted node. */
  readonly setCopiesAside: () => void;
  readonly settings: NodeSettings;
}

export interface MisplacedState {
  /**
   * Keys in partitions that this node does not own. Undefined until it has scanned under the current ring.
   */
  readonly keys: number | undefined;
  /** The unreachable owners that some of these keys are waiting for, sorted by ID. */
  readonly waitingFor: readonly NodeId[];
}

/** The delay after a new ring, which lets hints and transfers go first. */
const SETTLE_MS = 2_000;
const MAX_PAGE_MS = 60_000;
/** The maximum number of leaves rebuilt per page. The next scan handles the rest. */
const MAX_REFILED_LEAVES = 16;

export class MisplacedCopies {
  readonly #parts: MisplacedCopiesDeps;
  readonly #drops = new Set<Promise<unknown>>();
  #rowsPerDrop = MIN_ROWS_PER_DROP;
  /** The partitions that were offered to all connected owners under `#ring`. */
  readonly #offered = new Set<number>();
  #ring: Ring | undefined;
  #keys: number | undefined;
  #waitingFor = new Set<NodeId>();
  #disarm: () => void = () => undefined;
  #isWalking = false;

  constructor(parts: MisplacedCopiesDeps) {
    this.#parts = parts;
  }

  /** Call for each new ring, and once at startup. */
  ringChanged(): void {
    this.#ring = this.#parts.ring.current();
    this.#offered.clear();
    this.#keys = undefined;
    this.#arm(SETTLE_MS);
  }

  peerConnected(peer: NodeId): void {
    if (this.#waitingFor.has(peer)) this.#arm(SETTLE_MS);
  }

  state(): MisplacedState {
    return { keys: this.#keys, waitingFor: [...this.#waitingFor].sort() };
  }

  /** Resolves once no delete is in flight. */
  async settled(): Promise<void> {
    while (this.#drops.size > 0) await Promise.all(this.#drops);
  }

  #arm(delayMs: number): void {
    this.#disarm();
    this.#disarm = this.#parts.timers.after(delayMs, () => void this.#walk());
  }

  async #walk(): Promise<void> {
    // The scan in progress resets the timer when it finishes.
    if (this.#isWalking) return;
    this.#isWalking = true;
    const isDone = await this.#handOverAll();
    this.#isWalking = false;
    const { settings } = this.#parts;
    this.#arm(isDone ? settings.antiEntropyIntervalMs : settings.handoffIntervalMs);
  }

  /** Returns false if work remains. */
  async #handOverAll(): Promise<boolean> {
    const ring = this.#parts.ring.current();
    if (ring === undefined) return true;
    const left = await this.#misplaced(ring.parameters.partitions);
    if (left === undefined) return false;
    if (isGivenUp(ring, this.#parts.self)) return this.#giveUp(left.length > 0);
    if (left.length === 0) return true;
    const waitingFor = new Set<NodeId>();
    for (const partitions of this.#byOwners(left)) {
      if (!this.#isCurrent(ring)) return false;
      await this.#handOver(partitions, ring, waitingFor);
    }
    this.#waitingFor = waitingFor;
    const after = await this.#misplaced(ring.parameters.partitions);
    return after?.length === 0;
  }

  #giveUp(hasRows: boolean): boolean {
    const hasHints = this.#parts.hasHints();
    if (!hasRows && !hasHints) return true;
    this.#parts.observer.event({ kind: "data_abandoned", keys: this.#keys ?? 0, hasHints });
    this.#parts.setCopiesAside();
    return false;
  }

  /** The non-empty partitions that this node owns neither before nor after a change. Undefined on failure. */
  async #misplaced(partitions: number): Promise<readonly number[] | undefined> {
    const ring = this.#ring;
    // Flush the writer so that the read includes earlier writes. A stalled disk may not have stored any yet.
    if (!(await storedWithin(this.#parts.store.dropRows([]), this.#parts.timers)).ok) return undefined;
    const read = await this.#parts.merkle.partitionRoots(partitions);
    if (read.status === "failed" || ring === undefined || !this.#isCurrent(ring)) return undefined;
    const left = [...read.partitions.keys()].filter(
      (partition) => !isEmpty(read.partitions[partition]!) && !this.#isKeeper(partition),
    );
    // A node that reports 0 can be released, so a non-empty partition must count as at least one key.
    this.#keys = left.reduce((sum, partition) => sum + Math.max(1, read.partitions[partition]!.keys), 0);
    if (left.length === 0) this.#waitingFor = new Set();
    return left;
  }

  /**
   * Groups partitions by their owners, since a page costs the same no matter how many partitions it spans.
   */
  #byOwners(partitions: readonly number[]): (readonly number[])[] {
    const groups = new Map<string, number[]>();
    for (const partition of partitions) {
      const owners = [...keepersOf(this.#parts.ring, partition)].sort().join();
      const group = groups.get(owners);
      if (group === undefined) groups.set(owners, [partition]);
      else group.push(partition);
    }
    return [...groups.values()];
  }

  async #handOver(partitions: readonly number[], ring: Ring, waitingFor: Set<NodeId>): Promise<void> {
    const { isReachable, observer } = this.#parts;
    const owners = keepersOf(this.#parts.ring, partitions[0]!);
    const away = owners.filter((owner) => !isReachable(owner));
    for (const owner of away) waitingFor.add(owner);
    if (away.length > 0 && partitions.every((partition) => this.#offered.has(partition))) return;
    const occupied = await this.#occupiedLeaves(partitions, ring);
    if (occupied === undefined) return;
    let rowsDropped = 0;
    let isOffered = true;
    for (let at = 0; at < occupied.length; at += MAX_LEAVES_PER_READ) {
      const leaves = occupied.slice(at, at + MAX_LEAVES_PER_READ);
      const handed = await this.#handOverLeaves(leaves, owners, ring);
      if (handed === undefined) return;
      rowsDropped += handed.rowsDropped;
      isOffered &&= owners.every((owner) => away.includes(owner) || !handed.failed.has(owner));
    }
    if (isOffered) for (const partition of partitions) this.#offered.add(partition);
    observer.event({
      kind: "misplaced_handoff_completed",
      partitions: partitions.length,
      rowsDropped,
      waitingFor: away,
    });
  }

  /** Returns the non-empty leaves in order, or undefined after a storage error. */
  async #occupiedLeaves(partitions: readonly number[], ring: Ring): Promise<number[] | undefined> {
    const occupied: number[] = [];
    for (const ranges of leafGroups(partitions, ring.parameters.partitions)) {
      for (const range of ranges) {
        const read = await this.#parts.merkle.leafHashes(range);
        if (read.status === "failed") return undefined;
        occupied.push(...read.leaves.map(({ leaf }) => leaf));
      }
    }
    return occupied;
  }

  /** Returns undefined if the ring has changed or local storage fails. */
  async #handOverLeaves(
    leaves: readonly number[],
    owners: readonly NodeId[],
    ring: Ring,
  ): Promise<{ readonly rowsDropped: number; readonly failed: ReadonlySet<NodeId> } | undefined> {
    const { merkle, clock, throttle } = this.#parts;
    const failed = new Set<NodeId>();
    let rowsDropped = 0;
    for (let after: Uint8Array | undefined; ;) {
      const startMs = clock.monotonicMs();
      const read = await merkle.rowsOfLeaves({ leaves, after, maxRows: MAX_ROWS_PER_DROP });
      if (read.status === "failed") return undefined;
      if (read.rows.length > 0) {
        const taken = await this.#offer({ rows: read.rows, after }, owners, ring);
        if (!this.#isCurrent(ring)) return undefined;
        for (const owner of owners) if (!taken.has(owner)) failed.add(owner);
        await this.#refile([...taken.values()].flatMap(({ refused }) => refused));
        await throttle.afterStep(startMs);
        const rows = droppableRows(read.rows, owners, taken);
        rowsDropped += rows.length;
        if (!(await this.#drop(rows, ring))) return undefined;
      }
      if (read.next === undefined) return { rowsDropped, failed };
      after = read.next;
    }
  }

  /** Returns the result for each connected owner, omitting those that failed. */
  async #offer(
    page: MisplacedPage,
    owners: readonly NodeId[],
    ring: Ring,
  ): Promise<ReadonlyMap<NodeId, PageTaken>> {
    const taken = new Map<NodeId, PageTaken>();
    for (const owner of owners) {
      if (!this.#parts.isReachable(owner) || !this.#isCurrent(ring)) continue;
      try {
        taken.set(owner, await givePage(page, this.#questionsTo(owner, ring), this.#parts));
      } catch (error) {
        if (!(error instanceof ExchangeStopped)) throw error;
        this.#parts.observer.event({
          kind: "misplaced_handoff_failed",
          peerId: owner,
          reason: error.message,
        });
      }
    }
    return taken;
  }

  #questionsTo(peer: NodeId, ring: Ring): PeerQuestions {
    const { clock } = this.#parts;
    const named = { peer, ring: { epoch: ring.epoch, digest: this.#parts.ring.hash() } };
    const deadlineMs = clock.monotonicMs() + MAX_PAGE_MS;
    const allowed = { deadlineMs, isWanted: () => this.#isCurrent(ring) };
    return new PeerQuestions({ ...named, ...allowed }, noExchange(), this.#parts);
  }

  /**
   * A row that an owner permanently rejects may be stored under the wrong position (storage/writer/batch.ts).
   */
  async #refile(refused: readonly Uint8Array[]): Promise<void> {
    const leaves = [...new Set(refused.map(leafOf))].sort((a, b) => a - b).slice(0, MAX_REFILED_LEAVES);
    if (leaves.length > 0) await this.#parts.merkle.rebuildLeaves(leaves);
  }

  /** Returns false if the ring has changed, or if local storage failed or timed out. */
  async #drop(rows: readonly DroppedRow[], ring: Ring): Promise<boolean> {
    const { clock, store, timers, throttle } = this.#parts;
    for (let at = 0; at < rows.length;) {
      // Must be checked synchronously with submitting the command.
      if (!this.#isCurrent(ring)) return false;
      const startMs = clock.monotonicMs();
      const step = rows.slice(at, at + this.#rowsPerDrop);
      const dropped = store.dropRows(step);
      this.#drops.add(dropped);
      void dropped.then(() => this.#drops.delete(dropped));
      if (!(await storedWithin(dropped, timers)).ok) return false;
      at += step.length;
      const tookMs = clock.monotonicMs() - startMs;
      this.#rowsPerDrop = rowsOfNextDrop(this.#rowsPerDrop, tookMs);
      await throttle.afterStep(startMs);
    }
    return true;
  }

  #isKeeper(partition: number): boolean {
    return keepersOf(this.#parts.ring, partition).includes(this.#parts.self);
  }

  #isCurrent(ring: Ring): boolean {
    return this.#parts.ring.current() === ring;
  }
}

/**
 * The minimum batch size for deletes. The writer reads and verifies each row before deleting it, while client
 * writes wait. Records range from a few bytes to a megabyte, so the batch size adapts to how long the last
 * batch took.
 */
export const MIN_ROWS_PER_DROP = 16;
const SLOW_MS = 50;
const QUICK_MS = 20;

export function rowsOfNextDrop(rows: number, tookMs: number): number {
  if (tookMs > SLOW_MS) return Math.max(MIN_ROWS_PER_DROP, Math.floor(rows / 2));
  return tookMs < QUICK_MS ? Math.min(MAX_ROWS_PER_DROP, rows * 2) : rows;
}

function isEmpty({ root, keys }: PartitionSummary): boolean {
  return keys <= 0 && root.every((byte) => byte === 0);
}

/**
 * Consecutive local rows in order. `after` precedes the first, and there is no other row between `after` and
 * the last.
 */
export interface MisplacedPage {
  readonly rows: readonly RowDigest[];
  readonly after: Uint8Array | undefined;
}

export interface PageDeps extends RecordMovesDeps {
  /** Called for each local row that fails its checksum. */
  readonly onCorrupt: (position: Uint8Array) => void;
}

/**
 * Sends an owner the rows of a page that it lacks. Nothing is pulled, because this node does not need the
 * owner's data. A row is skipped if the owner has the same digest or all of its versions. An unreadable local
 * row is reported and not sent.
 *
 * Throws ExchangeAborted if the page cannot be delivered completely right now.
 */
export async function givePage(
  { rows, after }: MisplacedPage,
  questions: PeerQuestions,
  parts: PageDeps,
): Promise<PageTaken> {
  const leaves = [...new Set(rows.map(({ position }) => leafOf(position)))];
  const comparison = new RowComparison(
    () => Promise.resolve({ rows, next: undefined }),
    (cursor) => questions.ask({ kind: "rows", leaves, after: cursor ?? after }),
  );
  const refused: Uint8Array[] = [];
  const unread: Uint8Array[] = [];
  for (;;) {
    const differing = await comparison.next(MAX_POSITIONS);
    const onBoth = differing.flatMap(({ side, position }) => (side === "both" ? [position] : []));
    const { directions, ownUnreadable } = await directionsOf(onBoth, questions, parts.merkle);
    const lacking = differing.flatMap(({ side, position }) => (side === "ours" ? [position] : []));
    lacking.push(...onBoth.filter((_, index) => directions[index] !== "pull"));
    const pushed = await pushRecords(lacking.sort(compareBytes), questions, parts);
    for (const position of [...ownUnreadable, ...pushed.corrupt]) parts.onCorrupt(position);
    unread.push(...ownUnreadable, ...pushed.corrupt, ...pushed.absent);
    refused.push(...pushed.refused);
    if (differing.length < MAX_POSITIONS) return { refused, unread };
  }
}

/** The result of sending a page to an owner, which now durably has every row except those listed here. */
export interface PageTaken {
  /** Rows that the owner permanently rejected. */
  readonly refused: readonly Uint8Array[];
  /** Rows that were unreadable locally and therefore not sent. */
  readonly unread: readonly Uint8Array[];
}

/**
 * Returns the rows of a misplaced page that can be deleted: those that every owner has durably, and those
 * that are unreadable. Nothing is deleted until all owners have confirmed the page. W owners would suffice
 * for reads, but an acknowledged write must not end up on fewer disks than before.
 *
 * @param owners the partition's owners before and after the current change, which exclude this node
 */
export function droppableRows(
  page: readonly RowDigest[],
  owners: readonly NodeId[],
  taken: ReadonlyMap<NodeId, PageTaken>,
): readonly DroppedRow[] {
  if (owners.length === 0 || !owners.every((owner) => taken.has(owner))) return [];
  const refused = namesOf(owners.flatMap((owner) => taken.get(owner)!.refused));
  const unread = namesOf(owners.flatMap((owner) => taken.get(owner)!.unread));
  if (refused.size + unread.size === 0) return page;
  return page
    .filter(({ position }) => !refused.has(position.join()))
    .map((row) => (unread.has(row.position.join()) ? { ...row, isUnread: true } : row));
}

function namesOf(positions: readonly Uint8Array[]): ReadonlySet<string> {
  return new Set(positions.map((position) => position.join()));
}
