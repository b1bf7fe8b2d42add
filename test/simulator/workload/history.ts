import type { NodeId } from "../../../node/core/node-id.ts";
import type { VectorClock } from "../../../node/core/version/vector-clock.ts";
import type { Context } from "../checkers/key-history.ts";

/**
 * The operation history: the requests that clients sent and the responses that they received. The checkers
 * compare the cluster against it.
 */
export interface WriteOperation {
  readonly kind: "put" | "delete";
  /** Also the request ID, which all attempts share. */
  readonly id: string;
  readonly key: string;
  readonly invokedMs: number;
  /**
   * The vector clock of the context that was sent. Undefined without a context, where the node reads
   * first, and empty for `none`.
   */
  readonly sentContext: VectorClock | undefined;
  /** The IDs of the writes that the client received along with that context. Empty without a context. */
  readonly observedIds: readonly string[];
  attempts: number;
  /** The nodes that the client sent the write to. */
  readonly contactedNodes: Set<NodeId>;
  /** "rejected" means definitely not applied. An "unknown" write may be applied at any later time. */
  status: "pending" | "ok" | "rejected" | "unknown";
  /** The vector clock of the context in the acknowledgment. */
  ackContext: VectorClock | undefined;
  /** Undefined if the value does not expire. */
  readonly ttlMs?: number | undefined;
  /** The latest expiry time that was returned to a client, in cluster time. */
  expiresAtMs?: number | undefined;
}

/** A context that a client received, with the IDs of the writes that were returned along with it. */
export interface ReceivedContext {
  readonly key: string;
  readonly bytes: Uint8Array;
  readonly vectorClock: VectorClock;
  readonly observedIds: readonly string[];
  /** Those of them that a client can know of without decoding it. */
  readonly shown: Context;
}

export class History {
  readonly #writes = new Map<string, WriteOperation>();
  readonly #byKey = new Map<string, WriteOperation[]>();
  readonly #contexts: ReceivedContext[] = [];
  /** The operations that the clients started, in chronological order. */
  readonly operations: ScheduledOperation[] = [];
  reads = 0;
  /** The number of reads that returned less than their client had already observed. */
  staleReads = 0;
  acknowledged = 0;

  recordWrite(operation: WriteOperation): void {
    this.#writes.set(operation.id, operation);
    const keyWrites = this.#byKey.get(operation.key);
    if (keyWrites === undefined) this.#byKey.set(operation.key, [operation]);
    else keyWrites.push(operation);
  }

  write(id: string): WriteOperation | undefined {
    return this.#writes.get(id);
  }

  writesOf(key: string): readonly WriteOperation[] {
    return this.#byKey.get(key) ?? [];
  }

  get writeCount(): number {
    return this.#writes.size;
  }

  keys(): string[] {
    return [...this.#byKey.keys()];
  }

  recordContext(context: ReceivedContext): void {
    this.#contexts.push(context);
  }

  contextsOf(key: string): readonly ReceivedContext[] {
    return this.#contexts.filter((context) => context.key === key);
  }
}

/**
 * The n-th operation of a client. It starts at `atMs`, or later if the previous one has not finished by then.
 */
export interface ScheduledOperation {
  readonly client: number;
  readonly n: number;
  readonly atMs: number;
  readonly kind: "get" | "put" | "delete" | "renew" | "scan" | "range" | "deleteRange";
  readonly key: string;
}
