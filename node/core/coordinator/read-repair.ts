import type { NodeId } from "../node-id.ts";
import { isStale, REPLICATE } from "../rpc/replica-endpoints.ts";
import { compareBytes } from "../version/record.ts";
import type { CoordinatorDeps, RequestPlan } from "./plan.ts";
import type { ReadRoundResult } from "./quorum-read.ts";

/**
 * Updates the copies that a get found stale or corrupt (Dynamo §5: read repair). It runs after the answer. It
 * merges and never overwrites. At most `maxReadRepairs` repairs run at once. Others are dropped and counted;
 * anti-entropy finds those copies later.
 */
export class ReadRepair {
  readonly #parts: CoordinatorDeps;
  #underWay = 0;

  constructor(parts: CoordinatorDeps) {
    this.#parts = parts;
  }

  repairStale(round: ReadRoundResult, plan: RequestPlan): void {
    const { merged } = round;
    if (merged === undefined) return;
    const { owners } = plan.routes.read;
    for (const [node, vote] of round.votes) {
      if (vote.kind === "found" && compareBytes(vote.digest, merged.digest) === 0) continue;
      // An owner must always have the record. A stand-in must have it only if it keeps a hint for the key.
      if (owners.includes(node)) this.#begin(node, { bytes: merged.known.bytes, hintFor: [] }, plan);
      else if (vote.kind === "found" && vote.hintFor.length > 0)
        this.#begin(node, { bytes: merged.known.bytes, hintFor: vote.hintFor }, plan);
    }
    for (const node of round.corrupt) {
      if (owners.includes(node)) this.#begin(node, { bytes: merged.known.bytes, hintFor: [] }, plan);
    }
  }

  #begin(node: NodeId, copy: Copy, plan: RequestPlan): void {
    if (this.#underWay >= this.#parts.settings.maxReadRepairs) {
      this.#parts.observer.event({ kind: "read_repair_dropped" });
      return;
    }
    this.#underWay += 1;
    void this.#repair(node, copy, plan).then((ok) => {
      this.#underWay -= 1;
      this.#parts.observer.event({ kind: "read_repaired", peerId: node, ok });
    });
  }

  async #repair(node: NodeId, { bytes, hintFor }: Copy, { position, ring }: RequestPlan): Promise<boolean> {
    const body = { position, record: bytes, hintFor };
    if (node === this.#parts.self) return (await this.#parts.store.store(body)).ok;
    const options = { timeoutMs: REPAIR_TIMEOUT_MS, lane: "bulk" } as const;
    const { response } = await this.#parts.rpc.call(node, REPLICATE, { planned: ring, body }, options);
    return response !== undefined && !isStale(response) && response.ok;
  }
}

const REPAIR_TIMEOUT_MS = 5_000;

interface Copy {
  readonly bytes: Uint8Array;
  /** The owners of a stand-in's hint; empty for an owner's copy. */
  readonly hintFor: readonly NodeId[];
}
