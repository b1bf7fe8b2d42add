import type { ReadResult, RequestError, WriteResult } from "../../../node/core/coordinator/types.ts";
import type { DynamoNode } from "../../../node/core/node.ts";
import type { DocumentOperation } from "../../../node/core/version/document-update.ts";
import { join } from "../../../node/core/version/vector-clock.ts";
import { decodeContextClock } from "../checkers/contexts.ts";
import { checkDocumentRead, type DocumentRequest, type Past } from "../checkers/documents.ts";
import { rowKeyFor } from "../checkers/durable-records.ts";
import { hasClockJumped, MAX_TIME_ERROR_MS } from "../checkers/expiry.ts";
import type { Cluster } from "../cluster.ts";
import type { SeededRandom } from "../world/seeded-random.ts";
import { bucketAndKey, DOCUMENT_PREFIX, LATEST_PREFIX } from "./bucket.ts";
import { type CallResult, callNode } from "./client-link.ts";
import { DocumentHistory } from "./document-history.ts";
import { DocumentRequests, remove } from "./document-requests.ts";
import { allOf, inBursts, type Workload } from "./workload.ts";

/** The mix of requests for each kind of document, which is the last word of its key. */
const MIXES: Readonly<Record<string, { removes: number; replacements: number; ttls: number }>> = {
  counting: { removes: 0, replacements: 0, ttls: 0 },
  removing: { removes: 0.2, replacements: 0, ttls: 0 },
  replaced: { removes: 0.15, replacements: 0.2, ttls: 0 },
  expiring: { removes: 0.1, replacements: 0, ttls: 1 },
};

const CLIENTS = 3;
const REQUESTS_PER_HALF = 7;
const MAX_ATTEMPTS = 3;
const TTLS_MS = [100, 1_000, 3_000, 60_000];
const FINAL_TIMEOUT_MS = 8_000;
const DEFAULTS = { r: undefined, w: undefined, pr: undefined, pw: undefined, timeoutMs: undefined };
const NO_CONTEXT = new Uint8Array(0);

/** The documents workload: two of the kinds of document. */
export function documentClients(cluster: Cluster): Workload {
  const keys = [
    ...Object.keys(MIXES).map((kind) => `${DOCUMENT_PREFIX}-${kind}`),
    `${LATEST_PREFIX}-replaced`,
  ];
  const chosen = cluster.random.fork("documents").shuffled(keys).slice(0, 2);
  return allOf(chosen.map((key) => new DocumentClients(cluster, key)));
}

/**
 * The clients of one document. They update, read, put and delete it through random nodes, and often retry before
 * the first attempt has finished. Every response is checked against its causal past (checkers/documents.ts).
 */
export class DocumentClients implements Workload {
  readonly key: string;
  readonly #cluster: Cluster;
  readonly #random: SeededRandom;
  readonly #mix: (typeof MIXES)[string];
  readonly #history: DocumentHistory;
  readonly #requests = new DocumentRequests();
  /** The requests that failed as definitely not applied. */
  readonly #rejected: DocumentRequest[] = [];
  /** The contexts of acknowledged writes, and when the document would have expired without later ones. */
  readonly #acknowledged: { readonly context: Uint8Array; readonly expiresAtMs: number }[] = [];
  /** The contexts of reads and updates in the current burst, which is shorter than a day (limit 7). */
  #contexts: Uint8Array[] = [];
  #count = 0;

  constructor(cluster: Cluster, key: string) {
    this.key = key;
    this.#cluster = cluster;
    cluster.keys.add(key);
    this.#random = cluster.random.fork("document", key);
    this.#mix = MIXES[key.split("-").at(-1)!]!;
    this.#history = new DocumentHistory(cluster);
    cluster.storeObservers.set(rowKeyFor(key), (record, process) => this.#history.onStore(record, process));
  }

  run(): Promise<void> {
    return inBursts(this.#cluster, async (burstMs) => {
      await this.burst(REQUESTS_PER_HALF, burstMs / REQUESTS_PER_HALF);
      const isEmptied = this.#mix.removes > 0 && this.#random.fork("emptied", this.#count).chance(0.5);
      if (isEmptied) await this.#empty();
    });
  }

