import type { NodeNames } from "../../common/format.ts";
import { type Log, pluralize } from "../../common/log.ts";
import { percentEncode } from "../core/codec/bytes.ts";
import type { BucketKey, RequestErrorCode } from "../core/coordinator/types.ts";
import type { NodeId } from "../core/node-id.ts";
import type { RequestOutcome } from "../core/requests/admission.ts";
import {
  type Caller,
  hasPrecondition,
  nameOf,
  operationOf,
  type RequestHead,
  type Result,
} from "../core/requests/operations.ts";
import type { Delays } from "./delays.ts";
import { explainTime, type Part } from "./request-times.ts";

/**
 * Shows an operator which requests are slow or fail, and which keys, buckets and users cause the load. It sees every
 * request that reaches admission control, from HTTP or Redis, on the node that received it.
 */

export interface Counts {
  reads: number;
  writes: number;
  bytes: number;
  failures: number;
}

/** What one node has counted. Buckets are percent-encoded, and keys are `{bucket}/{key}`. */
export type Usage = { readonly total: Counts } & Readonly<
  Record<"keys" | "buckets" | "users", readonly (readonly [name: string, counts: Counts])[]>
>;

interface MonitorDeps {
  readonly log: Log;
  readonly self: NodeId;
  readonly slowRequestMs: number;
  readonly delays: Delays;
  readonly names: () => Pick<NodeNames, "of">;
  /** The key's position in hex, and its owners that are considered down. Undefined without a ring. */
  readonly locate: (key: BucketKey) => { position: string; downOwners: readonly string[] } | undefined;
}

/** The errors that are the cluster's and not the client's. HTTP reports them as 503. */
const UNAVAILABLE: ReadonlySet<RequestErrorCode> = new Set([
  "no_ring",
  "overloaded",
  "read_only",
  "quorum_unreachable",
  "coordinator_lost",
  "storage_failed",
] as const);

/** Per second. The line that counts the omitted ones is the tenth. */
const MAX_LINES = 9;
/** After this many lines, each user gets at most one of each event, so that a noisy user cannot hide the others. */
const MAX_LINES_OF_ANY_USER = 5;
/** A stall delays all requests at once, so the omitted ones are listed by their trace IDs: 9 KiB a line. */
const TRACE_IDS_PER_LINE = 250;
const MAX_TRACE_IDS = 4 * TRACE_IDS_PER_LINE;
const MAX_CONCURRENT_COUNTS = 4;

export class RequestMonitor {
  readonly #deps: MonitorDeps;
  readonly #counters = new Set<UsageCounter>();
  /** The event and the user of each line in the current second. */
  #logged: string[] = [];
  #omitted = 0;
  readonly #omittedTraces = new Set<string>();

  constructor(deps: MonitorDeps) {
    this.#deps = deps;
  }

