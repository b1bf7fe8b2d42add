import { randomBytes } from "node:crypto";
import { setTimeout as delay } from "node:timers/promises";
import { type AdminClient, callAnyProposer, mostUsefulError } from "../client/admin.ts";
import type { DynamoClient } from "../client/client.ts";
import { DynamoError } from "../client/errors.ts";
import type { AdminMember, AdminRing, BucketSettings } from "../common/api/admin.ts";
import type {
  RingChangeProgress,
  RingChangeRequest,
  RingChangeResult,
  RingPlan,
} from "../common/api/ring.ts";
import { NodeNames, sortByName } from "../common/format.ts";
import { scaled } from "./timeout-scale.ts";

/**
 * Ring operations through the admin API: finding the latest ring, updating bucket settings, and starting,
 * canceling and watching membership changes. The nodes carry out a change on their own, so it continues if
 * the program that requested it exits.
 */

const MAX_ATTEMPTS = 5;
const BUCKET_RETRY_MS = 200;

/**
 * Updates the bucket settings with a read-modify-write, retrying if the ring changes meanwhile so that no
 * concurrent update is lost. Resolves to the new list, or rejects with DynamoError.
 */
export async function updateBuckets(
  admins: readonly AdminClient[],
  change: (buckets: readonly BucketSettings[]) => readonly BucketSettings[],
): Promise<readonly BucketSettings[]> {
  for (let attempt = 1; ; attempt++) {
    const { ring, latestFirst } = await latestRing(admins);
    const buckets = change(ring.buckets);
    try {
      await callAnyProposer(latestFirst, (admin) => admin.setBuckets({ epoch: ring.epoch, buckets }));
      return buckets;
    } catch (error) {
      const isConflict = error instanceof DynamoError && CONFLICT_CODES.includes(error.code);
      if (!isConflict || attempt === MAX_ATTEMPTS) throw error;
      await delay(BUCKET_RETRY_MS);
    }
  }
}

const CONFLICT_CODES: readonly string[] = ["stale_epoch", "concurrent_change"];

/**
 * Tracks the furthest progress that any node has reported. Each poll may reach a different node, and one that
 * is behind would otherwise make the progress go backward.
 */
export class MonotonicProgress {
  #farthest: RingChangeProgress | undefined;

  /** @returns the progress to display */
  update(report: RingChangeProgress): RingChangeProgress {
    const previous = this.#farthest;
    const isBehind =
      previous?.changeId === report.changeId &&
      (previous.phase === report.phase ? report.moved < previous.moved : report.phase === "transfer");
    if (previous === undefined || !isBehind) this.#farthest = report;
    return this.#farthest!;
  }
}

export interface RingSource {
  readonly ring: AdminRing;
  /** The admin client of a node that has this ring. */
  readonly admin: AdminClient;
  /** All the admin clients, the latest ring first. Propose in this order, because a node that is behind refuses. */
  readonly latestFirst: readonly AdminClient[];
}

/** Enough for callers that poll again, or whose request the nodes validate anyway. */
const MAX_OTHERS_MS = 2_000;

/**
 * Returns the latest ring among these nodes. A node that is partitioned, or cannot persist a decision, may
 * have an older one.
 *
 * As long as one node has responded, the others get only `maxOthersMs` from the start of the call. Rejects
 * with DynamoError if no node has a ring.
 */
export async function latestRing(
  admins: readonly AdminClient[],
  maxOthersMs = scaled(MAX_OTHERS_MS),
): Promise<RingSource> {
  const found: Omit<RingSource, "latestFirst">[] = [];
  const errors: DynamoError[] = [];
  let notifyFound = (): void => undefined;
  const first = new Promise<void>((resolve) => (notifyFound = resolve));
  const requests = admins.map(async (admin) => {
    try {
      found.push({ ring: await admin.ring(), admin });
      notifyFound();
    } catch (error) {
      if (!(error instanceof DynamoError)) throw error;
      errors.push(error);
    }
  });
  const all = Promise.all(requests);
  const timerAbort = new AbortController();
  const timeout = delay(maxOthersMs, undefined, { signal: timerAbort.signal }).catch(() => undefined);
  await Promise.race([all, timeout]);
  timerAbort.abort();
  if (found.length === 0) await Promise.race([all, first]);
  all.catch(() => undefined);
  const sorted = found.toSorted(
    (a, b) => compareRings(b.ring, a.ring) || admins.indexOf(a.admin) - admins.indexOf(b.admin),
  );
  const [latest] = sorted;
  if (latest === undefined) throw mostUsefulError(errors);
  return { ...latest, latestFirst: [...new Set([...sorted.map(({ admin }) => admin), ...admins])] };
}

