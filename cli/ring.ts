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

const MAX_ATTEMPTS = 5;
const BUCKET_RETRY_MS = 200;

/**
 * Reads the list of bucket settings, changes it and sets it. If the ring goes on meanwhile, it begins again
 * with the new list, so that nobody's change is lost. Resolves to the list that was set. Rejects with
 * DynamoError.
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
 * How far a change is: the farthest that any node has reported. Each look may ask another node. If that node
 * has heard less, the progress would run backwards.
 */
export class FarthestProgress {
  #farthest: RingChangeProgress | undefined;

  /** @returns what to show after this answer */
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
  /** Admin port of a node that serves it. */
  readonly admin: AdminClient;
}

/** Enough for a caller that looks again, or whose request the nodes check. */
const MAX_OTHERS_MS = 2_000;

/**
 * The latest ring that any of these nodes serves. If a node is cut off, or cannot store what was decided, it
 * serves an earlier one.
 *
 * Once a node has answered, the others get `maxOthersMs` ms from the time when all were asked. Rejects with
 * DynamoError if no node has a ring.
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
 * Finds the node that a person means. It is given by one of these:
 *
 * - its name, with the digits that tell it from a node of the same name
 * - its id, or the beginning of it (4 characters or more)
 * - its client or peer address
 *
 * Throws DynamoError if that fits no node or several.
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

/**
 * A ring change from outside: it is begun as planned, then watched to its end. The nodes carry it out without
 * the program that asked for it. So if a watcher gives up or is ended, the change goes on.
 */

export function drawChangeId(type: RingChangeRequest["type"]): string {
  return `${type}-${randomBytes(6).toString("hex")}`;
}

const MAX_DECIDE_MS = 60_000;
const AGAIN_MS = 500;

/**
 * Begins the change as planned, on exactly the ring of the plan. If no answer comes or nothing is decided, it
 * is sent again under the same id, for a minute. Rejects with DynamoError.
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

/**
 * Cancels the change, in the same way. Resolves only if the change is cancelled, not if it has ended instead.
 */
export async function cancelChange(
  admins: readonly AdminClient[],
  changeId: string,
): Promise<RingChangeResult> {
  const { ring, admin: first } = await latestRing(admins);
  const inState = (state: AdminRing["members"][number]["state"]): string[] =>
    ring.members.filter((member) => member.state === state).map(({ id }) => id);
  const back = { changeId, joining: inState("leaving"), leaving: inState("joining") };
  const wasUnderWay = ring.change?.changeId === changeId;
  // Asks the member with the latest ring first: a member that is behind knows of no change.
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
  /** Whether the request is refused because the ring has moved on. */
  readonly isPast: (error: DynamoError) => boolean;
  /** Whether the request can still be decided in this ring. */
  readonly isOpenIn: (ring: AdminRing) => boolean;
  /** Whether this later ring shows the result, and nothing else explains it. */
  readonly isMadeIn: (ring: AdminRing) => boolean;
  readonly changeId: string;
  /** The ring that the request is about. */
  readonly on: Pick<AdminRing, "generation" | "epoch">;
}

/** An earlier attempt may have been decided, and its answer was lost while the ring moved on. */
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
        // The node that answers does not know the ring yet that this is about.
        isBehind = compareRings(ring, on) < 0 || isOpenIn(ring);
      }
      if (!(error.retriable || isBehind) || performance.now() >= deadlineMs) throw error;
      await delay(AGAIN_MS);
    }
  }
}

export type ChangeEnd =
  | { readonly kind: "done"; readonly ring: AdminRing }
  /** The change was cancelled, or the ring was recovered. */
  | { readonly kind: "cancelled"; readonly ring: AdminRing };

export interface WatchOptions {
  readonly changeId: string;
  readonly joining: readonly string[];
  readonly leaving: readonly string[];
  /** Epoch in which the change began. A node that is behind does not know the change yet. */
  readonly epoch: number;
  readonly onProgress: (progress: RingChangeProgress) => void;
  /** Called while no node answers, with why. */
  readonly onTrouble: (message: string) => void;
}

const LOOK_MS = 500;

/**
 * Resolves when the change is over. It has no deadline, because no caller knows how much there is to move.
 */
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

/** Whether the ring is as the change leaves it, or on its way there. */
function isMade(
  { members, change }: AdminRing,
  { changeId, joining = [], leaving = [] }: Pick<RingChangeRequest, "changeId" | "joining" | "leaving">,
): boolean {
  if (change?.changeId === changeId) return true;
  const ids = new Set(members.map(({ id }) => id));
  return joining.every((id) => ids.has(id)) && !leaving.some((id) => ids.has(id));
}

/**
 * The latest ring, if client ports and admin ports are those of one cluster. Somebody may have named only one
 * kind, and the other is that of the local cluster. Then a backup would have the keys of one cluster and the
 * name of the other. Throws DynamoError invalid_argument.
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

/** What orders the rings of one cluster: first the generation, then the epoch. */
type RingOrder = Pick<AdminRing, "generation" | "epoch">;

/** Negative if `a` is older than `b`. */
function compareRings(a: RingOrder, b: RingOrder): number {
  return a.generation - b.generation || a.epoch - b.epoch;
}
