import { AdminClient, callAnyMember, callAnyProposer } from "../../client/admin.ts";
import { DynamoError } from "../../client/errors.ts";
import type { AdminRing, AdminStatus } from "../../common/api/admin.ts";
import type { PlanRingChangeRequest, RingChangeProgress } from "../../common/api/ring.ts";
import { NodeNames } from "../../common/format.ts";
import { generateChangeId, MonotonicProgress, latestRing } from "../ring.ts";
import type { LocalNode, StoredCluster } from "./layout.ts";
import { logTail, runningPid } from "./process.ts";
import { scaled } from "../timeout-scale.ts";

/**
 * Brings a set of started processes to a serving cluster:
 *
 * 1. Every node responds.
 * 2. If no node has a ring, one is bootstrapped. That is idempotent, so the next start completes an
 *    interrupted one.
 * 3. Nodes that are not members join, and nodes beyond the desired size leave.
 * 4. Every node is ready, can reach every other, and has heard from it that it has the ring.
 * 5. Every key has enough readable replicas for a read quorum.
 */

export interface AwaitServingOptions {
  readonly nodes: readonly LocalNode[];
  readonly cluster: Pick<StoredCluster, "clusterId" | "nodes" | "members" | "replicas">;
  readonly token: string;
  readonly progress: (line: string) => void;
}

export async function awaitServing({ nodes, cluster, token, progress }: AwaitServingOptions): Promise<void> {
  const { clusterId, replicas, nodes: size } = cluster;
  const admins = nodes.map(
    (node) =>
      new AdminClient({ endpoint: `http://${node.admin}`, token, timeoutMs: scaled(ADMIN_TIMEOUT_MS) }),
  );
  const wait = new BoundedWait(nodes, progress);
  try {
    // One wait per node, so that each node that comes up counts as progress.
    const statuses: AdminStatus[] = [];
    for (const admin of admins)
      statuses.push(await wait.until("for the nodes to respond", () => admin.status()));
    const ids = statuses.map((status) => status.node.id);
    // If even one node has the ring, the others learn it from that node.
    if (statuses.every(({ ring }) => ring.epoch === 0)) {
      const members = ids.slice(0, cluster.members);
      progress(`bootstrapping the ring with ${members.length} ${members.length === 1 ? "node" : "nodes"}`);
      await wait.until("for the ring to bootstrap", () =>
        admins[0]!.bootstrapRing({ clusterId, members, replicas }),
      );
    }
    const resize = { admins, nodes, ids, size, wait, progress };
    await joinMissing(resize);
    await leaveSurplus(resize);
    for (const [i, admin] of admins.slice(0, size).entries())
      await wait.until("for every node to become ready", () => assertServing(admin, nodes[i]!));
    let minRemaining = Infinity;
    await wait.until("for keys to be readable", async () => {
      const remaining = await countUnreadablePartitions(admins.slice(0, size), replicas);
      if (remaining < minRemaining) wait.noteProgress();
      minRemaining = Math.min(minRemaining, remaining);
      if (remaining > 0)
        throw new NotReadyError(`refilling nodes that lost their files, ${remaining} partitions remaining`);
    });
  } finally {
    for (const admin of admins) admin.close();
  }
}

async function assertServing(admin: AdminClient, { name }: LocalNode): Promise<void> {
  const { ready, reason } = await admin.readiness();
  if (!ready) throw new NotReadyError(`${name} is not ready: ${reason}`);
  const { members } = await admin.members();
  const inRing = members.filter(({ state }) => state !== "none");
  const missing = inRing.filter(({ reachable }) => !reachable);
  const names = new NodeNames(members);
  if (missing.length > 0)
    throw new NotReadyError(`${name} cannot reach ${missing.map(({ id }) => names.of(id)).join(", ")}`);
  // Ring changes and status reports go by the last gossip, which may be from before the bootstrap.
  const unheard = inRing.find(({ reportedState }) => reportedState === "" || reportedState === "no_ring");
  if (unheard !== undefined)
    throw new NotReadyError(`${name} has not heard yet that ${names.of(unheard.id)} has the ring`);
}