  /** Each client sends `count` requests. */
  async burst(count: number, maxThinkMs: number): Promise<void> {
    this.#contexts = [];
    const runClient = async (): Promise<void> => {
      for (let n = 0; n < count; n++) {
        const [id, random] = this.#nextRequest();
        await this.#cluster.sleep(random.between(0, maxThinkMs));
        if (random.chance(0.15)) await this.#get(random);
        else if (random.chance(this.#mix.replacements)) await this.#replace(id, random);
        else await this.#update(id, this.#requests.generateOperations(id, this.#mix.removes, random), random);
      }
    };
    await Promise.all(Array.from({ length: CLIENTS }, runClient));
  }

  /** Sends an update that changes no counter. Resolves to whether it was acknowledged. */
  touch(): Promise<boolean> {
    const [id, random] = this.#nextRequest();
    return this.#update(id, [{ op: "set", path: ["owner"], value: JSON.stringify(id) }], random);
  }

  /**
   * Reads the document from all of its owners, and checks it against everything that was acknowledged. The
   * cluster must have converged.
   */
  async check(): Promise<void> {
    const { hosts, marks, tombstoneGc } = this.#cluster;
    const law = this.#history.findBrokenMergeLaw();
    if (law !== undefined)
      this.#report({ kind: "merge_depends_on_order", detail: `the merge is not ${law}` });
    for (const { id, kind, executions } of this.#rejected)
      if (kind === "update" && executions.length > 0)
        this.#report({ kind: "rejected_write_applied", detail: `${id} was rejected but executed` });

    const r = this.#cluster.preferenceList(this.key).owners.length;
    const options = { ...DEFAULTS, r, pr: r, timeoutMs: FINAL_TIMEOUT_MS };
    const { node } = hosts.find((host) => host.node?.ring.isMember() === true)!;
    const { earliestMs } = this.#timeBounds();
    const result = await node!.get({ ...bucketAndKey(this.key), requestId: "", options });
    if (result.kind !== "read") return;
    marks.hit("final document checked");
    // Limit 6: an expired document may have been swept, together with its removes.
    const retained = this.#acknowledged.filter(
      ({ expiresAtMs }) => expiresAtMs >= this.#timeBounds().latestMs,
    );
    const clock = [result, ...retained].map(({ context }) => decodeContextClock(context)).reduce(join);
    const purged = tombstoneGc.vectorClockAt(rowKeyFor(this.key));
    this.#check(result, this.#history.pastOf(join(clock, purged)), earliestMs);
  }

  /** Empties the document with concurrent removes that each take a part. */
  async #empty(): Promise<void> {
    await Promise.all(
      ["counters", "tags", "owner"].map((name) => {
        const [id, random] = this.#nextRequest();
        return this.#update(id, [remove([name])], random);
      }),
    );
  }

  async #get(random: SeededRandom): Promise<void> {
    const request = { ...bucketAndKey(this.key), requestId: "", options: DEFAULTS };
    await this.#read(`get ${this.key}`, random, (node) => node.get(request));
  }

