import { compareBytes } from "../../codec/bytes.ts";
import type { NodeId } from "../../node-id.ts";
import { isRingOutdated, REPLICATE } from "../../rpc/replica-endpoints.ts";
import type { CoordinatorDeps, RequestPlan } from "./plan.ts";
import type { ReadRoundResult } from "./read-round.ts";

/**
 * Read repair (Dynamo §5): asynchronously updates the replicas that a read found stale or corrupt. Replicas
 * merge the record, so a repair never overwrites newer data. At most `maxReadRepairs` repairs run
 * concurrently; further ones are dropped and counted, and left to anti-entropy.
 */
export class ReadRepair {
  readonly #deps: CoordinatorDeps;
  #inFlight = 0;

  constructor(deps: CoordinatorDeps) {
    this.#deps = deps;
  }

  repairStale(round: ReadRoundResult, plan: RequestPlan): void {
    const { merged } = round;
    if (merged === undefined) return;
    const { owners } = plan.routes.read;
    for (const [node, response] of round.responses) {
      if (response.kind === "found" && compareBytes(response.digest, merged.digest) === 0) continue;
      // Owners are always repaired, and fallback nodes only if they already hold a hint for the key.
      if (owners.includes(node)) this.#start(node, { bytes: merged.record.bytes, hintFor: [] }, plan);
      else if (response.kind === "found" && response.hintFor.length > 0)
        this.#start(node, { bytes: merged.record.bytes, hintFor: response.hintFor }, plan);
    }
    for (const node of round.corrupt) {
      if (owners.includes(node)) this.#start(node, { bytes: merged.record.bytes, hintFor: [] }, plan);
    }
  }

  #start(node: NodeId, record: RepairRecord, plan: RequestPlan): void {
    if (this.#inFlight >= this.#deps.settings.maxReadRepairs) {
      this.#deps.observer.event({ kind: "read_repair_dropped" });
      return;
    }
    this.#inFlight += 1;
    void this.#repair(node, record, plan).then((ok) => {
      this.#inFlight -= 1;
      this.#deps.observer.event({ kind: "read_repaired", peerId: node, ok });
    });
  }

  async #repair(
    node: NodeId,
    { bytes, hintFor }: RepairRecord,
    { position, ring }: RequestPlan,
  ): Promise<boolean> {
    const body = { position, record: bytes, hintFor };
    if (node === this.#deps.self) return (await this.#deps.store.store(body)).kind === "ok";
    const options = { timeoutMs: REPAIR_TIMEOUT_MS * this.#deps.timeoutScale, priority: "bulk" } as const;
    const { response } = await this.#deps.rpc.call(node, REPLICATE, { ringVersion: ring, body }, options);
    return response !== undefined && !isRingOutdated(response) && response.kind === "ok";
  }
}

const REPAIR_TIMEOUT_MS = 5_000;

interface RepairRecord {
  readonly bytes: Uint8Array;
  /** The owners for which a fallback node holds the hint. Empty for an owner's replica. */
  readonly hintFor: readonly NodeId[];
}