/**
 * Counts the partitions that nodes still have to recover after losing their files. Returns 0 if the other
 * replicas are enough for reads.
 */
async function countUnreadablePartitions(admins: readonly AdminClient[], replicas: number): Promise<number> {
  const statuses = await Promise.all(admins.map((admin) => admin.status()));
  const recoveries = statuses.map(({ recovery }) => recovery).filter(({ recovering }) => recovering);
  if (recoveries.length <= replicas - localQuorum(replicas)) return 0;
  return recoveries.reduce((sum, { partitionsRemaining }) => sum + partitionsRemaining, 0);
}

/**
 * The read and write quorum. A ring of fewer than three nodes has fewer replicas, so the nodes' default may
 * be too high.
 */
export function localQuorum(replicas: number): number {
  return Math.min(2, replicas);
}

/** Longer than a node takes to report a failed bootstrap or a consensus timeout. */
const ADMIN_TIMEOUT_MS = 30_000;

/**
 * The inputs for resizing the ring. Non-members join in one change, and nodes beyond the desired size leave
 * in another. Every poll starts from the current ring, so the next run completes an interrupted one.
 */
export interface ResizeContext {
  /** One per node, in the same order. */
  readonly admins: readonly AdminClient[];
  readonly nodes: readonly LocalNode[];
  /** The nodes' IDs, in the same order. */
  readonly ids: readonly string[];
  readonly size: number;
  readonly wait: BoundedWait;
  readonly progress: (line: string) => void;
}

/**
 * Joins the nodes that are not members. It also removes members that match no node, which happens if both
 * their files and their stored ID were lost.
 */
async function joinMissing(resize: ResizeContext): Promise<void> {
  const { ids, size, wait } = resize;
  const reporter = new ProgressReporter(resize);
  await wait.until("for the new nodes to join", async () => {
    const { ring: latest } = await latestRing(resize.admins);
    const lost = latest.members.flatMap(({ id, forgotten }) => (forgotten || ids.includes(id) ? [] : id));
    if (lost.length > 0) await forgetLost(resize, latest, lost);
    const ring = await requireStableRing(resize, reporter);
    const joining = ids.slice(0, size).filter((id) => !isMember(ring, id));
    const leaving = ring.members.map(({ id }) => id).filter((id) => !ids.includes(id));
    if (joining.length + leaving.length === 0) return;
    const pairs = Math.min(joining.length, leaving.length);
    if (pairs > 0) {
      const pair = { joining: joining.slice(0, pairs), leaving: leaving.slice(0, pairs) };
      await startChange(resize, { type: "replace", ...pair }, "replacing lost members");
    } else if (joining.length > 0) {
      await startChange(resize, { type: "join", joining }, "joining the ring");
    } else {
      await startChange(resize, { type: "leave", leaving }, "leaving the ring");
    }
    throw new NotReadyError("transferring data");
  });
}

/** Resolves once the surplus nodes have left the ring and handed off all their data. */
async function leaveSurplus(resize: ResizeContext): Promise<void> {
  const { admins, nodes, ids, size, wait } = resize;
  if (ids.length <= size) return;
  const reporter = new ProgressReporter(resize);
  await wait.until("for the surplus nodes to leave", async () => {
    const ring = await requireStableRing(resize, reporter);
    const surplus = ids.slice(size).filter((id) => isMember(ring, id));
    if (surplus.length === 0) return;
    await startChange(resize, { type: "leave", leaving: surplus }, "leaving the ring");
    throw new NotReadyError("transferring data");
  });
  let minRemaining = Infinity;
  await wait.until("for the surplus nodes to hand off their data", async () => {
    const counts = await Promise.all(admins.slice(size).map(countPendingHandoff));
    const remaining = counts.reduce((sum, each) => sum + each, 0);
    const { departed } = (await latestRing(admins.slice(0, size))).ring;
    const unconfirmed = nodes.filter((_, i) => i >= size && departed.includes(ids[i]!));
    if (remaining + unconfirmed.length === 0) return;
    if (remaining < minRemaining) wait.noteProgress();
    minRemaining = Math.min(minRemaining, remaining);
    throw new NotReadyError(
      remaining > 0
        ? `${remaining} keys and hints remaining`
        : `handoff not yet confirmed by ${unconfirmed.map(({ name }) => name).join(", ")}`,
    );
  });
}

