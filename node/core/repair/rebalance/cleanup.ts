import { compareBytes } from "../../codec/bytes.ts";
import type { NodeId } from "../../node-id.ts";
import { type DroppedRow, type MisplacedRowStore, MAX_ROWS_PER_DROP } from "../../ports/node-store.ts";
import {
  MAX_LEAVES_PER_READ,
  type MerkleStore,
  type PartitionSummary,
  type ReplicaStore,
  type RowDigest,
} from "../../ports/replica-store.ts";
import { writeOwnersOf, type RoutingRing } from "../../ring/preference-list.ts";
import { isEvicted, isForgotten, type Ring } from "../../ring/ring.ts";
import type { Throttle } from "../../scheduling.ts";
import type { NodeSettings } from "../../settings.ts";
import { leafOf } from "../../storage/merkle/leaves.ts";
import { withWriteTimeout } from "../../storage/timeouts.ts";
import {
  ExchangeAborted,
  zeroCounters,
  ExchangeClient,
  type ExchangeClientDeps,
} from "../anti-entropy/client.ts";
import { leafGroups } from "../anti-entropy/diff.ts";
import { isFileOrderCheaper } from "../anti-entropy/prefill.ts";
import { findDiffering, findDirections, pushRecords, type RecordSyncDeps } from "../anti-entropy/sync.ts";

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

export interface MisplacedCleanupDeps extends SendPageDeps, ExchangeClientDeps {
  readonly ring: RoutingRing;
  /** Used for writes and deletes, both of which must go through this node's cache if it has one. */
  readonly store: Pick<ReplicaStore, "store"> & MisplacedRowStore;
  readonly throttle: Throttle;
  readonly merkle: MerkleStore;
  readonly hasHints: () => boolean;
  /** Called by each scan that finds rows or hints on an evicted node. */
  readonly quarantineData: () => void;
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
const MAX_REBUILT_LEAVES = 16;

export class MisplacedCleanup {
  readonly #deps: MisplacedCleanupDeps;
  readonly #drops = new Set<Promise<unknown>>();
  #rowsPerDrop = MIN_ROWS_PER_DROP;
  /** By partition: the owners that have received all its rows under `#ring`. */
  readonly #offered = new Map<number, readonly NodeId[]>();
  /** The partitions that have misplaced rows. Valid if `#keys` is. */
  #misplaced: readonly number[] = [];
  #ring: Ring | undefined;
  #keys: number | undefined;
  /** The local partitions, as of the last scan. */
  #summaries: readonly PartitionSummary[] = [];
  #waitingFor = new Set<NodeId>();
  #cancelTimer: () => void = () => undefined;
  #isScanning = false;

  constructor(deps: MisplacedCleanupDeps) {
    this.#deps = deps;
  }

  /** Call for each new ring, and once at startup. */
  ringChanged(): void {
    this.#ring = this.#deps.ring.current();
    this.#offered.clear();
    this.#keys = undefined;
    this.#schedule(SETTLE_MS);
  }

