import { FORWARD } from "../../../node/core/coordinator/forward-messages.ts";
import { identifyWrite } from "../../../node/core/coordinator/prepare-write.ts";
import type { WriteRequest } from "../../../node/core/coordinator/types.ts";
import type { NodeId } from "../../../node/core/node-id.ts";
import type { DynamoNode, NodePorts } from "../../../node/core/node.ts";
import type { Request } from "../../../node/core/requests/operations.ts";
import { decodeEnvelope, decodeRequest, KIND } from "../../../node/core/rpc/messages.ts";
import { kindOf } from "../../../node/core/version/kind.ts";
import { compareRanks, NO_RANK } from "../../../node/core/version/rank.ts";
import type { NewValue } from "../../../node/core/version/record.ts";
import { isPlausibleStamp } from "../../../node/core/version/request-log.ts";
import {
  covers,
  type Dot,
  isEmptyVectorClock,
  join,
  sameDot,
  type VectorClock,
} from "../../../node/core/version/vector-clock.ts";
import type { Cluster } from "../cluster.ts";
import { keyText } from "../workload/bucket.ts";
import { formatDot, type KnownDot } from "../workload/dot-registry.ts";
import { simulatedHash } from "../../support/virtual/world/simulated-hash.ts";
import type { SimulatedHost } from "../../support/virtual/world/simulated-host.ts";
import { countIfTooFew } from "./acknowledgments.ts";
import { readDurableRecords, rowKeyFor } from "./durable-records.ts";
import { captureReadGuarantee, hasNewRing, type ReadGuarantee } from "./reads.ts";
import { decodeValidRecord } from "./valid-record.ts";

/** An attempt that has reached a node. */
interface Attempt {
  readonly node: NodeId;
  readonly key: string;
  readonly request: WriteRequest;
  readonly requestHash: string;
  readonly guarantee: ReadGuarantee;
  /** The available owners, except those that exchange no data with this node because their GC epochs conflict. */
  readonly available: readonly NodeId[];
  /** The earlier executions of its request, each with the owners that remembered it when the attempt arrived. */
  readonly earlier: readonly { readonly dot: Dot; readonly owners: readonly NodeId[] }[];
  /** If it fails over, it is passed on again, but as the same write. */
  hasRun: boolean;
}

/** A put gives up on its read after a quarter of its timeout. */
const READ_SHARE = 0.2;
/** A replica looks a minute back for a first attempt. */
const RETRY_WINDOW_MS = 50_000;
/** By how much a first attempt may outlast its timeout. */
const ALLOWED_SKEW_MS = 1_000;

/**
 * Checks the read that precedes a retry, and a put or delete of values without a context. A node *executes* an attempt
 * when it passes it on, to its store or to another node. It must not do so if the read had to find an earlier
 * execution, and the write must replace all that the read had to find. If that dates it after its stamp, W nodes must
 * have what it has found.
 *
 * A second execution that passes could not find the first, so the other checkers accept it as a new request
 * (docs/guarantees.md#retries).
 */
export class ExecutionChecker {
  readonly #cluster: Cluster;
  /** By process. */
  readonly #pending = new WeakMap<object, Set<Attempt>>();

  constructor(cluster: Cluster) {
    this.#cluster = cluster;
  }

  /** Must be called for each new process. */
  observe(node: DynamoNode, { self, store }: NodePorts): void {
    const pending = new Set<Attempt>();
    this.#pending.set(node, pending);
    const track = <T>(request: WriteRequest | undefined, send: () => Promise<T>): Promise<T> => {
      const attempt = request && this.#onArrival(self, request);
      if (attempt === undefined) return send();
      pending.add(attempt);
      const result = send();
      void Promise.allSettled([result]).then(() => pending.delete(attempt));
      return result;
    };
    const [execute, coordinate] = [node.executor.execute.bind(node.executor), store.coordinate.bind(store)];
    node.executor.execute = (request, caller) => track(toWrite(request), () => execute(request, caller));
    store.coordinate = (write, row) => {
      const { registry } = this.#cluster;
      const { dot, seen } = write;
      // The registry knows the dot of a write that has been forwarded, which was its execution.
      if (
        dot === undefined ||
        !registry.dotsOf(registry.writeIdOf(write)).some((each) => sameDot(each.dot, dot))
      )
        this.#onExecution(node, write, seen);
      return coordinate(write, row);
    };
  }

  onSend({ node }: SimulatedHost, message: Uint8Array): void {
    if (message[0] !== KIND.forward) return;
    const { operation, request } = decodeRequest(FORWARD, decodeEnvelope(message)).request.body;
    if (operation === "write") this.#onExecution(node!, request, request.seen);
  }

