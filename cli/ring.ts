import { randomBytes } from "node:crypto";
import { setTimeout as delay } from "node:timers/promises";
import { type AdminClient, askProposer, mostUsefulError } from "../client/admin.ts";
import type { DynamoClient } from "../client/client.ts";
import { DynamoError } from "../client/errors.ts";
import type { AdminMember, AdminRing, BucketSettings } from "../common/api/admin.ts";
import type {
  RingChangeProgress,
  RingChangeRequest,
  RingChangeResult,
  RingPlan,
} from "../common/api/ring.ts";
import { NodeNames, sortedByName } from "../common/format.ts";
import { patiently } from "./export/export.ts";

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
export async function changeBuckets(
  admins: readonly AdminClient[],
  change: (buckets: readonly BucketSettings[]) => readonly BucketSettings[],
): Promise<readonly BucketSettings[]> {
  for (let attempt = 1; ; attempt++) {
    const { ring } = await latestRing(admins);
    const buckets = change(ring.buckets);
    try {
      await askProposer(admins, (admin) => admin.setBuckets({ epoch: ring.epoch, buckets }));
      return buckets;
    } catch (error) {
      const isPassed = error instanceof DynamoError && PASSED.includes(error.code);
      if (!isPassed || attempt === MAX_ATTEMPTS) throw error;
      await delay(BUCKET_RETRY_MS);
    }
  }
}

const PASSED: readonly string[] = ["stale_epoch", "overtaken"];

/**
 * Tracks the furthest progress that any node has reported. Each poll may reach a different node, and one that
 * is behind would otherwise make the progress go backward.
 */
export class FarthestProgress {
  #farthest: RingChangeProgress | undefined;

  /** @returns the progress to display */
  after(said: RingChangeProgress): RingChangeProgress {
    const before = this.#farthest;
    const isBehind =
      before?.changeId === said.changeId &&
      (before.phase === said.phase ? said.moved < before.moved : said.phase === "transfer");
    if (before === undefined || !isBehind) this.#farthest = said;
    return this.#farthest!;
  }
}

