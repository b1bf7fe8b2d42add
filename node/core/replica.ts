import type { Reservation } from "./memory-budget.ts";
import type { NodeId } from "./node-id.ts";
import type { PageStore } from "./ports/node-store.ts";
import type { ReplicaRead, ReplicaStore, Stored } from "./ports/replica-store.ts";
import type { Runtime } from "./ports/runtime.ts";
import type { PageQuery, PageRead } from "./ports/scan.ts";
import type { PlanningRing } from "./ring/preference-list.ts";
import { fence, type RingNumber } from "./ring/ring.ts";
import {
  PAGE,
  type Planned,
  READ,
  type ReadRequest,
  REPLICATE,
  type ReplicateRequest,
  type StaleRing,
} from "./rpc/replica-endpoints.ts";
import type { Rpc } from "./rpc/rpc.ts";

/**
 * The replica's side of a request (Dynamo §4.5): stores the records that coordinators send, and serves their
 * reads. It makes no decisions of its own, since the store merges versions and the coordinator counts the
 * quorum.
 *
 * Invariant: a request is acknowledged or served only if its ring is still accepted at the moment of the
 * response (ring/ring.ts). The response therefore precedes any comparison that a ring change relies on. A
 * node that has lost its ring store does not know which rings it used to reject, so it acknowledges nothing
 * until an epoch lists its new ring store.
 */
export interface ReplicaDeps extends Runtime {
  readonly ring: Pick<PlanningRing, "current" | "isMember" | "mayAcknowledge" | "catchUp">;
  readonly rpc: Rpc;
  readonly store: ReplicaStore;
  readonly pages: PageStore;
  /** False while this node is recovering from data loss. */
  readonly isVoter: () => boolean;
  /** Called for each corrupt row that a read finds, so that it can be repaired from another replica. */
  readonly onCorrupt: (position: Uint8Array) => void;
}

export class Replica {
  readonly #parts: ReplicaDeps;

  constructor(parts: ReplicaDeps) {
    this.#parts = parts;
    parts.rpc.handle(REPLICATE, (request, from) => this.#replicate(request, from));
    parts.rpc.handle(READ, (request, from, reservation) => this.#read(request, from, reservation));
    parts.rpc.handle(PAGE, (request, from, reservation) => this.#list(request, from, reservation));
  }

  /** Responds only when the record is durable. */
  async #replicate(
    { planned, body: request }: Planned<ReplicateRequest>,
    from: NodeId,
  ): Promise<Stored | StaleRing> {
    let verdict = this.#verdict(planned);
    if (verdict === "fetch") verdict = await this.#caughtUp(from, planned);
    if (verdict === "stale") return this.#refuse(from);
    if (verdict === "fetch") return { ok: false, code: "storage_failed", message: behind(planned) };
    if (!this.#parts.ring.mayAcknowledge()) return { ok: false, code: "storage_failed", message: unadmitted };
    const stored = await this.#parts.store.store(request);
    // The ring may have changed during the disk write.
    if (stored.ok && this.#verdict(planned) === "stale") return this.#refuse(from);
    if (stored.ok && request.handedOver === true)
      this.#parts.observer.event({ kind: "hint_received", peerId: from });
    return stored;
  }

  /** The record is charged to `reservation` until the response has been sent. */
  async #read(
    { planned, body: request }: Planned<ReadRequest>,
    from: NodeId,
    reservation: Reservation,
  ): Promise<ReplicaRead | StaleRing> {
    let verdict = this.#verdict(planned);
    if (verdict === "fetch") verdict = await this.#caughtUp(from, planned);
    if (verdict === "stale") return this.#refuse(from);
    if (verdict === "fetch") return { status: "failed", message: behind(planned) };
    const read = await this.#parts.store.read(request);
    if (this.#verdict(planned) === "stale") return this.#refuse(from);
    if (read.status === "found" && read.record !== undefined) reservation.grow(read.record.length);
    if (reservation.isOver) return { status: "failed", message: NO_ROOM };
    if (read.status === "corrupt") this.#parts.onCorrupt(request.position);
    const isSilent = read.status === "corrupt" || read.status === "failed" || this.#parts.isVoter();
    return isSilent ? read : { ...read, recovering: true };
  }

  /** Serves one page of a scan. Fails while recovering, because rows may be missing. */
  async #list(
    { planned, body: query }: Planned<PageQuery>,
    from: NodeId,
    reservation: Reservation,
  ): Promise<PageRead | StaleRing> {
    let verdict = this.#verdict(planned);
    if (verdict === "fetch") verdict = await this.#caughtUp(from, planned);
    if (verdict === "stale") return this.#refuse(from);
    if (verdict === "fetch") return { status: "failed", message: behind(planned) };
    const read = await this.#parts.pages.readPage(query);
    if (this.#verdict(planned) === "stale") return this.#refuse(from);
    if (!this.#parts.isVoter()) return { status: "failed", message: RECOVERING };
    if (read.status === "failed") return read;
    for (const position of read.corrupt) this.#parts.onCorrupt(position);
    for (const { record } of read.rows) reservation.grow(record?.length ?? 0);
    if (reservation.isOver) return { status: "failed", message: NO_ROOM };
    return read;
  }

  async #caughtUp(from: NodeId, planned: RingNumber): Promise<ReturnType<typeof fence>> {
    await this.#parts.ring.catchUp(from, planned);
    return this.#verdict(planned);
  }

  #verdict(planned: RingNumber): ReturnType<typeof fence> {
    const { ring } = this.#parts;
    const current = ring.current();
    // Other members may install the first ring before this node does.
    if (current === undefined) return "fetch";
    const verdict = fence(current, planned);
    return verdict === "serve" && !ring.isMember() ? "stale" : verdict;
  }

  #refuse(from: NodeId): StaleRing {
    this.#parts.observer.event({ kind: "stale_epoch_rejected", peerId: from });
    return { status: "stale", theirs: this.#parts.ring.current()! };
  }
}

const NO_ROOM = "this node holds as many bytes for clients as it may";
const RECOVERING = "this node has lost data, and is recovering";
const unadmitted = "it has a new ring store, and is not admitted yet";

function behind({ generation, epoch }: RingNumber): string {
  return `could not get the ring of epoch ${epoch}, generation ${generation}, from the sender of the request`;
}
