import { AdminClient, askMember, askProposer } from "../../client/admin.ts";
import { DynamoError } from "../../client/errors.ts";
import type { AdminRing } from "../../common/api/admin.ts";
import type { PlanRingChangeRequest, RingChangeProgress } from "../../common/api/ring.ts";
import { NodeNames } from "../../common/format.ts";
import { drawChangeId, FarthestProgress, latestRing } from "../ring.ts";
import type { LocalNode, StoredCluster } from "./layout.ts";
import { logTail, runningPid } from "./process.ts";

/**
 * Brings a set of started processes to a serving cluster:
 *
 * 1. Every node responds.
 * 2. If no node has a ring, one is bootstrapped. That is idempotent, so the next start completes an
 *    interrupted one.
 * 3. Nodes that are not members join, and nodes beyond the desired size leave.
 * 4. Every node is ready and can reach every other.
 * 5. Every key has enough readable replicas for a read quorum.
 */


export interface RingStart {
  readonly nodes: readonly LocalNode[];
  readonly cluster: Pick<StoredCluster, "clusterId" | "nodes" | "members" | "replicas">;
  readonly token: string;
  readonly progress: (line: string) => void;
}

export async function awaitServing({ nodes, cluster, token, progress }: RingStart): Promise<void> {
  const { clusterId, replicas, nodes: size } = cluster;
  const admins = nodes.map(
    (node) => new AdminClient({ endpoint: `http://${node.admin}`, token, timeoutMs: MAX_REQUEST_MS }),
  );
  const wait = new BoundedWait(nodes, progress);
  try {
    const statuses = await wait.until("for the nodes to answer", () =>
      Promise.all(admins.map((admin) => admin.status())),
    );
    const ids = statuses.map((status) => status.node.id);
    // If even one node has the ring, the others learn it from that node.
    if (statuses.every(({ ring }) => ring.epoch === 0)) {
      const members = ids.slice(0, cluster.members);
      progress(`forming a ring of ${members.length}`);
      await wait.until("for the ring to form", () => admins[0]!.bootstrapRing({ clusterId, members, replicas }));
    }
    const resize = { admins, nodes, ids, size, wait, progress };
    await joinMissing(resize);
    await leaveSurplus(resize);
    await wait.until("for every node to serve", () =>
      Promise.all(admins.slice(0, size).map((admin, i) => assertServing(admin, nodes[i]!))),
    );
    let least = Infinity;
    await wait.until("for keys to be readable", async () => {
      const left = await partitionsUnread(admins.slice(0, size), replicas);
      if (left < least) wait.cameNearer();
      least = Math.min(least, left);
      if (left > 0)
        throw new NotYet(`nodes that lost their files are filled by the others, ${left} partitions to go`);
    });
  } finally {
    for (const admin of admins) admin.close();
  }
}

async function assertServing(admin: AdminClient, { name }: LocalNode): Promise<void> {
  const { ready, reason } = await admin.readiness();
  if (!ready) throw new NotYet(`${name} is not ready: ${reason}`);
  const { members } = await admin.members();
  const missing = members.filter((member) => member.state !== "none" && !member.reachable);
  const names = new NodeNames(members);
  if (missing.length > 0)
    throw new NotYet(`${name} does not reach ${missing.map(({ id }) => names.of(id)).join(", ")}`);
}

/**
 * Counts the partitions that nodes still have to recover after losing their files. Returns 0 if the other
 * replicas are enough for reads.
 */
async function partitionsUnread(admins: readonly AdminClient[], replicas: number): Promise<number> {
  const statuses = await Promise.all(admins.map((admin) => admin.status()));
  const filled = statuses.map(({ recovery }) => recovery).filter(({ recovering }) => recovering);
  if (filled.length <= replicas - quorumOf(replicas)) return 0;
  return filled.reduce((sum, { partitionsRemaining }) => sum + partitionsRemaining, 0);
}

/**
 * The read and write quorum. A ring of fewer than three nodes has fewer replicas, so the nodes' default may
 * be too high.
 */
export function quorumOf(replicas: number): number {
  return Math.min(2, replicas);
}

/** Longer than a node takes to report a failed bootstrap or a consensus timeout. */
const MAX_REQUEST_MS = 30_000;