  finished(request: RequestHead, caller: Caller, outcome: RequestOutcome): void {
    const hasFailed = outcome.result?.kind === "failed" && UNAVAILABLE.has(outcome.result.code);
    for (const counter of this.#counters)
      counter.add(request, caller, sizeOf(caller, outcome.result), hasFailed);
    const stalledBeforeMs = this.#deps.delays.stalledBeforeMs(
      outcome.arrivedMs,
      caller.isNewConnection === true,
    );
    // A scan is throttled on purpose.
    const isSlow = stalledBeforeMs + outcome.durationMs > this.#deps.slowRequestMs && request.op !== "scan";
    if (!hasFailed && !isSlow) return;
    if (this.#mayLog(sourceOf(caller.principal.name, hasFailed)))
      return this.#log(request, caller, outcome, { hasFailed, stalledBeforeMs });
    this.#omitted += 1;
    const traceId = this.#omittedTraces.size < MAX_TRACE_IDS ? traceIdOf(caller) : undefined;
    if (traceId !== undefined) this.#omittedTraces.add(traceId);
  }

  /** Counts the requests that finish in the next `seconds`. Resolves to undefined if too many callers do so already. */
  async count(seconds: number): Promise<Usage | undefined> {
    if (this.#counters.size >= MAX_CONCURRENT_COUNTS) return undefined;
    const counter = new UsageCounter();
    this.#counters.add(counter);
    await new Promise((resolve) => setTimeout(resolve, 1_000 * seconds).unref());
    this.#counters.delete(counter);
    return counter.usage();
  }

  #mayLog(source: string): boolean {
    const logged = this.#logged;
    if (logged.length >= MAX_LINES || (logged.length >= MAX_LINES_OF_ANY_USER && logged.includes(source)))
      return false;
    if (this.#logged.push(source) === 1) setTimeout(() => this.#endSecond(), 1_000).unref();
    return true;
  }

  #endSecond(): void {
    const requests = this.#omitted;
    this.#logged = [];
    this.#omitted = 0;
    if (requests === 0) return;
    const message = `omitted the lines of ${pluralize(requests, "slow or failed request")} in the last second`;
    this.#deps.log({ level: "info", event: "requests_omitted", message, action: TOP_ACTION, requests });
    for (const all = [...this.#omittedTraces]; all.length > 0;) {
      const traceIds = all.splice(0, TRACE_IDS_PER_LINE);
      const text = "these traces had a slow or failed request in the last second, whose line was omitted";
      this.#deps.log({ level: "info", event: "traces_omitted", message: text, traceIds });
    }
    this.#omittedTraces.clear();
  }

  /** A key can be a session ID, so the line has only its position, which is a hash. */
  #log(
    request: RequestHead,
    caller: Caller,
    outcome: RequestOutcome,
    { hasFailed, stalledBeforeMs }: { readonly hasFailed: boolean; readonly stalledBeforeMs: number },
  ): void {
    const { log, self, locate, delays } = this.#deps;
    const { principal, requestId, headers } = caller;
    const { result, trace } = outcome;
    const [operation, user] = [hasPrecondition(request) ? "conditional" : request.op, principal.name];
    const error = result?.kind === "failed" ? result : undefined;
    const { bucket, key } = nameOf(request);
    const location = bucket && key && locate({ bucket, key });
    const bucketName = bucket && percentEncode(bucket);
    const subject = `${operation}${bucketName === undefined ? "" : ` in bucket ${bucketName}`} by ${user || "an anonymous client"}`;
    const isWrite = operationOf(request).class === "write";
    const times = explainTime(outcome, { self, isWrite, stalledBeforeMs, delays });
    const { largest } = times;
    const durationMs = stalledBeforeMs + outcome.durationMs;
    const duration = `${stalledBeforeMs > 0 ? "up to " : ""}${Math.round(durationMs)} ms`;
    const names = this.#deps.names();
    log({
      level: hasFailed ? "warn" : "info",
      event: hasFailed ? "request_failed" : "request_slow",
      message: hasFailed
        ? `${subject} failed after ${duration}: ${error!.message}`
        : `${subject} took ${duration}${largest === undefined ? "" : `, ${describePart(largest)}`}`,
      requestId,
      attempt: headers && (Number(headers["x-dynamo-attempt"]) || 1),
      traceId: traceIdOf(caller),
      protocol: headers === undefined ? "redis" : "http",
      user,
      operation,
      bucket: bucketName,
      position: location?.position,
      bytes: sizeOf(caller, result),
      result: result === undefined ? "not_executed" : (error?.code ?? "ok"),
      durationMs,
      queuedMs: times.queuedMs,
      stalledMs: times.stalledMs,
      diskMs: times.diskMs,
      replicaMs: Object.fromEntries([...times.peerMs].map(([peer, ms]) => [names.of(peer), ms])),
      waitedFor: largest?.node,
      cause: largest?.cause,
      coordinator: trace && (trace.coordinator ?? self),
      unresponsive: trace && [...new Set([...times.unresponsive, ...(location?.downOwners ?? [])])],
    });
  }
}

/** The log replaces the node's ID with its name. */
function describePart({ cause, node, ms }: Part): string {
  const places = {
    queue: `in the queue of ${node}`,
    stall: `while ${node} was stalled`,
    disk: `waiting for the disk of ${node}`,
    replica: `waiting for ${node}`,
    coordinator: `waiting for its coordinator ${node}`,
  };
  return `${Math.round(ms)} of them ${places[cause]}`;
}

function traceIdOf({ headers }: Caller): string | undefined {
  const traceparent = headers?.["traceparent"];
  return typeof traceparent === "string" ? TRACEPARENT.exec(traceparent)?.[1] : undefined;
}

const sourceOf = (user: string, hasFailed: boolean): string => `${hasFailed} ${user}`;

const TOP_ACTION = "run `dynamokv top` to see which keys and users cause the load";

/** W3C Trace Context, section 3.2. The first group is the trace ID. Later versions may append fields. */
const TRACEPARENT =
  /^(?!ff|00.{53}.)[0-9a-f]{2}-(?!0{32})([0-9a-f]{32})-(?!0{16})[0-9a-f]{16}-[0-9a-f]{2}(?:-|$)/;

/** The bytes of the values that were sent and returned. */
function sizeOf({ bytes }: Caller, result: Result | undefined): number {
  let size = bytes;
  const records = result?.kind === "range" ? result.items : result?.kind === "page" ? result.records : [];
  for (const { siblings } of result?.kind === "read" ? [result] : records)
    for (const { value } of siblings) size += value.length;
  return size;
}

class UsageCounter {
  readonly #total = noCounts();
  readonly #keys = new HeavyHitters();
  readonly #buckets = new HeavyHitters();
  readonly #users = new HeavyHitters();

