import { requestHash } from "../../../node/core/coordinator/update.ts";
import { decodeRecord, encodeRecord } from "../../../node/core/version/codec.ts";
import type { DocumentOperation } from "../../../node/core/version/document-update.ts";
import { compareBytes, type KeyRecord, lifeOf, merge, NO_EXPIRY } from "../../../node/core/version/record.ts";
import { covers, type Dot, isRetryDot, type VectorClock } from "../../../node/core/version/vector-clock.ts";
import {
  type DocumentRequest,
  type Execution,
  latestOf,
  maybeUnexpiredAt,
  type Past,
  pastOf,
  unexpiredAt,
} from "../checkers/documents.ts";
import type { Cluster } from "../cluster.ts";
import { simulatedHash } from "../world/simulated-hash.ts";
import { formatDot } from "./dot-registry.ts";

/**
 * The causal history of one document: which node executed which request, and what it had read. Dots serve only
 * as the names of executions.
 */
export class DocumentHistory {
  /** False once the log has dropped a request within its own batch, so that its execution went unnoticed. */
  isComplete = true;
  readonly #cluster: Cluster;
  readonly #updates = new Map<number, DocumentRequest>();
  /** In chronological order. */
  readonly #executions: { readonly execution: Execution; dots(): readonly Dot[] }[] = [];
  readonly #knownDots = new Set<string>();
  /** The records that coordinators have written. */
  readonly #records: KeyRecord[] = [];

  constructor(cluster: Cluster) {
    this.#cluster = cluster;
  }

  /** Must be called before the update is sent. */
  addUpdate(request: DocumentRequest, operations: readonly DocumentOperation[]): void {
    this.#updates.set(requestHash({ requestId: request.id, operations }, simulatedHash), request);
  }

  /** Must be called before the put or delete is sent. It observes only what its context does. */
  addReplacement(request: DocumentRequest, observed: Past): void {
    const times = { atMs: -Infinity, expiresAtMs: Infinity, life: undefined };
    const execution = {
      request,
      observed,
      unexpired: observed,
      maybeUnexpired: observed,
      logged: new Set<Execution>(),
      coordinator: undefined,
      isRetry: false,
      ...times,
    };
    this.#add(execution, () => this.#cluster.registry.dotsOf(request.id).map(({ dot }) => dot));
  }

  /** Called when a process stores the record. Only the coordinator of an update stores an unknown execution. */
  onStore(bytes: Uint8Array, coordinator: object): void {
    const record = decodeRecord(bytes);
    const batch = (record.document?.requests ?? []).filter(({ dot }) => !this.#knownDots.has(formatDot(dot)));
    if (batch.length === 0) return;
    this.#records.push(record);
    const head = record.siblings.find(({ dot }) =>
      batch.some((each) => formatDot(each.dot) === formatDot(dot)),
    );
    for (const { dot, id, isRetry, executedMs: atMs } of batch) {
      const [request, observed] = [this.#updates.get(id)!, this.pastOf(record.vectorClock)];
      const { expiresAtMs } = head!.lifetime;
      const expiry = {
        unexpired: unexpiredAt(observed, atMs),
        maybeUnexpired: maybeUnexpiredAt(observed, atMs),
        expiresAtMs,
        life: formatDot(lifeOf(head!)),
      };
      const logged = new Set(this.#coveredBy(record.document!.requestClock));
      const execution = { request, observed, logged, coordinator, isRetry, atMs, ...expiry };
      logged.add(execution);
      this.#add(execution, () => [dot]);
      this.#knownDots.add(formatDot(dot));
      this.isComplete &&= dot.n === 1 || this.#knownDots.has(formatDot({ ...dot, n: dot.n - 1 }));
      if (request.executions.length > 1) this.#cluster.marks.hit("update executed twice");
    }
  }

  #add(execution: Execution, dots: () => readonly Dot[]): void {
    this.#executions.push({ execution, dots });
    const { request, observed } = execution;
    request.executions.push(execution);
    const latest = latestOf(observed).map((each) => each.request.id);
    const effects = [
      ...request.removes.map((path) => `-${path}`),
      ...request.writes.map(({ path, token }) => `${path} ${token}`),
    ];
    this.#cluster.trace.line(
      this.#cluster.loop.nowMs,
      `${request.kind} ${request.id} runs after [${latest.join(" ")}]: ${effects.join(", ")}`,
    );
  }

  /** The past of a record or context with this clock. It includes what tombstone GC has pruned from the clock. */
  pastOf(clock: VectorClock): Past {
    return pastOf(this.#coveredBy(clock));
  }

  #coveredBy(clock: VectorClock): Execution[] {
    const covered = this.#executions.filter(({ dots }) => dots().some((dot) => covers(clock, dot)));
    return covered.map(({ execution }) => execution);
  }

  /** Checks the laws on which convergence depends, for records that were written at about the same time. */
  findBrokenMergeLaw(): string | undefined {
    const differ = (left: KeyRecord, right: KeyRecord): boolean =>
      compareBytes(encodeRecord(left), encodeRecord(right)) !== 0;
    for (let i = 2; i < this.#records.length; i++) {
      const [a, b, c] = this.#records.slice(i - 2, i + 1) as [KeyRecord, KeyRecord, KeyRecord];
      const both = merge(a, b);
      if (differ(both, merge(b, a))) return "commutative";
      if (differ(both, merge(both, b))) return "idempotent";
      // The order decides whether the cell of a retried put replaces an equal one (version/cells.ts).
      if ([a, b, c].some(({ document }) => document!.cells.some(({ dot }) => isRetryDot(dot)))) continue;
      if (differ(withoutLifetimes(merge(both, c)), withoutLifetimes(merge(a, merge(b, c)))))
        return "associative";
    }
    return undefined;
  }
}

/** The order of merges decides whether a superseded version still passes on its lifetime (version/record.ts). */
function withoutLifetimes(record: KeyRecord): KeyRecord {
  return {
    ...record,
    siblings: record.siblings.map((each) => (each.head ? { ...each, lifetime: NO_EXPIRY } : each)),
  };
}