/**
 * The inputs for resizing the ring. Non-members join in one change, and nodes beyond the desired size leave
 * in another. Every poll starts from the current ring, so the next run completes an interrupted one.
 */
export interface RingResize {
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
async function joinMissing(resize: RingResize): Promise<void> {
  const { ids, size, wait } = resize;
  const told = new ToldProgress(resize);
  await wait.until("for the new nodes to join", async () => {
    const ring = await settledRing(resize, told);
    const joining = ids.slice(0, size).filter((id) => !isMember(ring, id));
    const leaving = ring.members.map(({ id }) => id).filter((id) => !ids.includes(id));
    if (joining.length + leaving.length === 0) return;
    const pairs = Math.min(joining.length, leaving.length);
    if (pairs > 0) {
      const pair = { joining: joining.slice(0, pairs), leaving: leaving.slice(0, pairs) };
      await begin(resize, { type: "replace", ...pair }, "take the place of lost ones");
    } else if (joining.length > 0) {
      await begin(resize, { type: "join", joining }, "join the ring");
    } else {
      await begin(resize, { type: "leave", leaving }, "leave the ring");
    }
    throw new NotYet("the data moves");
  });
}

/** Resolves once the surplus nodes have left the ring and handed off all their data. */
async function leaveSurplus(resize: RingResize): Promise<void> {
  const { admins, nodes, ids, size, wait } = resize;
  if (ids.length <= size) return;
  const told = new ToldProgress(resize);
  await wait.until("for the surplus nodes to leave", async () => {
    const ring = await settledRing(resize, told);
    const surplus = ids.slice(size).filter((id) => isMember(ring, id));
    if (surplus.length === 0) return;
    await begin(resize, { type: "leave", leaving: surplus }, "leave the ring");
    throw new NotYet("the data moves");
  });
  let least = Infinity;
  await wait.until("for what the surplus nodes keep to be handed over", async () => {
    const kept = await Promise.all(admins.slice(size).map(keptAt));
    const all = kept.reduce((sum, each) => sum + each, 0);
    const { departed } = (await latestRing(admins.slice(0, size))).ring;
    const listed = nodes.filter((_, i) => i >= size && departed.includes(ids[i]!));
    if (all + listed.length === 0) return;
    if (all < least) wait.cameNearer();
    least = Math.min(least, all);
    throw new NotYet(
      all > 0
        ? `${all} keys and hints to go`
        : `the members have yet to hear of it from ${listed.map(({ name }) => name).join(", ")}`,
    );
  });
}

async function settledRing({ admins }: RingResize, told: ToldProgress): Promise<AdminRing> {
  const { ring, admin } = await latestRing(admins);
  if (ring.change === null) return ring;
  const progress = await admin.ringChangeProgress();
  if (progress !== undefined) told.tell(progress);
  throw new NotYet(progress?.waitingFor || `change ${ring.change.changeId} is under way`);
}

/**
 * Errors that mean consensus was not reached. `no_ring` comes from a non-member that was tried after all
 * members had failed.
 */
const UNDECIDED = ["undecided", "no_ring"];

/** Transient errors: the nodes have not discovered each other yet, or the ring has just changed. */
const TRANSIENT = ["not_joinable", "stale_epoch", "overtaken", "change_in_progress", ...UNDECIDED];

/**
 * Starts a change. If the response is lost, the next poll shows whether it started. `description` says what
 * the nodes are doing.
 */
async function begin(resize: RingResize, request: PlanRingChangeRequest, says: string): Promise<void> {
  const { admins, progress } = resize;
  try {
    const { type, epoch, joining, leaving } = await askMember(admins, (admin) =>
      admin.planRingChange(request),
    );
    const change = { changeId: drawChangeId(type), type, epoch, joining, leaving };
    await askProposer(admins, (admin) => admin.beginRingChange(change));
  } catch (error) {
    if (!(error instanceof DynamoError && TRANSIENT.includes(error.code))) throw error;
    if (UNDECIDED.includes(error.code)) await recoverVotes(resize);
    throw new NotYet(error.message);
  }
  const { length } = request.joining ?? request.leaving ?? [];
  progress(`${length} ${length === 1 ? "node" : "nodes"} ${says}`);
}

/**
 * Recovers the ring into a new generation if most members have lost their files, which makes consensus
 * impossible. All nodes are running, so no member is excluded by mistake. The request is rejected if a
 * majority can still vote.
 */
async function recoverVotes({ admins, ids, progress }: RingResize): Promise<void> {
  const { ring, admin } = await latestRing(admins);
  const { generation, epoch, members } = ring;
  const survivors = members.map(({ id }) => id).filter((id) => ids.includes(id));
  try {
    await admin.recoverRing({ survivors, generation, epoch });
    progress("most members had lost their files: the ring goes on with those that are left");
  } catch (error) {
    if (!(error instanceof DynamoError)) throw error;
  }
}

/** Counts the keys and hints that a departed node still has to hand off. */
async function keptAt(admin: AdminClient): Promise<number> {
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
 * Logs a change's progress in steps of 10 %, and extends the wait as long as replicas are being transferred.
 */
class ToldProgress {
  readonly #resize: RingResize;
  readonly #farthest = new FarthestProgress();
  #moved = -1;
  #told = "";

  constructor(resize: RingResize) {
    this.#resize = resize;
  }

  tell(said: RingChangeProgress): void {
    const { wait, progress } = this.#resize;
    const { phase, moved, total } = this.#farthest.after(said);
    if (moved !== this.#moved) wait.cameNearer();
    this.#moved = moved;
    const tenth = total === 0 ? 10 : Math.floor((moved / total) * 10);
    const text =
      phase === "transfer" ? `copies moved: ${tenth * 10} %` : "all copies moved: the new owners take over";
    if (text !== this.#told) progress(text);
    this.#told = text;
  }
}

/** Thrown for a condition that does not hold yet but is expected to. */
export class NotYet extends Error {
  override readonly name = "NotYet";
}

/**
 * Polls until a condition holds, for up to a minute since the start or the last progress. If a node exits
 * meanwhile, it fails immediately with the tail of that node's log.
 */
export class BoundedWait {
  readonly #nodes: readonly LocalNode[];
  readonly #progress: (line: string) => void;
  /** The time of the start or of the last progress. */
  #nearerMs = performance.now();
  #saidMs = performance.now();

  constructor(nodes: readonly LocalNode[], progress: (line: string) => void) {
    this.#nodes = nodes;
    this.#progress = progress;
  }

  /**
   * Retries `attempt` until it resolves. Rejects on timeout, if a node has exited, or on a non-retriable
   * error.
   */
  async until<T>(what: string, attempt: () => Promise<T>): Promise<T> {
    for (;;) {
      try {
        return await attempt();
      } catch (error) {
        if (!(error instanceof NotYet) && !(error instanceof DynamoError && error.retriable)) throw error;
        await this.#assertAlive();
        const waitedMs = performance.now() - this.#nearerMs;
        if (waitedMs >= MAX_WAIT_MS) {
          const logs = this.#nodes.map((node) => node.logFile).join("\n  ");
          throw new Error(
            `waited ${MAX_WAIT_MS / 1_000} s ${what}: ${error.message}\nSee the logs:\n  ${logs}`,
            {
              cause: error,
            },
          );
        }
        // Omit the reason at first: it is normal for nodes to need a few seconds to listen and find each
        // other.
        const isLong = error instanceof NotYet && waitedMs >= USUAL_MS;
        this.#sayWhat(isLong ? `waiting ${what}: ${error.message}` : `waiting ${what}`);
        await new Promise((resolve) => setTimeout(resolve, POLL_MS));
      }
    }
  }

  /** Resets the timeout. */
  cameNearer(): void {
    this.#nearerMs = performance.now();
  }

  async #assertAlive(): Promise<void> {
    for (const node of this.#nodes) {
      if ((await runningPid(node)) !== undefined) continue;
      throw new Error(`${node.name} ended; the end of ${node.logFile}:\n${logTail(node, 15)}`);
    }
  }

  #sayWhat(line: string): void {
    if (performance.now() - this.#saidMs < SAY_MS) return;
    this.#saidMs = performance.now();
    this.#progress(line);
  }
}

const MAX_WAIT_MS = 60_000;
const USUAL_MS = 10_000;
const POLL_MS = 100;
const SAY_MS = 3_000;
