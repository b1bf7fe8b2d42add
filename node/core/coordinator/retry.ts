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
 * Retry deduplication and the preassignment of dots, which together ensure that a write executed more than
 * once yields a single version (docs/explanation/decisions/0002).
 */


/**
 * Makes all attempts of a client's write resolve to one write. A retry is returned with its dot assigned. A
 * first attempt gets its dot later, from the node that coordinates or forwards it.
 */
export async function deduplicateRetry(
  prepared: PreparedWrite,
  plan: RequestPlan,
  parts: ReadDeps,
): Promise<Write | Failure> {
  const { attempt, seenFrom } = prepared;
  // A write that reads first finds its own earlier attempts. Unlike when the client has seen them, it is
  // still the same write, so it keeps its request ID.
  const write = attempt > 1 && seenFrom !== "client" ? prepared.write : namedAnew(prepared.write);
  // This first attempt was delayed until after its retry, and would supersede the later writes that it has
  // read.
  if (seenFrom === "read" && write !== prepared.write) return alreadyRetried;
  return attempt === 1 ? write : namedRetry(write, prepared, plan, parts);
}

const alreadyRetried = failure(
  "duplicate_request",
  "write not applied: a retry with the same request ID has already been applied. Use a new request ID for a new write.",
);

/**
 * Assigns a dot to a retry. In order of preference, that is:
 *
 * - the dot that a failed attempt returned to the client;
 * - on the second attempt, the dot of the first attempt, if a read with R finds it;
 * - the dot that all retries of this write share, because earlier retries may still arrive.
 *
 * If the client has seen the first attempt, this is a new write that supersedes it, and it gets a new request
 * ID. Under the old ID, a storage writer would drop it as a delayed retry of a superseded write
 * (version/superseded.ts).
 *
 * A failed context that belongs to a different write, or to none, is ignored. Otherwise two values could
 * share a dot and be mistaken for the same version.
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
    // An earlier attempt may already have superseded the first one.
    if (first !== undefined || covers(found.coverage, dot))
      return { ...next, handed: { dot, modifiedMs: parts.clusterTimeMs() } };
  }
  const seen = withoutActor(write.seen, dotOfAll.actor);
  return { ...write, seen, handed: { dot: dotOfAll, modifiedMs: parts.clusterTimeMs() } };
}

/** Reads the key with R. Returns undefined if it is not found or the read fails. */
async function look(write: Write, plan: RequestPlan, parts: ReadDeps): Promise<KeyRecord | undefined> {
  const lookMs = remainingMs(plan, parts) * LOOK_SHARE;
  const inTime = { ...plan, deadlineMs: parts.clock.monotonicMs() + lookMs };
  const read = await readMerged(write, inTime, parts);
  return read.kind === "failed" ? undefined : read.found?.decode();
}

/** The share of the remaining time that the read may use. The rest is reserved for the write. */
const LOOK_SHARE = 0.25;

/**
 * Allocates dots for the writes that this node forwards. The dot is assigned before any node executes the
 * write, so every node that executes it stores the same value under the same dot.
 *
 * An actor consists of a random ID of this process and an epoch. If the client's context contains the latest
 * dot of such an actor, the next dot continues its counter, so a key's vector has only as many entries as
 * there are nodes that receive requests for it. Otherwise a new epoch begins.
 *
 * Only the latest 2^20 epochs can be continued, at 4 bytes each. A key that has not been written through this
 * node for longer gains a vector entry, which tombstone GC prunes later.
 */
export class DotAllocator {
  readonly #random: Random;
  /** Generated along with the first epoch. */
  #process = "nobody";
  #lastEpoch = MAX_EPOCH;
  /** The latest counter of each epoch, indexed by the epoch modulo the array's length. */
  #latest = new Uint32Array(1_024);

  constructor(random: Random) {
    this.#random = random;
  }

  /** Returns a new dot that `seen`, the vector clock of the client's context, does not cover. */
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

  /** Called only before the array has wrapped around, so no entries need to move. */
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