  add(request: RequestHead, caller: Caller, bytes: number, hasFailed: boolean): void {
    // Redis combines the commands on a key into one request.
    const commands = request.op === "conditional" ? request.operations.length : 1;
    const writes = operationOf(request).class === "write" ? commands : 0;
    const counts = { reads: commands - writes, writes, bytes, failures: hasFailed ? commands : 0 };
    addCounts(this.#total, counts);
    this.#users.add(caller.principal.name, counts);
    // An item counts for its key, because all items of a key have the same owners.
    const { bucket, key } = nameOf(request);
    if (bucket === undefined) return;
    const bucketName = percentEncode(bucket);
    this.#buckets.add(bucketName, counts);
    if (key !== undefined) this.#keys.add(`${bucketName}/${percentEncode(key)}`, counts);
  }

  usage(): Usage {
    return {
      total: this.#total,
      keys: this.#keys.top(),
      buckets: this.#buckets.top(),
      users: this.#users.top(),
    };
  }
}

export function noCounts(): Counts {
  return { reads: 0, writes: 0, bytes: 0, failures: 0 };
}

export function addCounts(sum: Counts, { reads, writes, bytes, failures }: Counts): void {
  sum.reads += reads;
  sum.writes += writes;
  sum.bytes += bytes;
  sum.failures += failures;
}

export const requestsOf = ({ reads, writes }: Counts): number => reads + writes;

const COUNTERS = 1_000;
/** More than a caller can ask for, so that a name that is spread over many nodes still adds up. */
const REPORTED_NAMES = 100;

/**
 * Finds the most frequent names in bounded memory, by the Space-Saving algorithm (Metwally et al., 2005). It evicts half
 * of its counters at once instead of one for each new name, which needs no ordered structure.
 *
 * It keeps every name that has more than 0.1 % of the requests, and misses at most that share of a name's requests.
 */
class HeavyHitters {
  #counters = new Map<string, Counts & { readonly missed: number }>();
  /** The most requests that a name without a counter can have had. */
  #missed = 0;

  add(name: string, counts: Counts): void {
    const counter = this.#counters.get(name);
    if (counter !== undefined) return addCounts(counter, counts);
    this.#counters.set(name, { ...counts, missed: this.#missed });
    if (this.#counters.size < 2 * COUNTERS) return;
    const upperBound = ([, each]: [string, Counts & { missed: number }]): number =>
      requestsOf(each) + each.missed;
    const sorted = [...this.#counters].sort((a, b) => upperBound(b) - upperBound(a));
    this.#missed = upperBound(sorted[COUNTERS]!);
    this.#counters = new Map(sorted.slice(0, COUNTERS));
  }

  /** The counts are lower bounds: they exclude the requests from before a name got its counter. */
  top(): Usage["keys"] {
    return [...this.#counters]
      .sort(([, a], [, b]) => requestsOf(b) - requestsOf(a))
      .slice(0, REPORTED_NAMES)
      .map(([name, { reads, writes, bytes, failures }]) => [name, { reads, writes, bytes, failures }]);
  }
}