  peerConnected(peer: NodeId): void {
    if (this.#waitingFor.has(peer)) this.#schedule(SETTLE_MS);
  }

  state(): MisplacedState {
    const keys = this.#ring === this.#deps.ring.current() ? this.#keys : undefined;
    return { keys, waitingFor: [...this.#waitingFor].sort() };
  }

  /** Whether every owner that is not forgotten has received all misplaced rows of its partitions. */
  hasOfferedAll(): boolean {
    const { ring } = this.#deps;
    const survivors = (partition: number): NodeId[] =>
      writeOwnersOf(ring, partition).filter((owner) => !isForgotten(ring.current(), owner));
    return (
      this.state().keys !== undefined &&
      this.#misplaced.every((partition) => this.#isOffered(partition, survivors(partition)))
    );
  }

  #isOffered(partition: number, owners: readonly NodeId[]): boolean {
    return owners.every((owner) => this.#offered.get(partition)?.includes(owner));
  }

  /** Resolves once no delete is in flight. */
  async settled(): Promise<void> {
    while (this.#drops.size > 0) await Promise.all(this.#drops);
  }

  #schedule(delayMs: number): void {
    this.#cancelTimer();
    this.#cancelTimer = this.#deps.timers.after(delayMs, () => void this.#scan());
  }

  async #scan(): Promise<void> {
    // The scan in progress resets the timer when it finishes.
    if (this.#isScanning) return;
    this.#isScanning = true;
    const isDone = await this.#handOffAll();
    this.#isScanning = false;
    const { settings } = this.#deps;
    this.#schedule(isDone ? settings.antiEntropyIntervalMs : settings.handoffIntervalMs);
  }

  /** Returns false if work remains. */
  async #handOffAll(): Promise<boolean> {
    const ring = this.#deps.ring.current();
    if (ring === undefined) return true;
    const misplaced = await this.#findMisplaced(ring.parameters.partitions);
    if (misplaced === undefined) return false;
    if (isEvicted(ring, this.#deps.self)) return this.#abandonData(misplaced.length > 0);
    if (misplaced.length === 0) return true;
    const waitingFor = new Set<NodeId>();
    for (const partitions of this.#groupByOwners(misplaced)) {
      if (!this.#isCurrent(ring)) return false;
      await this.#handOff(partitions, ring, waitingFor);
    }
    this.#waitingFor = waitingFor;
    const after = await this.#findMisplaced(ring.parameters.partitions);
    return after?.length === 0;
  }

  #abandonData(hasRows: boolean): boolean {
    const hasHints = this.#deps.hasHints();
    if (!hasRows && !hasHints) return true;
    this.#deps.observer.event({ kind: "data_abandoned", keys: this.#keys ?? 0, hasHints });
    this.#deps.quarantineData();
    return false;
  }

  /** The non-empty partitions that this node owns neither before nor after a change. Undefined on failure. */
  async #findMisplaced(partitions: number): Promise<readonly number[] | undefined> {
    const ring = this.#ring;
    // Wait for the queued writes first, because readers see only what is committed. Otherwise a node that has left the
    // ring could report that it holds nothing, and be released, while a write is still waiting for its stalled disk.
    if ((await withWriteTimeout(this.#deps.store.dropRows([]), this.#deps.timers)).kind === "failed")
      return undefined;
    const read = await this.#deps.merkle.partitionRoots(partitions);
    if (read.kind === "failed" || ring === undefined || !this.#isCurrent(ring)) return undefined;
    const misplaced = [...read.partitions.keys()].filter(
      (partition) => !isEmpty(read.partitions[partition]!) && !this.#isWriteOwner(partition),
    );
    this.#summaries = read.partitions;
    this.#misplaced = misplaced;
    // A node that reports 0 can be released, so a non-empty partition must count as at least one key.
    this.#keys = misplaced.reduce((sum, partition) => sum + Math.max(1, read.partitions[partition]!.keys), 0);
    if (misplaced.length === 0) this.#waitingFor = new Set();
    return misplaced;
  }

  /**
   * Groups partitions by their owners, since a page costs the same no matter how many partitions it spans.
   */
  #groupByOwners(partitions: readonly number[]): (readonly number[])[] {
    const groups = new Map<string, number[]>();
    for (const partition of partitions) {
      const owners = [...writeOwnersOf(this.#deps.ring, partition)].sort().join();
      const group = groups.get(owners);
      if (group === undefined) groups.set(owners, [partition]);
      else group.push(partition);
    }
    return [...groups.values()];
  }

  async #handOff(partitions: readonly number[], ring: Ring, waitingFor: Set<NodeId>): Promise<void> {
    const { isReachable, observer } = this.#deps;
    const owners = writeOwnersOf(this.#deps.ring, partitions[0]!);
    const unreachable = owners.filter((owner) => !isReachable(owner));
    for (const owner of unreachable) waitingFor.add(owner);
    let receivers = owners.filter((owner) => !unreachable.includes(owner));
    if (unreachable.length > 0 && partitions.every((partition) => this.#isOffered(partition, receivers)))
      return;
    let rowsDropped = 0;
    for await (const page of this.#pages(partitions, ring)) {
      const result = page && (await this.#handOffPage(page, owners, ring));
      if (result === undefined) return;
      rowsDropped += result.rowsDropped;
      receivers = receivers.filter((owner) => !result.failed.includes(owner));
    }
    if (this.#isCurrent(ring)) for (const partition of partitions) this.#offered.set(partition, receivers);
    observer.event({
      kind: "misplaced_handoff_completed",
      partitions: partitions.length,
      rowsDropped,
      waitingFor: unreachable,
    });
  }

  /** Yields the rows of these partitions in pages, and undefined after a storage error. */
  #pages(partitions: readonly number[], { parameters }: Ring): Pages {
    const { merkle, settings } = this.#deps;
    const keysIn = (some: readonly PartitionSummary[]): number =>
      some.reduce((sum, { keys }) => sum + keys, 0);
    const keys = keysIn(partitions.map((partition) => this.#summaries[partition]!));
    const pages = isFileOrderCheaper(keys, keysIn(this.#summaries), settings)
      ? pagesInFileOrder
      : pagesByPosition;
    return pages(partitions, parameters.partitions, merkle);
  }

  /** Returns undefined if the ring has changed or local storage fails. */
  async #handOffPage(
    page: readonly RowDigest[],
    owners: readonly NodeId[],
    ring: Ring,
  ): Promise<{ readonly rowsDropped: number; readonly failed: readonly NodeId[] } | undefined> {
    const startMs = this.#deps.clock.monotonicMs();
    const results = await this.#offer(page, owners, ring);
    if (!this.#isCurrent(ring)) return undefined;
    await this.#rebuildRejected([...results.values()].flatMap(({ rejected }) => rejected));
    const travelMs = [...results.keys()].reduce((sum, owner) => sum + this.#deps.distanceMs(owner), 0);
    await this.#deps.throttle.afterStep(startMs, travelMs);
    const rows = droppableRows(page, owners, results);
    if (!(await this.#drop(rows, ring))) return undefined;
    const failed = owners.filter((owner) => !results.has(owner) || results.get(owner)!.unsent !== undefined);
    return { rowsDropped: rows.filter(({ isUnreadable }) => !isUnreadable).length, failed };
  }

  /** Returns the result for each connected owner, omitting those that failed. */
  async #offer(
    page: readonly RowDigest[],
    owners: readonly NodeId[],
    ring: Ring,
  ): Promise<ReadonlyMap<NodeId, SendPageResult>> {
    const results = new Map<NodeId, SendPageResult>();
    for (const owner of owners) {
      if (!this.#deps.isReachable(owner) || !this.#isCurrent(ring)) continue;
      try {
        results.set(owner, await sendPage(page, this.#createClient(owner, ring), this.#deps));
      } catch (error) {
        if (!(error instanceof ExchangeAborted)) throw error;
        this.#deps.observer.event({
          kind: "misplaced_handoff_failed",
          peerId: owner,
          reason: error.message,
        });
      }
    }
    return results;
  }

  #createClient(peer: NodeId, ring: Ring): ExchangeClient {
    const { clock } = this.#deps;
    const target = { peer, ring: { epoch: ring.epoch, digest: this.#deps.ring.hash() } };
    const deadlineMs = clock.monotonicMs() + MAX_PAGE_MS;
    const timeLimit = { deadlineMs, isWanted: () => this.#isCurrent(ring) };
    return new ExchangeClient({ ...target, ...timeLimit }, zeroCounters(), this.#deps);
  }

  /**
   * A row that an owner permanently rejects may be stored under the wrong position (storage/writer/batch.ts).
   */
  async #rebuildRejected(rejected: readonly Uint8Array[]): Promise<void> {
    const leaves = [...new Set(rejected.map(leafOf))].sort((a, b) => a - b).slice(0, MAX_REBUILT_LEAVES);
    if (leaves.length > 0) await this.#deps.merkle.rebuildLeaves(leaves);
  }

  /** Returns false if the ring has changed, or if local storage failed or timed out. */
  async #drop(rows: readonly DroppedRow[], ring: Ring): Promise<boolean> {
    const { clock, store, timers, throttle } = this.#deps;
    for (let at = 0; at < rows.length;) {
      // Nothing may yield between this check and submitting the delete, because a transfer waits only for deletes that
      // have been submitted. Otherwise a new ring could give the partition back to this node, and the rows would be
      // deleted after its transfer had found them in place.
      if (!this.#isCurrent(ring)) return false;
      const startMs = clock.monotonicMs();
      const step = rows.slice(at, at + this.#rowsPerDrop);
      const dropped = store.dropRows(step);
      this.#drops.add(dropped);
      void dropped.then(() => this.#drops.delete(dropped));
      if ((await withWriteTimeout(dropped, timers)).kind === "failed") return false;
      at += step.length;
      const durationMs = clock.monotonicMs() - startMs;
      this.#rowsPerDrop = nextDropSize(this.#rowsPerDrop, durationMs);
      await throttle.afterStep(startMs);
    }
    return true;
  }

  #isWriteOwner(partition: number): boolean {
    const { ring, self } = this.#deps;
    return writeOwnersOf(ring, partition).includes(self) && !isForgotten(ring.current(), self);
  }

  #isCurrent(ring: Ring): boolean {
    return this.#deps.ring.current() === ring;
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

export function nextDropSize(rows: number, durationMs: number): number {
  if (durationMs > SLOW_MS) return Math.max(MIN_ROWS_PER_DROP, Math.floor(rows / 2));
  return durationMs < QUICK_MS ? Math.min(MAX_ROWS_PER_DROP, rows * 2) : rows;
}

function isEmpty({ root, keys }: PartitionSummary): boolean {
  return keys <= 0 && root.every((byte) => byte === 0);
}

type Pages = AsyncGenerator<readonly RowDigest[] | undefined, void, undefined>;

async function* pagesInFileOrder(
  partitions: readonly number[],
  partitionCount: number,
  merkle: MerkleStore,
): Pages {
  for (let afterId = 0, endId = Infinity; afterId < endId;) {
    const read = await merkle.fileRows({ partitions, partitionCount, afterId, maxRows: MAX_ROWS_PER_DROP });
    if (read.kind === "failed") return yield undefined;
    if (read.rows.length > 0) yield read.rows;
    afterId = read.nextId;
    endId = Math.min(endId, read.lastId);
  }
}

async function* pagesByPosition(
  partitions: readonly number[],
  partitionCount: number,
  merkle: MerkleStore,
): Pages {
  const occupied: number[] = [];
  for (const range of leafGroups(partitions, partitionCount).flat()) {
    const read = await merkle.leafHashes(range);
    if (read.kind === "failed") return yield undefined;
    occupied.push(...read.leaves.map(({ leaf }) => leaf));
  }
  for (let at = 0; at < occupied.length; at += MAX_LEAVES_PER_READ) {
    const leaves = occupied.slice(at, at + MAX_LEAVES_PER_READ);
    let after: Uint8Array | undefined;
    do {
      const read = await merkle.leafRows({ leaves, after, maxRows: MAX_ROWS_PER_DROP });
      if (read.kind === "failed") return yield undefined;
      if (read.rows.length > 0) yield read.rows;
      after = read.next;
    } while (after !== undefined);
  }
}

export interface SendPageDeps extends RecordSyncDeps {
  /** Called for each local row that fails its checksum. */
  readonly onCorrupt: (position: Uint8Array) => void;
}

/**
 * Sends an owner the rows of a page that it lacks. Nothing is pulled, because this node does not need the
 * owner's data. A row is skipped if the owner has the same digest or all of its versions. An unreadable local
 * row is reported and not sent.
 *
 * Throws ExchangeAborted if it cannot find out which rows the owner lacks.
 */
async function sendPage(
  page: readonly RowDigest[],
  client: ExchangeClient,
  deps: SendPageDeps,
): Promise<SendPageResult> {
  const differing = await findDiffering(page, "ours", async (positions) => {
    const { found, positionsRead } = await client.send({ kind: "digests", positions });
    const digests = new Array<Uint8Array | undefined>(positionsRead).fill(undefined);
    for (const { index, digest } of found) digests[index] = digest;
    return { digests };
  });
  const onBoth = differing.flatMap(({ side, position }) => (side === "both" ? [position] : []));
  const { directions, localUnreadable } = await findDirections(onBoth, client, deps.merkle);
  const lacking = differing.flatMap(({ side, position }) => (side === "ours" ? [position] : []));
  lacking.push(...onBoth.filter((_, index) => directions[index] !== "pull"));
  try {
    const { corrupt, absent, rejected } = await pushRecords(lacking.sort(compareBytes), client, deps);
    for (const position of [...localUnreadable, ...corrupt]) deps.onCorrupt(position);
    return { rejected, unreadable: [...localUnreadable, ...corrupt, ...absent] };
  } catch (error) {
    if (!(error instanceof ExchangeAborted)) throw error;
    deps.observer.event({ kind: "misplaced_handoff_failed", peerId: client.peer, reason: error.message });
    // Return a result, so that the rows that the owner already has can be deleted without waiting for the rest.
    // Otherwise two nodes with full disks could deadlock: each must hand off a row to the other, and neither has room
    // for it until it has deleted its own misplaced rows.
    return { rejected: [], unreadable: [], unsent: [...lacking, ...localUnreadable] };
  }
}

/** The result of sending a page to an owner, which now durably has every row except those listed here. */
export interface SendPageResult {
  /** Rows that the owner permanently rejected. */
  readonly rejected: readonly Uint8Array[];
  /** Rows that were unreadable locally and therefore not sent. */
  readonly unreadable: readonly Uint8Array[];
  /** Set if the owner cannot store rows right now: the rows that it may lack. */
  readonly unsent?: readonly Uint8Array[];
}

/**
 * Returns the rows of a misplaced page that can be deleted: those that every owner has durably, and those
 * that are unreadable, of which the writer keeps the undecodable ones. Nothing is deleted until all owners have confirmed the page. W owners would suffice
 * for reads, but an acknowledged write must not end up on fewer disks than before.
 *
 * @param owners the partition's owners before and after the current change, which exclude this node
 */
export function droppableRows(
  page: readonly RowDigest[],
  owners: readonly NodeId[],
  results: ReadonlyMap<NodeId, SendPageResult>,
): readonly DroppedRow[] {
  if (owners.length === 0 || !owners.every((owner) => results.has(owner))) return [];
  const lacking = toKeySet(
    [...results.values()].flatMap(({ rejected, unsent = [] }) => [...rejected, ...unsent]),
  );
  const unreadable = toKeySet(owners.flatMap((owner) => results.get(owner)!.unreadable));
  if (lacking.size + unreadable.size === 0) return page;
  return page
    .filter(({ position }) => !lacking.has(position.join()))
    .map((row) => (unreadable.has(row.position.join()) ? { ...row, isUnreadable: true } : row));
}

function toKeySet(positions: readonly Uint8Array[]): ReadonlySet<string> {
  return new Set(positions.map((position) => position.join()));
}