/**
 * Resolves a user's reference to a node, which can be:
 *
 * - its name, with the ID suffix if other nodes have the same name
 * - its ID, or a prefix of at least 4 characters
 * - its client or peer address
 *
 * Throws DynamoError unless exactly one node matches.
 */
export function resolveNode(members: readonly AdminMember[], reference: string): AdminMember {
  const names = new NodeNames(members);
  const exact = members.filter(({ id, address, clientAddress }) =>
    [id, names.of(id), address, clientAddress].includes(reference),
  );
  const isPartialMatch = ({ id, name }: AdminMember): boolean =>
    name === reference || (reference.length >= 4 && id.startsWith(reference.toLowerCase()));
  const found = exact.length > 0 ? exact : members.filter(isPartialMatch);
  if (found.length === 1) return found[0]!;
  const candidates = sortByName(found.length > 1 ? found : members, ({ id }) => names.of(id));
  const known = candidates.map((member) => `  ${describe(member, names)}`);
  const problem = found.length > 1 ? `${reference} matches several nodes` : `unknown node ${reference}`;
  const note = candidates.some(({ name }) => name === "")
    ? "\nA node that has been down since the others restarted is known only by its ID."
    : "";
  throw new DynamoError(`${problem}; use one of these names or IDs:\n${known.join("\n")}${note}`, {
    code: "invalid_argument",
  });
}

function describe({ id, state, forgotten, departed, status }: AdminMember, names: NodeNames): string {
  const listing = forgotten ? "forgotten" : departed ? "departed" : state === "none" ? "not a member" : state;
  return [names.of(id), id, status === "down" ? `${listing}, down` : listing].join("  ");
}

export function generateChangeId(type: RingChangeRequest["type"]): string {
  return `${type}-${randomBytes(6).toString("hex")}`;
}

const PROPOSAL_TIMEOUT_MS = 60_000;
const PROPOSAL_RETRY_MS = 500;

/**
 * Starts a change on exactly the ring it was planned for. If there is no response or no consensus, it retries
 * with the same change ID for a minute. Rejects with DynamoError.
 */
export function startPlannedChange(
  admins: readonly AdminClient[],
  plan: RingPlan,
  changeId: string,
): Promise<RingChangeResult> {
  const { type, epoch, joining, leaving } = plan;
  const request: RingChangeRequest = { changeId, type, epoch, joining, leaving };
  return propose(admins, {
    send: (admin) => admin.beginRingChange(request),
    isStale: ({ code }) => code === "stale_epoch",
    isPendingIn: () => false,
    isAppliedIn: (ring) => isApplied(ring, request),
    changeId,
    baseRing: plan,
  });
}

/** Cancels a change, retrying like `startPlannedChange`. Rejects if the change has completed instead. */
export async function cancelChange(
  admins: readonly AdminClient[],
  changeId: string,
): Promise<RingChangeResult> {
  const { ring, latestFirst } = await latestRing(admins);
  const inState = (state: AdminRing["members"][number]["state"]): string[] =>
    ring.members.filter((member) => member.state === state).map(({ id }) => id);
  const inverse = { changeId, joining: inState("leaving"), leaving: inState("joining") };
  const wasInProgress = ring.change?.changeId === changeId;
  return propose(latestFirst, {
    send: (admin) => admin.cancelRingChange({ changeId }),
    isStale: ({ code }) => code === "no_change",
    isPendingIn: (current) => current.change?.changeId === changeId,
    isAppliedIn: (current) => wasInProgress && current.change === null && isApplied(current, inverse),
    changeId,
    baseRing: ring,
  });
}

interface Proposal {
  readonly send: (admin: AdminClient) => Promise<RingChangeResult>;
  /** Whether the error means that the ring has advanced past the request. */
  readonly isStale: (error: DynamoError) => boolean;
  /** Whether the request can still be applied to this ring. */
  readonly isPendingIn: (ring: AdminRing) => boolean;
  /** Whether this later ring shows the request's effect, with no other explanation for it. */
  readonly isAppliedIn: (ring: AdminRing) => boolean;
  readonly changeId: string;
  /** The ring that the request applies to. */
  readonly baseRing: Pick<AdminRing, "generation" | "epoch">;
}

