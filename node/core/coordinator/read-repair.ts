import type { NodeId } from "../node-id.ts";
import { isStale, REPLICATE } from "../rpc/replica-endpoints.ts";
import { compareBytes } from "../version/record.ts";
import type { CoordinatorDeps, RequestPlan } from "./plan.ts";
import type { ReadRoundResult } from "./quorum-read.ts";

/**
 * Read repair (Dynamo §5): asynchronously updates the replicas that a read found stale or corrupt. Replicas
 * merge the record, so a repair never overwrites newer data. At most `maxReadRepairs` repairs run
 * concurrently; further ones are dropped and counted, and left to anti-entropy.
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
      // Owners are always repaired, and fallback nodes only if they already hold a hint for the key.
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
  /** The owners for which a fallback node holds the hint. Empty for an owner's replica. */
  readonly hintFor: readonly NodeId[];
}
