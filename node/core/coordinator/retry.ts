import { drawId, type Random } from "../ports/runtime.ts";
import { dotOfRetry, type KeyRecord, namedAfterRetry, namedAnew, siblingOfWrite } from "../version/record.ts";
import {
  type ActorId,
  type VectorClock,
  covers,
  type Dot,
  dotBeyond,
  MAX_EPOCH,
  isEmptyVectorClock,
  sameDot,
  withoutActor,
} from "../version/vector-clock.ts";
import { readMerged, type ReadDeps } from "./get.ts";
import { failure, remainingMs, type RequestPlan } from "./plan.ts";
import type { HandedWrite, PreparedWrite, Write } from "./put.ts";
import type { Failure } from "./types.ts";

/**
 * Makes all attempts of a client's write resolve to one write. A retry comes back with its dot. A first attempt
 * gets its dot later, from the node that coordinates or forwards it.
 */
export async function deduplicateRetry(
  prepared: PreparedWrite,
  plan: RequestPlan,
  parts: ReadDeps,
): Promise<Write | Failure> {
  const { attempt, seenFrom } = prepared;
  // A write that reads first finds its own earlier attempts. Unlike a client that has seen them, it is still
  // the same write, so it keeps its name.
  const write = attempt > 1 && seenFrom !== "client" ? prepared.write : namedAnew(prepared.write);
  // A first attempt that was delayed until after its retry has read, and would replace, later writes.
  if (seenFrom === "read" && write !== prepared.write) return alreadyRetried;
  return attempt === 1 ? write : namedRetry(write, prepared, plan, parts);
}

const alreadyRetried = failure(
  "duplicate_request",
  "write not applied: a retry with the same request ID has already been applied. Use a new request ID for a new write.",
);

/**
 * Gives a dot to a write that its client has sent before (docs/explanation/decisions/0002):
 *
 * - The dot that the client was told, if it was told one.
 * - Else, on the second attempt, the dot of the first attempt, if a read with R shows it.
 * - Else the dot that all retries of this write share, because earlier retries may still turn up.
 *
 * If the client was shown the first attempt, it goes on from there: this is another write, which replaces the
 * first one, and gets another name. Under the old name, a storage writer would take it for a late retry of a
 * replaced write, and drop it (version/superseded.ts).
 *
 * A context that names another write, or no write, is ignored. Otherwise two values could have one dot, and
 * they would be taken for the same value.
 */
async function namedRetry(
  write: Write,
  { attempt, failedContext, seenFrom }: PreparedWrite,
  plan: RequestPlan,
  parts: ReadDeps,
): Promise<HandedWrite> {
  const dotOfAll = dotOfRetry(write);
  const isOfWrite = failedContext.failed !== undefined && sameDot(failedContext.failed, dotOfAll);
  const known = isOfWrite ? dotBeyond(write.seen, failedContext.coverage) : undefined;
  if (known !== undefined) return { ...write, handed: { dot: known, modifiedMs: parts.clusterTimeMs() } };
  const mayGoOn = seenFrom === "client" && !isEmptyVectorClock(write.seen);
  const found = attempt === 2 || mayGoOn ? await look(write, plan, parts) : undefined;
  const first = found && siblingOfWrite(found, write);
  const isUnseen = first !== undefined && !covers(write.seen, first.dot);
  if (isUnseen && attempt === 2)
    return { ...write, handed: { dot: first.dot, modifiedMs: first.modifiedMs } };
  if (found !== undefined && mayGoOn && !isUnseen) {
    const next = namedAfterRetry(write);
    const dot = dotOfRetry(next);
    // An earlier attempt may have replaced the first one already.
    if (first !== undefined || covers(found.coverage, dot))
      return { ...next, handed: { dot, modifiedMs: parts.clusterTimeMs() } };
  }
  const seen = withoutActor(write.seen, dotOfAll.actor);
  return { ...write, seen, handed: { dot: dotOfAll, modifiedMs: parts.clusterTimeMs() } };
}

/** What R nodes have under the key. Undefined if they have nothing, or do not answer in time. */
async function look(write: Write, plan: RequestPlan, parts: ReadDeps): Promise<KeyRecord | undefined> {
  const lookMs = remainingMs(plan, parts) * LOOK_SHARE;
  const inTime = { ...plan, deadlineMs: parts.clock.monotonicMs() + lookMs };
  const read = await readMerged(write, inTime, parts);
  return read.kind === "failed" ? undefined : read.found?.decode();
}

/** Share of the remaining time that the read may take. Most of it is for the write itself. */
const LOOK_SHARE = 0.25;

/**
 * The dots of writes that this node hands to other nodes. It draws the dot before any node carries the write
 * out. So all nodes that carry it out write the same value under the same dot. One write never has two names
 * (docs/explanation/decisions/0002).
 *
 * An actor is this process and an epoch. If the client's context shows the latest dot of such an epoch, the
 * next dot continues the epoch. So a key's vector stays as short as the number of nodes that are asked for
 * the key. Otherwise a new epoch begins.
 *
 * Only the latest 2^20 epochs can continue (4 bytes each). If a key was not written through this node for
 * longer than that, its vector grows by one entry. A seal round removes that entry later.
 */
export class DotAllocator {
  readonly #random: Random;
  /** Drawn with the first epoch. */
  #process = "nobody";
  #lastEpoch = MAX_EPOCH;
  /** The latest counter of each epoch. The index is the epoch modulo the array's length. */
  #latest = new Uint32Array(1_024);

  constructor(random: Random) {
    this.#random = random;
  }

  /** Returns a new dot. `seen`, the coverage of the client's context, does not contain it. */
  next(seen: VectorClock): Dot {
    for (const [actor, n] of seen.vector) {
      if (!actor.startsWith(this.#process) || seen.loose.has(actor)) continue;
      const epoch = Number(actor.slice(this.#process.length + 1));
      if (!this.#isKnown(epoch) || this.#latest[this.#slot(epoch)] !== n || n >= MAX_COUNTER) continue;
      this.#latest[this.#slot(epoch)] = n + 1;
      return { actor, n: n + 1 };
    }
    return { actor: this.#newActor(), n: 1 };
  }

  #newActor(): ActorId {
    if (this.#lastEpoch === MAX_EPOCH) {
      this.#process = drawId(this.#random);
      this.#lastEpoch = 0;
    }
    const epoch = ++this.#lastEpoch;
    if (epoch >= this.#latest.length && this.#latest.length < MAX_EPOCHS_KNOWN) this.#grow();
    this.#latest[this.#slot(epoch)] = 1;
    return `${this.#process}#${epoch}` as ActorId;
  }

  /** Called only while every epoch so far has its own slot. */
  #grow(): void {
    const longer = new Uint32Array(this.#latest.length * 2);
    longer.set(this.#latest);
    this.#latest = longer;
  }

  #isKnown(epoch: number): boolean {
    return epoch >= 1 && epoch <= this.#lastEpoch && epoch > this.#lastEpoch - this.#latest.length;
  }

  #slot(epoch: number): number {
    return epoch % this.#latest.length;
  }
}

const MAX_EPOCHS_KNOWN = 2 ** 20;
const MAX_COUNTER = 0xffff_ffff;