/**
 * Submits a proposal until it is decided. An earlier attempt may have succeeded although its response was
 * lost, so if the ring has advanced, this checks whether it shows the effect.
 */
async function propose(
  admins: readonly AdminClient[],
  { send, isStale, isPendingIn, isAppliedIn, changeId, baseRing }: Proposal,
): Promise<RingChangeResult> {
  const deadlineMs = performance.now() + scaled(PROPOSAL_TIMEOUT_MS);
  let maybeApplied = false;
  const attempt = async (admin: AdminClient): Promise<RingChangeResult> => {
    try {
      return await send(admin);
    } catch (error) {
      maybeApplied ||= error instanceof DynamoError && error.retriable;
      throw error;
    }
  };
  for (;;) {
    try {
      return await callAnyProposer(admins, attempt);
    } catch (error) {
      if (!(error instanceof DynamoError)) throw error;
      let isBehind = false;
      if (maybeApplied && isStale(error)) {
        const { ring } = await latestRing(admins);
        const { generation, epoch, hash } = ring;
        if (compareRings(ring, baseRing) > 0 && isAppliedIn(ring))
          return { changeId, generation, epoch, hash };
        // The responding node has not yet learned the ring that the request applies to.
        isBehind = compareRings(ring, baseRing) < 0 || isPendingIn(ring);
      }
      if (!(error.retriable || isBehind) || performance.now() >= deadlineMs) throw error;
      await delay(PROPOSAL_RETRY_MS);
    }
  }
}

export type ChangeResult =
  | { readonly kind: "done"; readonly ring: AdminRing }
  /** The change was canceled, by an administrator or because a node was forgotten. */
  | { readonly kind: "canceled"; readonly ring: AdminRing };

export interface WatchOptions {
  readonly changeId: string;
  readonly joining: readonly string[];
  readonly leaving: readonly string[];
  /** The epoch in which the change started. A node with an older ring does not know of the change yet. */
  readonly epoch: number;
  readonly onProgress: (progress: RingChangeProgress) => void;
  /** Called with the error message while no node responds. */
  readonly onError: (message: string) => void;
}

const POLL_INTERVAL_MS = 500;

/** Resolves when the change has finished. There is no deadline, because the amount of data is unknown. */
export async function watchChange(
  admins: readonly AdminClient[],
  options: WatchOptions,
): Promise<ChangeResult> {
  const { changeId, epoch, onProgress, onError } = options;
  const farthest = new MonotonicProgress();
  for (;;) {
    try {
      const { ring, admin } = await latestRing(admins);
      if (ring.epoch >= epoch && ring.change?.changeId !== changeId)
        return { kind: isApplied(ring, options) ? "done" : "canceled", ring };
      const progress = await admin.ringChangeProgress();
      if (progress?.changeId === changeId) onProgress(farthest.update(progress));
    } catch (error) {
      if (!(error instanceof DynamoError && error.retriable)) throw error;
      onError(error.message);
    }
    await delay(POLL_INTERVAL_MS);
  }
}

/** Whether the change is in progress in this ring, or has been applied to it. */
function isApplied(
  { members, change }: AdminRing,
  { changeId, joining = [], leaving = [] }: Pick<RingChangeRequest, "changeId" | "joining" | "leaving">,
): boolean {
  if (change?.changeId === changeId) return true;
  const ids = new Set(members.map(({ id }) => id));
  return joining.every((id) => ids.has(id)) && !leaving.some((id) => ids.has(id));
}

/**
 * Returns the latest ring after checking that the client ports and admin ports belong to the same cluster. If
 * the user specifies only one kind, the other defaults to the local cluster, and a backup would get the keys
 * of one cluster and the ID of another. Throws DynamoError invalid_argument.
 */
export async function fetchVerifiedRing(
  client: Pick<DynamoClient, "ring">,
  admins: readonly AdminClient[],
): Promise<AdminRing> {
  const { ring } = await latestRing(admins);
  const { clusterId } = await client.ring();
  if (clusterId === ring.clusterId) return ring;
  const message =
    `--endpoint points to cluster ${clusterId} but --admin points to ${ring.clusterId}; both must point ` +
    "to the same cluster";
  throw new DynamoError(message, { code: "invalid_argument" });
}

/** The rings of a cluster are ordered by generation, then by epoch. */
type RingOrder = Pick<AdminRing, "generation" | "epoch">;

/** Negative if `a` is older than `b`. */
export function compareRings(a: RingOrder, b: RingOrder): number {
  return a.generation - b.generation || a.epoch - b.epoch;
}
