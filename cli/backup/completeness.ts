import { setTimeout as pause } from "node:timers/promises";
import { DynamoError } from "../../client/errors.ts";
import type { Page, ScanOptions } from "../../client/options.ts";
import type { AdminRing } from "../../common/api/admin.ts";
import type { AdminCluster, ClusterNode } from "../../common/api/cluster.ts";
import { clusterViewCacheMs } from "../../common/api/deployment.ts";
import { scaled } from "../timeout-scale.ts";

/**
 * Decides whether a backup has every write that was acknowledged before it started. `bucket clear`
 * needs the same of its scan.
 *
 * Such a write has W copies, each on an owner or a fallback node, and a scan reads only owners. So the backup can miss
 * the write only if it misses the copies of W members. It misses an owner's copy if the page is read without that
 * owner. For the entire backup, it is also assumed to miss the copy of each "unsettled" member: one that held hints at
 * the start, or for which others did, and whose hints were not seen to be delivered. A cluster of N members has no
 * fallback nodes, so there the pages alone decide.
 */

export interface Quorums {
  readonly replicas: number;
  readonly writeQuorum: number;
}

/** What a backup has found out so far. It is part of the checkpoint. */
export interface Evidence {
  /** The names of the members whose hints were not seen to be delivered. */
  readonly unsettled: readonly string[];
  /** The smallest number of owners that any page was read from. */
  readonly fewestOwners: number;
  /** Why writes may be missing. Empty if the backup is complete so far. */
  readonly warnings: readonly string[];
}

/** A node delivers hints when their owner connects, and every 10 s. */
const MAX_WAIT_MS = 60_000;
const PAUSE_MS = 1_000;
/** Exceeds the time for which a node waits for the reports of a cluster view. */
const REPORT_MS = 1_000;
/** A large cluster can have thousands of names or warnings; a few are enough to find the cause. */
const MAX_LISTED = 5;

export async function fetchQuorums(
  ring: AdminRing,
  fetchCluster: () => Promise<AdminCluster>,
): Promise<Quorums> {
  // After forgotten members have left, there can be fewer members than replicas.
  const members = ring.members.filter(({ state }) => state !== "joining").length;
  const replicas = Math.min(ring.parameters.replicas, members);
  return { replicas, writeQuorum: Math.min(replicas, (await fetchCluster()).ring?.writeQuorum ?? 1) };
}

/** The step before the first page: waits for the hints, if the cluster can have any. */
export async function settleHints(
  ring: AdminRing,
  fetchCluster: () => Promise<AdminCluster>,
  quorums: Quorums,
): Promise<Evidence> {
  if (ring.members.length <= quorums.replicas)
    return { unsettled: [], fewestOwners: quorums.replicas, warnings: [] };
  // Let the node's cached cluster view expire; one from before the backup would miss the latest hints.
  await pause(clusterViewCacheMs(ring.members.length));
  return awaitHints(fetchCluster, quorums);
}

/**
 * Waits until the hints that were written before this call have been delivered. Asks silent members again, because
 * a busy one can miss a report, but does not wait for fewer than W that are down. Gives up after `maxWaitMs` without
 * progress.
 *
 * @param fetchCluster must not return a view from before this call
 */
export async function awaitHints(
  fetchCluster: () => Promise<AdminCluster>,
  { replicas, writeQuorum }: Quorums,
  { maxWaitMs = scaled(MAX_WAIT_MS), pauseMs = PAUSE_MS } = {},
): Promise<Evidence> {
  const startedMs = performance.now();
  let deadlineMs = startedMs + maxWaitMs;
  /** By the ID of each node that has reported: the fewest hints that it has had for each owner. */
  const pending = new Map<string, Map<string, number>>();
  for (;;) {
    const askedMs = performance.now();
    const { nodes } = await fetchCluster();
    const waitedMs = askedMs - startedMs - clusterViewCacheMs(nodes.length) - REPORT_MS;
    for (const { id, state, report } of nodes) {
      if (report === null || state === "recovering") continue;
      const fewest = pending.get(id) ?? new Map(Object.entries(report.hintsByOwner));
      pending.set(id, fewest);
      for (const [owner, before] of fewest) {
        // A busy node always has some hints. They do not count if it has completed a handoff since the backup began.
        const isHandedOff = (report.handoffAgeMsByOwner[owner] ?? Infinity) <= waitedMs;
        const count = isHandedOff ? 0 : (report.hintsByOwner[owner] ?? 0);
        if (count < before) deadlineMs = performance.now() + maxWaitMs;
        if (count === 0) fewest.delete(owner);
        else fewest.set(owner, Math.min(count, before));
      }
    }
    const silent = nodes.filter(
      ({ id, membership, forgotten }) => membership !== "none" && !forgotten && !pending.has(id),
    );
    const reporting = nodes.filter(({ id }) => pending.has(id));
    const pairs = reporting.flatMap((holder) =>
      reporting.filter(({ id }) => pending.get(holder.id)!.has(id)).map((owner) => ({ holder, owner })),
    );
    const isSettled = pairs.length === 0 && silent.length < writeQuorum && silent.every(isDown);
    if (!isSettled && performance.now() < deadlineMs) {
      await pause(pauseMs);
      continue;
    }
    // Either the holders or the owners account for all pending hints, so take the smaller set. For example, many nodes
    // hold hints for one owner whose disk is full.
    const holders = new Set(pairs.map(({ holder }) => holder));
    const owners = new Set(pairs.map(({ owner }) => owner));
    const unsettled = [...silent, ...(owners.size < holders.size ? owners : holders)].map(({ name }) => name);
    const warnings = [
      ...(silent.length === 0 ? [] : [describeSilent(silent.map(({ name }) => name))]),
      ...pairs
        .slice(0, MAX_LISTED)
        .map(({ holder, owner }) => `${holder.name} holds hints for ${owner.name}`),
    ];
    return { unsettled, fewestOwners: replicas, warnings: unsettled.length < writeQuorum ? [] : warnings };
  }
}

