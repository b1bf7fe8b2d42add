import { encode } from "./codec/codec.ts";
import type { Footprint } from "./memory-budget.ts";
import type { NodeId } from "./node-id.ts";
import type { PageStore } from "./ports/node-store.ts";
import type { ReplicaStore } from "./ports/replica-store.ts";
import type { World } from "./ports/runtime.ts";
import { type PageQuery, pageReadShape } from "./ports/scan.ts";
import type { PlanningRing } from "./ring/preference-list.ts";
import { fence, type RingNumber } from "./ring/ring.ts";
import {
  encodeReplicaRead,
  encodeStale,
  encodeStored,
  type ReadRequest,
  type ReplicateRequest,
} from "./rpc/messages.ts";

/**
 * The replica's side of a request (Dynamo §4.5). It stores what a coordinator sends, and shows what it has
 * stored. It decides nothing: the store merges, and the coordinator counts.
 *
 * Invariant: whatever it acknowledges or shows was planned by a ring that it accepts at the moment of the
 * answer (ring/ring.ts). So the answer comes before any comparison that a ring change relies on. If
 * this node has lost its ring store, it does not know what it refused before. Then it acknowledges nothing
 * until an epoch lists its new ring store.
 */
export interface ReplicaParts extends Pick<World, "observer"> {
  readonly ring: Pick<PlanningRing, "current" | "isMember" | "mayAcknowledge" | "catchUp">;
  readonly store: ReplicaStore;
  readonly pages: PageStore;
  /** False while this node is recovering. What it shows then does not count as a vote. */
  readonly isVoter: () => boolean;
  /** Called for each row that a read found corrupt. The row must be copied from another node. */
  readonly onCorrupt: (position: Uint8Array) => void;
}

export class Replica {
  readonly #parts: ReplicaParts;

  constructor(parts: ReplicaParts) {
    this.#parts = parts;
  }

  /** Resolves when the record is on stable storage: the reply is a durable acknowledgement. */
  async replicate(from: NodeId, request: ReplicateRequest, planned: RingNumber): Promise<Uint8Array> {
    let verdict = this.#verdict(planned);
    if (verdict === "fetch") verdict = await this.#caughtUp(from, planned);
    if (verdict === "stale") return this.#refuse(from);
    if (verdict === "fetch")
      return encodeStored({ ok: false, code: "storage_failed", message: behind(planned) });
    if (!this.#parts.ring.mayAcknowledge())
      return encodeStored({ ok: false, code: "storage_failed", message: unadmitted });
    const stored = await this.#parts.store.store(request);
    // The ring may have changed while the disk wrote the record.
    if (stored.ok && this.#verdict(planned) === "stale") return this.#refuse(from);
    if (stored.ok && request.handedOver === true)
      this.#parts.observer.event({ kind: "hint_received", peerId: from });
    return encodeStored(stored);
  }

  /** `footprint` counts the record that is read, until the reply has left. */
  async read(
    from: NodeId,
    request: ReadRequest,
    planned: RingNumber,
    footprint?: Footprint,
  ): Promise<Uint8Array> {
    let verdict = this.#verdict(planned);
    if (verdict === "fetch") verdict = await this.#caughtUp(from, planned);
    if (verdict === "stale") return this.#refuse(from);
    if (verdict === "fetch") return encodeReplicaRead({ status: "failed", message: behind(planned) });
    const read = await this.#parts.store.read(request);
    if (this.#verdict(planned) === "stale") return this.#refuse(from);
    if (read.status === "found" && read.record !== undefined) footprint?.grow(read.record.length);
    if (footprint?.isOver === true) return encodeReplicaRead({ status: "failed", message: NO_ROOM });
    if (read.status === "corrupt") this.#parts.onCorrupt(request.position);
    const isSilent = read.status === "corrupt" || read.status === "failed" || this.#parts.isVoter();
    return encodeReplicaRead(isSilent ? read : { ...read, recovering: true });
  }

  /** Lists this owner's rows for a scan. A node that may have lost rows lists none. */
  async list(
    from: NodeId,
    query: PageQuery,
    planned: RingNumber,
    footprint?: Footprint,
  ): Promise<Uint8Array> {
    let verdict = this.#verdict(planned);
    if (verdict === "fetch") verdict = await this.#caughtUp(from, planned);
    if (verdict === "stale") return this.#refuse(from);
    if (verdict === "fetch") return encode(pageReadShape, { status: "failed", message: behind(planned) });
    const read = await this.#parts.pages.readPage(query);
    if (this.#verdict(planned) === "stale") return this.#refuse(from);
    if (!this.#parts.isVoter()) return encode(pageReadShape, { status: "failed", message: RECOVERING });
    if (read.status === "failed") return encode(pageReadShape, read);
    for (const position of read.corrupt) this.#parts.onCorrupt(position);
    for (const { record } of read.rows) footprint?.grow(record?.length ?? 0);
    if (footprint?.isOver === true) return encode(pageReadShape, { status: "failed", message: NO_ROOM });
    return encode(pageReadShape, read);
  }

  async #caughtUp(from: NodeId, planned: RingNumber): Promise<ReturnType<typeof fence>> {
    await this.#parts.ring.catchUp(from, planned);
    return this.#verdict(planned);
  }

  #verdict(planned: RingNumber): ReturnType<typeof fence> {
    const { ring } = this.#parts;
    const current = ring.current();
    // Other members may serve the first ring before this node does.
    if (current === undefined) return "fetch";
    const verdict = fence(current, planned);
    return verdict === "serve" && !ring.isMember() ? "stale" : verdict;
  }

  #refuse(from: NodeId): Uint8Array {
    this.#parts.observer.event({ kind: "stale_plan_refused", peerId: from });
    return encodeStale(this.#parts.ring.current()!);
  }
}

const NO_ROOM = "this node holds as many bytes for clients as it may";
const RECOVERING = "this node has lost data, and is recovering";
const unadmitted = "it has a new ring store, and is not admitted yet";

function behind({ generation, epoch }: RingNumber): string {
  return `could not get the ring of epoch ${epoch}, generation ${generation}, from the sender of the request`;
}