  #onArrival(node: NodeId, request: WriteRequest): Attempt | undefined {
    const cluster = this.#cluster;
    if (kindOf(request) === "documents" || request.precondition !== undefined) return undefined;
    const [key, requestHash] = [keyText(request), identifyWrite(request, simulatedHash)];
    cluster.registry.onRequest(requestHash, request.requestId);
    if (!cluster.keys.has(key)) return undefined;
    const isRemembered = ({ firstSeenMs }: KnownDot): boolean =>
      cluster.loop.nowMs - firstSeenMs < RETRY_WINDOW_MS && cluster.expiry.areClocksValid;
    // A delayed first attempt looks for its retry only if it reads anyway, and only in the key's log.
    const looks = request.attempt > 1 || (isPlain(request) && !cluster.registry.mayForgetRetries(key));
    const dots = looks ? cluster.registry.dotsOf(request.requestId) : [];
    const earlier = dots
      .filter(isRemembered)
      .map(({ dot }) => ({ dot, owners: ownersRemembering(cluster, key, dot) }));
    const guarantee = captureReadGuarantee(cluster, key, this.#readQuorum(request));
    const available = [...guarantee.availableOwners].filter((id) => cluster.mayExchange(node, id));
    return { node, key, request, requestHash, guarantee, available, earlier, hasRun: false };
  }

  #onExecution(process: DynamoNode, write: NewValue, seen: VectorClock): void {
    const cluster = this.#cluster;
    const { requestHash } = write;
    const id = cluster.registry.writeIdOf(write);
    cluster.executions.onExecution(id, seen);
    const attempts = [...this.#pending.get(process)!].filter((each) => each.requestHash === requestHash);
    const unrecorded = attempts.find(({ hasRun }) => !hasRun);
    if (unrecorded !== undefined) {
      unrecorded.hasRun = true;
      const latest = this.#findLatestRead(unrecorded, write, seen);
      this.#checkStored(unrecorded, write, latest);
      const laterWrites = this.#laterWrites(unrecorded, write, latest);
      cluster.recordRun(unrecorded.key, id, unrecorded.node, unrecorded.guarantee.atMs, { laterWrites });
    }
    const [attempt, other] = attempts;
    if (attempt === undefined || other !== undefined || hasNewRing(cluster, attempt.guarantee)) return;
    const { key, request, guarantee, earlier } = attempt;
    const label = `${id} of ${key}, attempt ${request.attempt} on ${attempt.node.slice(-2)},`;
    const { startMs, minOffsetMs } = cluster.spanOn([attempt.node], guarantee.atMs);
    const ageMs = startMs + minOffsetMs - (request.firstSentMs ?? Infinity);
    const isDated = isPlain(request) || kindOf(request) !== "values";
    const timeoutMs = request.options.timeoutMs ?? cluster.scenario.requestTimeoutMs;
    const isGivenUp = request.attempt === 1 && ageMs > timeoutMs + ALLOWED_SKEW_MS + 1;
    if (isGivenUp || (isDated && ageMs > RETRY_WINDOW_MS + 1))
      cluster.reportViolation("old_write_applied", `${label} ran ${ageMs.toFixed(0)} ms after its stamp`);
    // A delete that finds nothing must have heard from R owners, or its client would be wrong to think the key is gone.
    const needsOwners =
      request.tombstone && isPlain(request) && kindOf(request) === "values" && isEmptyVectorClock(seen);
    const pr = needsOwners ? this.#readQuorum(request) : (request.options.pr ?? 0);

    for (const { dot, owners } of earlier) {
      const remembering = ownersRemembering(cluster, key, dot).filter((each) => owners.includes(each));
      if (this.#hasReadFrom(remembering, attempt, pr))
        cluster.reportViolation(
          "retry_applied_again",
          `${label} ran although it could find ${formatDot(dot)}`,
        );
    }
    if (!isPlain(request) || cluster.registry.mayShortenContexts(key)) return;
    const intactOwners = cluster
      .preferenceList(key)
      .owners.filter((each) => cluster.dataLossMs(each) === undefined);
    const found = join(seen, cluster.purgedWrites(key).vectorClock);
    if (this.#hasReadFrom(intactOwners, attempt, pr)) cluster.marks.hit("write without a context checked");
    for (const { dot, writeId } of guarantee.dots.filter((each) => !covers(found, each.dot))) {
      const holders = guarantee.holdersOf(dot).filter((each) => intactOwners.includes(each));
      if (this.#hasReadFrom(holders, attempt, pr))
        return cluster.reportViolation("write_missed_durable_write", `${label} did not replace ${writeId}`);
    }
  }

  /** The version of another request that the write is dated after, unless its stamp is later. */
  #findLatestRead({ key, request }: Attempt, write: NewValue, seen: VectorClock): KnownDot | undefined {
    const { registry } = this.#cluster;
    const others = registry.all(key).filter(({ writeId }) => writeId !== registry.writeIdOf(write));
    const replaced = others.filter(({ dot }) => covers(seen, dot));
    if (kindOf(request) === "values")
      return replaced.toSorted((a, b) => compareRanks(a.rank ?? NO_RANK, b.rank ?? NO_RANK)).at(-1);
    // A write with a context is dated after what it has read, although it does not replace that.
    return (isPlain(request) ? replaced : others).find(
      ({ modifiedMs }) => modifiedMs === write.modifiedMs - 1,
    );
  }

  /** Otherwise a retry could miss that version, and a node that returns with this run could undo what followed the retry. */
  #checkStored({ key, request, guarantee }: Attempt, write: NewValue, latest: KnownDot | undefined): void {
    const cluster = this.#cluster;
    const { firstSentMs = Infinity, options, requestId } = request;
    const dateOf = ({ rank, modifiedMs }: Pick<NewValue, "rank" | "modifiedMs">): number =>
      kindOf(request) === "values" ? (rank?.ms ?? 0) : modifiedMs;
    if (latest === undefined || !isPlain(request) || !cluster.expiry.areClocksValid) return;
    if (dateOf(latest) < firstSentMs || dateOf(write) <= firstSentMs) return;
    cluster.marks.hit("write dated after its stamp");
    const w = options.w ?? cluster.scenario.writeQuorum;
    const count = countIfTooFew(cluster, key, [latest], { w, sinceMs: guarantee.atMs });
    if (count !== undefined)
      cluster.reportViolation(
        "later_write_not_stored",
        `${requestId} of ${key} is dated after ${latest.writeId}, which has only ${count} durable replicas for w=${w}`,
      );
  }

  /** See `Run`. A node ignores a stamp in the future. */
  #laterWrites(
    { key, request, node, guarantee }: Attempt,
    { rank }: NewValue,
    latest: KnownDot | undefined,
  ): string | undefined {
    const cluster = this.#cluster;
    const { firstSentMs } = request;
    if (firstSentMs === undefined) return undefined;
    const { startMs, endMs, minOffsetMs, maxOffsetMs } = cluster.spanOn([node], guarantee.atMs);
    if (![startMs + minOffsetMs, endMs + maxOffsetMs].every((each) => isPlausibleStamp(firstSentMs, each)))
      return undefined;
    if (kindOf(request) !== "values") return String(Math.max(firstSentMs, (latest?.modifiedMs ?? 0) + 1));
    if (rank === undefined || cluster.registry.mayShortenContexts(key)) return undefined;
    const { era, ms } = latest?.rank ?? NO_RANK;
    const dateMs = Math.max(firstSentMs, ms + 1);
    // A write also ranks above what nodes have removed of any key (version/rank.ts). With right clocks, that is older
    // than any stamp that they accept.
    const isAboveRemoved = cluster.clusterTime.hasAnyClockJumped && (rank.era > era || rank.ms > dateMs);
    return isAboveRemoved ? `${rank.era} ${rank.ms}` : `${era} ${dateMs}`;
  }

