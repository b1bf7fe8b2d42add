import type { Permission, Principal } from "../auth/acl.ts";
import { addsData, type ConditionalWriteRequest } from "../coordinator/conditional/key-operations.ts";
import type { Coordinator } from "../coordinator/coordinator.ts";
import type {
  ChangesRequest,
  DeleteRequest,
  GetRequest,
  IsGone,
  PageRequest,
  PutRequest,
  RangeDeleteRequest,
  RangeRequest,
  RenewRequest,
  RequestOptions,
  UpdateRequest,
} from "../coordinator/types.ts";
import type { Reservation } from "../memory-budget.ts";
import { toClientName } from "../version/item-name.ts";

/** What a client can ask of a node, and what each operation needs. executor.ts applies this table. */

interface Fields {
  get: GetRequest;
  range: RangeRequest;
  scan: PageRequest;
  changes: ChangesRequest;
  put: PutRequest;
  update: UpdateRequest;
  delete: DeleteRequest;
  renew: RenewRequest;
  deleteRange: RangeDeleteRequest;
  conditional: ConditionalWriteRequest;
}

export type Op = keyof Fields;
/** Plain data. Its bucket and key are the stored name (version/item-name.ts). */
export type Request<O extends Op = Op> = {
  [Each in O]: { readonly op: Each } & Omit<Fields[Each], "reservation" | "trace" | "isGone">;
}[O];
export type Result<O extends Op = Op> = Awaited<ReturnType<Coordinator[O]>>;

/** What is known before the body has arrived. The requests of a batch are in its body. */
export type RequestHead = Request | { readonly op: "batch"; readonly options: RequestOptions };

/** Who has sent a request, and how. */
export interface Caller {
  readonly principal: Pick<Principal, "name" | "hasPermission">;
  /** The size of the body, or of the values that were sent. */
  readonly bytes: number;
  /** Charged for the records that are read. The listener releases it once the response is flushed. */
  readonly reservation?: Reservation | undefined;
  /** For a client that would retry never or at once, but sends no more while it waits: its request joins a queue of any length. */
  readonly alwaysWaits?: boolean;
  /** Whether the timeout starts again after the queue, because the client could not retry a write that times out. */
  readonly needsFullTimeout?: boolean;
  /** An abandoned request is not started, because it could undo what its client has written since. */
  readonly isGone?: IsGone | undefined;
  /** Supplies the operations of an update once it has a slot, so that a queued one holds only its body. */
  readonly parseUpdate?:
    (() => UpdateRequest["operations"] | Promise<UpdateRequest["operations"]>) | undefined;
  /** For the log. Only HTTP has headers, and they have not been validated. */
  readonly requestId?: string;
  readonly listener?: "client" | "admin" | "redis" | undefined;
  /** The client's IP address. */
  readonly remote?: string | undefined;
  /** Whether it may have waited in the accept queue, because it is the first on its connection. */
  readonly isNewConnection?: boolean;
  readonly headers?: Readonly<Record<string, unknown>>;
}

export type RequestClass = "read" | "write" | "scan" | "changes";

interface Operation<R> {
  /** Whose slots it uses (admission.ts). */
  readonly class: RequestClass;
  /** Permissions on its bucket. A write also needs "read" if its result reveals what is stored. */
  readonly needs: (request: R) => readonly Permission[];
  /** Whether a bucket that has reached its quota refuses it. */
  readonly addsData?: (request: R) => boolean;
  /** Whether the coordinator writes the record once for each request, instead of combining concurrent ones. */
  readonly isUncombined?: true;
  /** Whether it must reach W owners in a Redis database, whose reads would miss a value on fallback nodes. */
  readonly needsOwners?: true;
}

const [READ, WRITE, BOTH] = [["read"], ["write"], ["write", "read"]] as const;

const OPERATIONS: { readonly [O in RequestHead["op"]]: Operation<Extract<RequestHead, { op: O }>> } = {
  get: { class: "read", needs: () => READ },
  range: { class: "read", needs: () => READ },
  scan: { class: "scan", needs: () => READ },
  changes: { class: "changes", needs: () => READ },
  put: {
    class: "write",
    needs: ({ precondition, ifNew, ifMissing }) => (precondition || ifNew || ifMissing ? BOTH : WRITE),
    addsData: () => true,
    isUncombined: true,
    needsOwners: true,
  },
  update: {
    class: "write",
    needs: () => BOTH,
    addsData: ({ operations }) => operations.some(({ op }) => op !== "remove" && op !== "take"),
  },
  delete: {
    class: "write",
    needs: ({ precondition, writtenBeforeMs }) =>
      precondition || writtenBeforeMs !== undefined ? BOTH : WRITE,
    isUncombined: true,
  },
  renew: { class: "write", needs: () => WRITE, isUncombined: true },
  deleteRange: { class: "write", needs: () => BOTH },
  conditional: { class: "write", needs: () => BOTH, addsData: ({ operations }) => operations.some(addsData) },
  batch: { class: "read", needs: () => [] },
};

export function operationOf(request: RequestHead): Operation<RequestHead> {
  return OPERATIONS[request.op] as Operation<RequestHead>;
}

/** Such a put or delete runs as a conditional request, which the coordinator combines with others. */
export function hasPrecondition(request: RequestHead): boolean {
  return "precondition" in request && request.precondition !== undefined;
}

/** The name as the client knows it. A scan or a feed has no key, and a scan of all buckets has no bucket either. */
export function nameOf(
  request: RequestHead,
): Partial<Record<"bucket" | "key" | "sort", Uint8Array | undefined>> {
  if (request.op === "batch") return {};
  return request.op === "scan" || request.op === "changes"
    ? { bucket: request.bucket }
    : toClientName(request);
}