/** One missed report does not make a member down, but its failure detector's verdict and a lost disk do. */
function isDown({ responded, status, state }: ClusterNode): boolean {
  return state === "recovering" || (!responded && status === "down");
}

function describeSilent(names: readonly string[]): string {
  const others = names.length > MAX_LISTED ? ` and ${names.length - MAX_LISTED} others` : "";
  return `${names.slice(0, MAX_LISTED).join(", ")}${others} did not respond and may hold hints for other nodes`;
}

/** How long a page waits for enough members before the backup settles for fewer. */
const DEGRADE_AFTER_MS = 30_000;

interface PageReaderOptions<T> extends Quorums {
  readonly scan: (options: ScanOptions) => Promise<Page<T>>;
  readonly fetchCluster: () => Promise<AdminCluster>;
  readonly evidence: Evidence;
  readonly degradeAfterMs?: number;
}

/**
 * Reads each page from as many owners as respond, so that it also finds a write that only one owner has because the
 * others are or were down. A page that could miss a write is rejected for a while, and then accepted with a warning,
 * because a possibly incomplete backup is better than none.
 */
export class PageReader<T> {
  readonly #options: PageReaderOptions<T>;
  /** By segment: when its next page was first rejected. */
  readonly #failingSinceMs = new Map<number, number>();
  #evidence: Evidence;
  #view: { readonly cluster: Promise<AdminCluster>; readonly askedMs: number } | undefined;

  constructor(options: PageReaderOptions<T>) {
    this.#options = options;
    this.#evidence = options.evidence;
  }

  get evidence(): Evidence {
    return this.#evidence;
  }

  /** Rejects with the errors of a scan. The caller should retry the page if they are retriable. */
  async read(options: ScanOptions): Promise<Page<T>> {
    const { scan, replicas, writeQuorum, degradeAfterMs = scaled(DEGRADE_AFTER_MS) } = this.#options;
    const segment = options.shard?.segment ?? 0;
    const sinceMs = this.#failingSinceMs.get(segment);
    const isOverdue = sinceMs !== undefined && performance.now() - sinceMs >= degradeAfterMs;
    const minOwners = isOverdue ? 1 : Math.min(replicas - writeQuorum + 1, this.#evidence.fewestOwners);
    for (let r = replicas; ; r--) {
      try {
        const page = await scan({ ...options, r });
        await this.#record(r, isOverdue);
        this.#failingSinceMs.delete(segment);
        return page;
      } catch (error) {
        if (!(error instanceof DynamoError) || error.code !== "quorum_unreachable") throw error;
        if (r > minOwners) continue;
        this.#failingSinceMs.set(segment, sinceMs ?? performance.now());
        throw error;
      }
    }
  }

  /** Records that a page was read from this many owners. Rejects if the page should be read again. */
  async #record(owners: number, isOverdue: boolean): Promise<void> {
    const warning = this.#evidence.warnings.length === 0 ? await this.#findGap(owners) : undefined;
    if (warning !== undefined && !isOverdue)
      throw new DynamoError(warning, { code: "quorum_unreachable", retriable: true });
    const { unsettled, fewestOwners, warnings } = this.#evidence;
    this.#evidence = {
      unsettled,
      fewestOwners: Math.min(fewestOwners, owners),
      warnings: warning === undefined || warnings.length > 0 ? warnings : [warning],
    };
  }

  async #findGap(owners: number): Promise<string | undefined> {
    const { replicas, writeQuorum, fetchCluster } = this.#options;
    const { unsettled } = this.#evidence;
    if (replicas - owners >= writeQuorum)
      return `only ${owners} of ${replicas} owners responded for some keys`;
    if (replicas - owners + unsettled.length < writeQuorum) return undefined;
    // The missing owners are usually the unsettled members themselves, which must not count twice.
    if (this.#view === undefined || performance.now() - this.#view.askedMs >= PAUSE_MS)
      this.#view = { cluster: fetchCluster(), askedMs: performance.now() };
    const down = (await this.#view.cluster).nodes.filter(
      (node) => node.membership !== "none" && isDown(node),
    );
    const hiding = new Set([...unsettled, ...down.map(({ name }) => name)]);
    return hiding.size < writeQuorum ? undefined : describeSilent([...hiding]);
  }
}