export interface ServedRing {
  readonly ring: AdminRing;
  /** The admin client of a node that has this ring. */
  readonly admin: AdminClient;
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
  maxOthersMs = MAX_OTHERS_MS,
): Promise<ServedRing> {
  const found: ServedRing[] = [];
  const errors: DynamoError[] = [];
  let tellFound = (): void => undefined;
  const first = new Promise<void>((resolve) => (tellFound = resolve));
  const asked = admins.map(async (admin) => {
    try {
      found.push({ ring: await admin.ring(), admin });
      tellFound();
    } catch (error) {
      if (!(error instanceof DynamoError)) throw error;
      errors.push(error);
    }
  });
  const all = Promise.all(asked);
  const enough = new AbortController();
  const patience = delay(maxOthersMs, undefined, { signal: enough.signal }).catch(() => undefined);
  await Promise.race([all, patience]);
  enough.abort();
  if (found.length === 0) await Promise.race([all, first]);
  all.catch(() => undefined);
  const [latest] = found.toSorted(({ ring: a }, { ring: b }) => compareRings(b, a));
  if (latest === undefined) throw mostUsefulError(errors);
  return latest;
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
export function nodeByName(members: readonly AdminMember[], given: string): AdminMember {
  const names = new NodeNames(members);
  const exact = members.filter(({ id, address, clientAddress }) =>
    [id, names.of(id), address, clientAddress].includes(given),
  );
  const isNear = ({ id, name }: AdminMember): boolean =>
    name === given || (given.length >= 4 && id.startsWith(given.toLowerCase()));
  const found = exact.length > 0 ? exact : members.filter(isNear);
  if (found.length === 1) return found[0]!;
  const near = sortedByName(found.length > 1 ? found : members, ({ id }) => names.of(id));
  const known = near.map((member) => `  ${describe(member, names)}`);
  const problem = found.length > 1 ? `${given} fits several nodes` : `no node is called ${given}`;
  throw new DynamoError(`${problem}; use one of these names or ids:\n${known.join("\n")}`, {
    code: "invalid_argument",
  });
}

function describe({ id, state }: AdminMember, names: NodeNames): string {
  return [names.of(id), id, state === "none" ? "not a member" : state].join("  ");
}


export function drawChangeId(type: RingChangeRequest["type"]): string {
  return `${type}-${randomBytes(6).toString("hex")}`;
}

const MAX_DECIDE_MS = 60_000;
const AGAIN_MS = 500;

/**
 * Starts a change on exactly the ring it was planned for. If there is no response or no consensus, it retries
 * with the same change ID for a minute. Rejects with DynamoError.
 */
export function beginPlanned(
  admins: readonly AdminClient[],
  plan: RingPlan,
  changeId: string,
): Promise<RingChangeResult> {
  const { type, epoch, joining, leaving } = plan;
  const request: RingChangeRequest = { changeId, type, epoch, joining, leaving };
  return decided(admins, {
    ask: (admin) => admin.beginRingChange(request),
    isPast: ({ code }) => code === "stale_epoch",
    isOpenIn: () => false,
    isMadeIn: (ring) => isMade(ring, request),
    changeId,
    on: plan,
  });
}

/** Cancels a change, retrying like `startPlannedChange`. Rejects if the change has completed instead. */
export async function cancelChange(
  admins: readonly AdminClient[],
  changeId: string,
): Promise<RingChangeResult> {
  const { ring, admin: first } = await latestRing(admins);
  const inState = (state: AdminRing["members"][number]["state"]): string[] =>
    ring.members.filter((member) => member.state === state).map(({ id }) => id);
  const back = { changeId, joining: inState("leaving"), leaving: inState("joining") };
  const wasUnderWay = ring.change?.changeId === changeId;
  // Try the member with the latest ring first, because one that is behind may not know of the change.
  return decided([first, ...admins.filter((admin) => admin !== first)], {
    ask: (admin) => admin.cancelRingChange(changeId),
    isPast: ({ code }) => code === "no_change",
    isOpenIn: (now) => now.change?.changeId === changeId,
    isMadeIn: (now) => wasUnderWay && now.change === null && isMade(now, back),
    changeId,
    on: ring,
  });
}

interface Decision {
  readonly ask: (admin: AdminClient) => Promise<RingChangeResult>;
  /** Whether the error means that the ring has advanced past the request. */
  readonly isPast: (error: DynamoError) => boolean;
  /** Whether the request can still be applied to this ring. */
  readonly isOpenIn: (ring: AdminRing) => boolean;
  /** Whether this later ring shows the request's effect, with no other explanation for it. */
  readonly isMadeIn: (ring: AdminRing) => boolean;
  readonly changeId: string;
  /** The ring that the request applies to. */
  readonly on: Pick<AdminRing, "generation" | "epoch">;
}

/**
 * Submits a proposal until it is decided. An earlier attempt may have succeeded although its response was
 * lost, so if the ring has advanced, this checks whether it shows the effect.
 */
async function decided(
  admins: readonly AdminClient[],
  { ask, isPast, isOpenIn, isMadeIn, changeId, on }: Decision,
): Promise<RingChangeResult> {
  const deadlineMs = performance.now() + MAX_DECIDE_MS;
  let mayBeMade = false;
  const noting = async (admin: AdminClient): Promise<RingChangeResult> => {
    try {
      return await ask(admin);
    } catch (error) {
      mayBeMade ||= error instanceof DynamoError && error.retriable;
      throw error;
    }
  };
  for (;;) {
    try {
      return await askProposer(admins, noting);
    } catch (error) {
      if (!(error instanceof DynamoError)) throw error;
      let isBehind = false;
      if (mayBeMade && isPast(error)) {
        const { ring } = await latestRing(admins);
        const { generation, epoch, hash } = ring;
        if (compareRings(ring, on) > 0 && isMadeIn(ring)) return { changeId, generation, epoch, hash };
        // The responding node has not yet learned the ring that the request applies to.
        isBehind = compareRings(ring, on) < 0 || isOpenIn(ring);
      }
      if (!(error.retriable || isBehind) || performance.now() >= deadlineMs) throw error;
      await delay(AGAIN_MS);
    }
  }
}

export type ChangeEnd =
  | { readonly kind: "done"; readonly ring: AdminRing }
  /** The change was canceled, or the ring was recovered. */
  | { readonly kind: "cancelled"; readonly ring: AdminRing };

export interface WatchOptions {
  readonly changeId: string;
  readonly joining: readonly string[];
  readonly leaving: readonly string[];
  /** The epoch in which the change started. A node with an older ring does not know of the change yet. */
  readonly epoch: number;
  readonly onProgress: (progress: RingChangeProgress) => void;
  /** Called with the error message while no node responds. */
  readonly onTrouble: (message: string) => void;
}

const LOOK_MS = 500;

/** Resolves when the change has finished. There is no deadline, because the amount of data is unknown. */
export async function watchChange(admins: readonly AdminClient[], options: WatchOptions): Promise<ChangeEnd> {
  const { changeId, epoch, onProgress, onTrouble } = options;
  const farthest = new FarthestProgress();
  for (;;) {
    try {
      const { ring, admin } = await latestRing(admins);
      if (ring.epoch >= epoch && ring.change?.changeId !== changeId)
        return { kind: isMade(ring, options) ? "done" : "cancelled", ring };
      const progress = await admin.ringChangeProgress();
      if (progress?.changeId === changeId) onProgress(farthest.after(progress));
    } catch (error) {
      if (!(error instanceof DynamoError && error.retriable)) throw error;
      onTrouble(error.message);
    }
    await delay(LOOK_MS);
  }
}

/** Whether the change is in progress in this ring, or has been applied to it. */
function isMade(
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
export async function ringOfOneCluster(
  client: Pick<DynamoClient, "ring">,
  admins: readonly AdminClient[],
): Promise<AdminRing> {
  const { ring } = await latestRing(admins);
  const { clusterId } = await patiently(() => client.ring());
  if (clusterId === ring.clusterId) return ring;
  const message = `--endpoint leads to the cluster ${clusterId}, and --admin to ${ring.clusterId}: name both of one cluster`;
  throw new DynamoError(message, { code: "invalid_argument" });
}

/** The rings of a cluster are ordered by generation, then by epoch. */
type RingOrder = Pick<AdminRing, "generation" | "epoch">;

/** Negative if `a` is older than `b`. */
function compareRings(a: RingOrder, b: RingOrder): number {
  return a.generation - b.generation || a.epoch - b.epoch;
}