  #update(id: string, operations: DocumentOperation[], random: SeededRandom): Promise<boolean> {
    const request = this.#requests.describe(id, operations);
    this.#history.addUpdate(request, operations);
    const options = { ...DEFAULTS, r: random.chance(0.2) ? 1 : undefined };
    const timeToLive = random.chance(this.#mix.ttls) ? { ttlMs: random.pick(TTLS_MS) } : undefined;
    const update = {
      ...bucketAndKey(this.key),
      requestId: id,
      options,
      operations,
      timeToLive,
      firstSentMs: this.#stamp(),
    };
    return this.#retry(request, random, async (attempt) => {
      const send = (node: DynamoNode): Promise<ReadResult> => node.update({ ...update, attempt });
      const response = await this.#read(`update ${id}`, random.fork("attempt", attempt), send);
      if (response.kind === "response" && response.result.kind === "read" && request.writes.length > 0) {
        const past = this.#history.pastOf(decodeContextClock(response.result.context));
        if (this.#history.isComplete && !request.executions.some((each) => past.has(each)))
          this.#report({
            kind: "acknowledged_write_lost",
            detail: `${id} was acknowledged but not executed`,
          });
      }
      return response;
    });
  }

  /** Puts a plain JSON value or deletes the key, with a recent context or an empty one. */
  async #replace(id: string, random: SeededRandom): Promise<void> {
    const context = random.pick([NO_CONTEXT, ...this.#contexts.slice(-4)]);
    const value = random.chance(0.5) ? this.#requests.generateValue(id, random) : undefined;
    const writes = value?.writes ?? [];
    const readsFirst = this.key.startsWith(LATEST_PREFIX) && value !== undefined && context.length === 0;
    const request: DocumentRequest = {
      id,
      kind: "replacement",
      removes: [""],
      writes,
      executions: [],
      readsFirst,
    };
    this.#history.addReplacement(request, this.#history.pastOf(decodeContextClock(context)));
    const write = {
      ...bucketAndKey(this.key),
      requestId: id,
      options: DEFAULTS,
      context,
      firstSentMs: this.#stamp(),
    };
    const body = value && { value: new TextEncoder().encode(value.json), contentType: "application/json" };
    await this.#retry(request, random, (attempt, previousAttemptContext) => {
      const retry = { ...write, attempt, previousAttemptContext };
      if (attempt > 1) this.#cluster.registry.onRetry(id);
      request.isRetried = attempt > 1;
      return this.#call(`replace ${id}`, random.fork("attempt", attempt), (node) =>
        body === undefined ? node.delete(retry) : node.put({ ...retry, ...body }),
      );
    });
  }

  /** Resolves to whether an attempt was acknowledged. */
  async #retry(
    request: DocumentRequest,
    random: SeededRandom,
    send: (
      attempt: number,
      previousAttemptContext?: Uint8Array,
    ) => Promise<CallResult<ReadResult | WriteResult>>,
  ): Promise<boolean> {
    let maybeApplied = false;
    let previousAttemptContext: Uint8Array | undefined;
    for (let attempt = 1; attempt <= MAX_ATTEMPTS; attempt++) {
      const response = await send(attempt, previousAttemptContext);
      const result = response.kind === "response" ? response.result : undefined;
      if (result !== undefined && result.kind !== "failed") {
        const expiresAtMs = Math.min(...request.executions.map((each) => each.expiresAtMs));
        if (request.executions.length > 0) this.#acknowledged.push({ context: result.context, expiresAtMs });
        return true;
      }
      if (result?.code === "outcome_unknown") return false;
      if (result !== undefined && result.context.length > 0) previousAttemptContext = result.context;
      maybeApplied ||= result?.maybeApplied ?? response.kind === "no_response";
      await this.#cluster.sleep(random.skewed(0.1, 300));
    }
    if (!maybeApplied) this.#rejected.push(request);
    return false;
  }

  /** Sends a get or an update, and checks the document that it returns. */
  async #read(
    label: string,
    random: SeededRandom,
    send: (node: DynamoNode) => Promise<ReadResult>,
  ): Promise<CallResult<ReadResult>> {
    const { earliestMs } = this.#timeBounds();
    const response = await this.#call(label, random, send);
    if (response.kind !== "response" || response.result.kind !== "read") return response;
    const { result } = response;
    this.#contexts.push(result.context);
    this.#check(result, this.#history.pastOf(decodeContextClock(result.context)), earliestMs);
    return response;
  }

  #check({ siblings }: Exclude<ReadResult, RequestError>, past: Past, earliestMs: number): void {
    if (!this.#history.isComplete) return;
    const values = siblings.map(({ value }) => new TextDecoder().decode(value));
    const read = { past, shown: this.#requests.parse(values), ...this.#timeBounds(), earliestMs };
    const rules = { ...this.#cluster.settings, isLww: this.key.startsWith(LATEST_PREFIX) };
    for (const violation of checkDocumentRead(read, rules)) this.#report(violation);
  }

  async #call<T extends ReadResult | WriteResult>(
    label: string,
    random: SeededRandom,
    invoke: (node: DynamoNode) => Promise<T>,
  ): Promise<CallResult<T>> {
    const { hosts, scenario, trace, loop } = this.#cluster;
    const timeoutMs = scenario.requestTimeoutMs;
    const clientTimeoutMs = random.chance(0.25) ? random.skewed(1, timeoutMs) : 3 * timeoutMs + 5_000;
    const host = random.pick(hosts);
    const response = await callNode(
      this.#cluster,
      host,
      { label, timeoutMs, clientTimeoutMs, invoke },
      random,
    );
    const result = response.kind === "response" ? response.result : undefined;
    const code = result?.kind === "failed" ? result.code : (result?.kind ?? response.kind);
    trace.line(loop.nowMs, `${label} on ${host.id.slice(-2)}: ${code}`);
    if (["wrong_type", "out_of_range", "record_too_large", "invalid_context"].includes(code))
      this.#report({ kind: "wrongly_rejected", detail: `${label}: ${code}` });
    return response;
  }

  #stamp(): number {
    return Math.floor(this.#cluster.expiry.timeMs);
  }

  /** What a node's cluster time can be now. A node that has just started uses only its own clock. */
  #timeBounds(): { earliestMs: number; latestMs: number } {
    const { hosts, expiry } = this.#cluster;
    const errorMs = hosts.some(hasClockJumped) ? Infinity : MAX_TIME_ERROR_MS;
    return { earliestMs: expiry.timeMs - errorMs, latestMs: expiry.timeMs + errorMs };
  }

  #report({ kind, detail }: ReturnType<typeof checkDocumentRead>[number]): void {
    this.#cluster.reportViolation(kind, `${this.key}: ${detail}`);
  }

  #nextRequest(): [id: string, random: SeededRandom] {
    this.#count += 1;
    return [`${this.key}.${this.#count}`, this.#random.fork(this.#count)];
  }
}