async function requireStableRing({ admins }: ResizeContext, reporter: ProgressReporter): Promise<AdminRing> {
  const { ring, admin } = await latestRing(admins);
  if (ring.change === null) return ring;
  const progress = await admin.ringChangeProgress();
  if (progress !== undefined) await reporter.report(progress);
  throw new NotReadyError(progress?.waitingFor || `change ${ring.change.changeId} is in progress`);
}

/** Transient errors: the nodes have not discovered or readmitted each other yet, or the ring has just changed. */
const TRANSIENT_CODES = [
  "not_joinable",
  "node_running",
  "members_unreachable",
  "stale_epoch",
  "concurrent_change",
  "change_in_progress",
  "consensus_timeout",
  "no_ring",
];

/**
 * Starts a change. If the response is lost, the next poll shows whether it started. `description` says what
 * the nodes are doing.
 */
async function startChange(
  resize: ResizeContext,
  request: PlanRingChangeRequest,
  description: string,
): Promise<void> {
  const { admins, progress } = resize;
  try {
    const { type, epoch, joining, leaving } = await callAnyMember(admins, (admin) =>
      admin.planRingChange(request),
    );
    const change = { changeId: generateChangeId(type), type, epoch, joining, leaving };
    await callAnyProposer(admins, (admin) => admin.beginRingChange(change));
  } catch (error) {
    if (!(error instanceof DynamoError && TRANSIENT_CODES.includes(error.code))) throw error;
    throw new NotReadyError(error.message);
  }
  const { length } = request.joining ?? request.leaving ?? [];
  progress(`${length} ${length === 1 ? "node" : "nodes"} ${description}`);
}

/** Gives up the members that match no node, because both their files and their stored IDs are gone. */
async function forgetLost(
  { admins, progress }: ResizeContext,
  ring: AdminRing,
  nodes: readonly string[],
): Promise<never> {
  const { generation, epoch } = ring;
  try {
    await callAnyProposer(admins, (admin) => admin.forgetNodes({ nodes, generation, epoch }));
  } catch (error) {
    if (!(error instanceof DynamoError && TRANSIENT_CODES.includes(error.code))) throw error;
    throw new NotReadyError(error.message);
  }
  progress(`forgot ${nodes.length === 1 ? "1 member" : `${nodes.length} members`} whose files are gone`);
  throw new NotReadyError("replacing lost members");
}

/** Counts the keys and hints that a departed node still has to hand off. */
async function countPendingHandoff(admin: AdminClient): Promise<number> {
  const status = await admin.status();
  // The node never joined, so it has no partitions to report.
  if (status.ring.epoch === 0) return status.storage.keys;
  const { partitions } = await admin.partitions();
  return partitions.reduce((sum, { keys }) => sum + keys, status.hints.count);
}

function isMember({ members }: AdminRing, id: string): boolean {
  return members.some((member) => member.id === id);
}

/**
 * Logs a change's progress in steps of 10 %, and extends the wait as long as keys are being transferred.
 */
class ProgressReporter {
  readonly #resize: ResizeContext;
  readonly #farthest = new MonotonicProgress();
  #counts = "";
  #lastMessage = "";

  constructor(resize: ResizeContext) {
    this.#resize = resize;
  }

