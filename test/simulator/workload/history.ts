import type { NodeId } from "../../../node/core/node-id.ts";
import type { VectorClock } from "../../../node/core/version/vector-clock.ts";

/** What the clients did, and what they were told. Checkers judge the cluster by this alone. */
export interface WriteOperation {
  readonly kind: "put" | "delete";
  /** Also the request id, so all attempts have the same one. */
  readonly id: string;
  readonly key: string;
  readonly invokedMs: number;
  /**
   * What the sent context covers. Undefined for a delete without one, because the node then reads by itself.
   */
  readonly seen: VectorClock | undefined;
  /** The writes that the client was shown with the context that it sent. Empty without a context. */
  readonly saw: readonly string[];
  /** When the read began that gave the client its context. */
  readonly readMs?: number | undefined;
  attempts: number;
  /** The nodes that the client sent it to. */
  readonly asked: Set<NodeId>;
  /** Until then a node may carry the write out, even if the client has given up. Infinity while it waits. */
  overMs: number;
  /**
   * "ok": acknowledged. "refused": the cluster said that it left no trace. "unknown": any other end. Then the
   * write may be applied at any later time.
   */
  /** When it was acknowledged. */
  answeredMs?: number;
  outcome: "pending" | "ok" | "refused" | "unknown";
  /** What the acknowledgement's context covers. */
  answered: VectorClock | undefined;
  /** Undefined if the value does not expire. */
  readonly ttlMs?: number | undefined;
  /** When the value expires, as its clients were told last. In cluster time. */
  expiresAtMs?: number | undefined;
}

/** A context that a client was given, and what was shown with it. */
export interface GivenContext {
  readonly key: string;
  readonly bytes: Uint8Array;
  readonly coverage: VectorClock;
  readonly saw: readonly string[];
  /** When the read began that showed it. Undefined if a write answered with it. */
  readonly askedMs?: number;
}

export class History {
  readonly #writes = new Map<string, WriteOperation>();
  readonly #byKey = new Map<string, WriteOperation[]>();
  readonly #contexts: GivenContext[] = [];
  /** What the clients began, in order of time. */
  readonly operations: ScheduledOperation[] = [];
  reads = 0;
  /** Reads that showed less than their client had been shown before. */
  staleReads = 0;
  acknowledged = 0;

  wrote(operation: WriteOperation): void {
    this.#writes.set(operation.id, operation);
    const ofKey = this.#byKey.get(operation.key);
    if (ofKey === undefined) this.#byKey.set(operation.key, [operation]);
    else ofKey.push(operation);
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

  gave(context: GivenContext): void {
    this.#contexts.push(context);
  }

  contextsOf(key: string): readonly GivenContext[] {
    return this.#contexts.filter((context) => context.key === key);
  }
}

/** The n-th operation of a client. It begins at `atMs`, or later if the one before it has not ended yet. */
export interface ScheduledOperation {
  readonly client: number;
  readonly n: number;
  readonly atMs: number;
  readonly kind: "get" | "put" | "delete" | "renew" | "scan";
  readonly key: string;
}