  /**
   * Whether the attempt's read must have had a response from one of these owners. That is so if it required `pr` owners
   * and the others are too few, or if these alone were a healthy quorum and the others could not form one.
   */
  #hasReadFrom(
    holders: readonly NodeId[],
    { key, request, guarantee, available }: Attempt,
    pr: number,
  ): boolean {
    const cluster = this.#cluster;
    const { hosts, hints, loop, scenario } = cluster;
    const { owners } = cluster.preferenceList(key);
    if (holders.length === 0 || guarantee.rings.size > 1) return false;
    if (owners.length - holders.length < pr) return true;
    const timeoutMs = request.options.timeoutMs ?? scenario.requestTimeoutMs;
    if (loop.nowMs - guarantee.atMs > READ_SHARE * timeoutMs) return false;
    // The hint of a fallback node counts at once if its owner is down.
    const hasHint = hosts.some((host) => !owners.includes(host.id) && readDurableRecords(host, key).hint);
    const isUp = (id: NodeId): boolean =>
      available.includes(id) && cluster.isUndisruptedSince(id, guarantee.atMs);
    if (!owners.every(isUp) && (hasHint || hints.removedSince(rowKeyFor(key), guarantee.atMs))) return false;
    const healthy = holders.filter(
      (id) =>
        available.includes(id) &&
        cluster.countsForQuorum(id) &&
        cluster.isUndisruptedSince(id, guarantee.atMs),
    );
    const r = this.#readQuorum(request);
    return healthy.length >= r && owners.length - healthy.length < r;
  }

  #readQuorum({ options }: WriteRequest): number {
    return Math.max(options.r ?? this.#cluster.scenario.readQuorum, options.pr ?? 0);
  }
}

function toWrite(request: Request): WriteRequest | undefined {
  if (request.op === "delete")
    return { ...request, tombstone: true, value: new Uint8Array(0), contentType: "" };
  return request.op === "put" ? { ...request, tombstone: false } : undefined;
}

/** The owners that have stored this version and have not lost or purged it, even if it has been replaced. */
export function ownersRemembering(cluster: Cluster, key: string, dot: Dot): NodeId[] {
  const rowKey = rowKeyFor(key);
  return cluster.preferenceList(key).owners.filter((id) => {
    const row = cluster.host(id).disk.data.rows.get(rowKey);
    const record = row && decodeValidRecord(row);
    if (record === undefined || cluster.dataLossMs(id) !== undefined) return false;
    return covers(record.vectorClock, dot) && cluster.executions.hasStored(id, rowKey, dot);
  });
}

/** Whether the write replaces what it finds. If the last write wins, so does one with the context `none`. */
function isPlain(request: WriteRequest): boolean {
  return request.context === undefined || (request.context.length === 0 && kindOf(request) !== "values");
}