  async report(update: RingChangeProgress): Promise<void> {
    const { admins, wait, progress } = this.#resize;
    const { phase, moved, total } = this.#farthest.update(update);
    // Transferred keys count as progress too, because replicas complete in large groups that can outlast the timeout.
    const statuses = await Promise.all(admins.map((admin) => admin.status()));
    const keysLeft = statuses.map(({ transfer }) => transfer && transfer.keysTotal - transfer.keysDone);
    const counts = [moved, ...keysLeft].join();
    if (counts !== this.#counts) wait.noteProgress();
    this.#counts = counts;
    const tenth = total === 0 ? 10 : Math.floor((moved / total) * 10);
    const text =
      phase === "transfer"
        ? `replicas transferred: ${tenth * 10} %`
        : "all replicas transferred; cutting over to the new owners";
    if (text !== this.#lastMessage) progress(text);
    this.#lastMessage = text;
  }
}

/** Thrown for a condition that does not hold yet but is expected to. */
export class NotReadyError extends Error {
  override readonly name = "NotReadyError";
}

/**
 * Polls until a condition holds, for up to a minute since the last progress. Every condition that is met counts
 * as progress. If a node exits meanwhile, it fails immediately with the tail of that node's log.
 */
export class BoundedWait {
  readonly #nodes: readonly LocalNode[];
  readonly #progress: (line: string) => void;
  /** The time of the start or of the last progress. */
  #lastProgressMs = performance.now();
  #lastLogMs = performance.now();
  /** The last line of each node's log that has counted as progress. */
  readonly #relayed = new Map<LocalNode, string>();

  constructor(nodes: readonly LocalNode[], progress: (line: string) => void) {
    this.#nodes = nodes;
    this.#progress = progress;
  }

  /**
   * Retries `attempt` until it resolves. Rejects on timeout, if a node has exited, or on a non-retriable
   * error.
   */
  async until<T>(goal: string, attempt: () => Promise<T>): Promise<T> {
    for (;;) {
      try {
        const result = await attempt();
        this.noteProgress();
        return result;
      } catch (error) {
        if (!(error instanceof NotReadyError) && !(error instanceof DynamoError && error.retriable))
          throw error;
        await this.#assertAlive();
        this.#relayStorageProgress();
        const waitedMs = performance.now() - this.#lastProgressMs;
        if (waitedMs >= scaled(MAX_WAIT_MS)) {
          const logs = this.#nodes.map((node) => node.logFile).join("\n  ");
          throw new Error(
            `timed out after ${scaled(MAX_WAIT_MS) / 1_000} s waiting ${goal}: ${error.message}\nSee the ` +
              `logs:\n  ${logs}`,
            {
              cause: error,
            },
          );
        }
        // Omit the reason at first: it is normal for nodes to need a few seconds to listen and find each
        // other.
        const isLong = error instanceof NotReadyError && waitedMs >= QUIET_PERIOD_MS;
        this.#logThrottled(isLong ? `waiting ${goal}: ${error.message}` : `waiting ${goal}`);
        await new Promise((resolve) => setTimeout(resolve, POLL_MS));
      }
    }
  }

  /** Resets the timeout. */
  noteProgress(): void {
    this.#lastProgressMs = performance.now();
  }

  async #assertAlive(): Promise<void> {
    for (const node of this.#nodes) {
      if ((await runningPid(node)) !== undefined) continue;
      throw new Error(`${node.name} exited; last lines of ${node.logFile}:\n${logTail(node, 15)}`);
    }
  }

  /** A node opens no port while it migrates or salvages a database, which can take longer than any timeout. */
  #relayStorageProgress(): void {
    if (performance.now() - this.#lastLogMs < LOG_INTERVAL_MS) return;
    for (const node of this.#nodes) {
      const line = logTail(node, 1);
      const message =
        /"event":"(?:migration|salvage)_progress"/.test(line) && /"message":"(.*?)"/.exec(line)?.[1];
      if (!message || line === this.#relayed.get(node)) continue;
      this.#relayed.set(node, line);
      this.#progress(`${node.name} is ${message}`);
      this.#lastLogMs = this.#lastProgressMs = performance.now();
    }
  }

  #logThrottled(line: string): void {
    if (performance.now() - this.#lastLogMs < LOG_INTERVAL_MS) return;
    this.#lastLogMs = performance.now();
    this.#progress(line);
  }
}

const MAX_WAIT_MS = 60_000;
const QUIET_PERIOD_MS = 10_000;
const POLL_MS = 100;
const LOG_INTERVAL_MS = 3_000;
