import type {
  PutRequest,
  ReadResult,
  RequestOptions,
  TimeToLive,
  WriteResult,
} from "../../../node/core/coordinator/types.ts";
import type { DynamoNode } from "../../../node/core/node.ts";
import { includes } from "../../../node/core/version/vector-clock.ts";
import { checkAcknowledgement } from "../checkers/acknowledgements.ts";
import { coverageOf } from "../checkers/contexts.ts";
import { ScanCheck } from "../checkers/pages.ts";
import { checkRead, promisedDots } from "../checkers/reads.ts";
import type { Cluster } from "../cluster.ts";
import type { ExpiryScenario } from "../scenario.ts";
import type { SeededRandom } from "../world/seeded-random.ts";
import { BUCKET } from "./bucket.ts";
import { type Answer, callNode } from "./client-link.ts";
import type { GivenContext, WriteOperation, ScheduledOperation } from "./history.ts";
import { encodeValue } from "./written-value.ts";

type Attempt = Pick<PutRequest, "attempt" | "failedContext">;

const MAX_ATTEMPTS = 3;
const KINDS = ["get", "get", "get", "put", "put", "put", "put", "delete"] as const;
/** The fraction of operations that are renewals, in seeds with TTLs. */
const RENEWS = 0.2;
/** The fraction of operations that are scans, in seeds with scans. */
const SCANS = 0.08;
const MAX_PAGES = 20;
const EXPIRES = [1 / 3, 1] as const;
const NO_OPTIONS = { r: undefined, w: undefined, pr: undefined, pw: undefined, timeoutMs: undefined };
const utf8 = new TextEncoder();

function timeToLiveOf(luck: SeededRandom, { maxTtlMs }: ExpiryScenario): TimeToLive {
  const ttlMs = 1_000 + luck.below(maxTtlMs);
  return { ttlMs, maxAgeMs: ttlMs * luck.pick([1, 3]) };
}

/**
 * A client that reads, writes and deletes a few hot keys through random nodes and retries with the same
 * request ID. Depending on the scenario, it sends back the contexts that it received, omits them or sends
 * stale ones. Its n-th operation depends only on the seed, the client and n.
 */
export class Client {
  readonly #cluster: Cluster;
  readonly #index: number;
  readonly #name: string;
  readonly #planned: readonly ScheduledOperation[] | undefined;
  readonly #random: SeededRandom;
  /** The latest context for each key. */
  readonly #contexts = new Map<string, GivenContext>();

  /** `recorded` contains the operations of all clients. If it is undefined, the client generates its own. */
  constructor(cluster: Cluster, index: number, planned: readonly ScheduledOperation[] | undefined) {
    this.#cluster = cluster;
    this.#index = index;
    this.#planned = planned?.filter(({ client }) => client === index);
    this.#name = `c${index}`;
    this.#random = cluster.random.fork("client", index);
  }

  async run(): Promise<void> {
    if (this.#planned !== undefined) {
      for (const operation of this.#planned) {
        await new Promise<void>((resolve) => this.#cluster.loop.at(operation.atMs, resolve));
        await this.#do(operation.n, operation);
      }
      return;
    }
    const { operationsPerClient, maxThinkMs, keys, expiry, scans } = this.#cluster.scenario;
    const { restMs } = this.#cluster.scenario;
    const pauseMs = restMs ?? expiry?.restMs;
    const half = Math.ceil(operationsPerClient / 2);
    for (let n = 1; n <= operationsPerClient; n++) {
      const luck = this.#random.fork(n);
      if (pauseMs !== undefined && n === half) await this.#sleep(pauseMs);
      await this.#sleep(luck.between(0, maxThinkMs));
      const left = (n < half ? half - 1 : operationsPerClient) - n;
      if (restMs !== undefined && left < 2 * keys.length) await this.#do(n, this.#deleting(left));
      else {
        const renews = expiry !== undefined && luck.fork("renews").chance(RENEWS);
        const drawn = { kind: renews ? "renew" : luck.pick(KINDS), key: luck.pick(keys) } as const;
        await this.#do(
          n,
          scans === true && luck.fork("scans").chance(SCANS) ? { ...drawn, kind: "scan" } : drawn,
        );
      }
    }
  }

  /**
   * Generates the last operations before the idle period and before the end: each key is read and then
   * deleted with the context of that read.
   */
  #deleting(left: number): Pick<ScheduledOperation, "kind" | "key"> {
    const { keys } = this.#cluster.scenario;
    const key = keys[(this.#index + (left >> 1)) % keys.length]!;
    return { kind: left % 2 === 1 ? "get" : "delete", key };
  }

  async #do(n: number, { kind, key }: Pick<ScheduledOperation, "kind" | "key">): Promise<void> {
    const { history, loop } = this.#cluster;
    history.operations.push({ client: this.#index, n, atMs: loop.nowMs, kind, key });
    const luck = this.#random.fork(n, "does");
    if (kind === "get") await this.get(key, luck);
    else if (kind === "renew") await this.#renew(key, luck);
    else if (kind === "scan") await this.#scan(luck);
    else await this.#write(kind, key, { luck, id: `${this.#name}.${n}` });
  }

  /** Resolves to undefined if the client got no response. */
  async get(key: string, luck: SeededRandom): Promise<ReadResult | undefined> {
    const { history, scenario, trace, loop } = this.#cluster;
    history.reads += 1;
    const options = this.#options(luck, "get");
    const r = Math.max(options.r ?? scenario.readQuorum, options.pr ?? 0);
    const promised = promisedDots(this.#cluster, key, r);
    const askedMs = loop.nowMs;
    const request = { bucket: BUCKET, key: utf8.encode(key), requestId: "", options };
    const answer = await this.#call(luck, "get", (node) => node.get(request));
    if (answer.kind !== "answer") return undefined;
    const { outcome } = answer;
    trace.line(loop.nowMs, `${this.#name} get ${key}: ${outcome.kind}`);
    if (outcome.kind === "failed") {
      this.#failedWith(outcome.code, `get ${key}`);
      return outcome;
    }
    const known = this.#contexts.get(key)?.coverage;
    if (known !== undefined && !includes(coverageOf(outcome.context), known)) {
      history.staleReads += 1;
      this.#cluster.marks.hit("stale read");
    }
    const checked = checkRead(this.#cluster, { key, r, outcome, promised });
    if (checked !== undefined) {
      const given = { ...checked, askedMs };
      this.#contexts.set(key, given);
      history.gave(given);
    }
    return outcome;
  }

  /**
   * Reads the key and renews it. Every value that a read from R owners must see then has to live until the
   * returned expiry time. That is not required if a node was down, because a fallback node without the value
   * may have responded.
   */
  async #renew(key: string, luck: SeededRandom): Promise<void> {
    const { history, scenario, ends, loop, marks } = this.#cluster;
    await this.get(key, luck.fork("shown"));
    const sinceMs = loop.nowMs;
    const { ttlMs } = timeToLiveOf(luck.fork("life"), scenario.expiry!);
    const promised = promisedDots(this.#cluster, key, scenario.readQuorum);
    const live = promised.dots.filter(({ writeId }) => !ends.mayHaveEnded(writeId));
    const request = { bucket: BUCKET, key: utf8.encode(key), requestId: "", options: NO_OPTIONS, ttlMs };
    const answer = await this.#call(luck, `renew ${key}`, (node) => node.renew(request));
    if (answer.kind !== "answer" || answer.outcome.kind !== "renewed") return;
    marks.hit("value renewed");
    const { expiresAtMs } = answer.outcome;
    if (expiresAtMs === undefined || !ends.isTimeKnown) return;
    if (!this.#cluster.isCalmSince(loop.nowMs - sinceMs)) return;
    for (const { writeId } of live) {
      const write = history.write(writeId);
      if (write?.expiresAtMs !== undefined) write.expiresAtMs = Math.max(write.expiresAtMs, expiresAtMs);
    }
  }

  /** Scans the whole bucket, requesting each page from a random node and retrying failed pages. */
  async #scan(luck: SeededRandom): Promise<void> {
    const { scenario, trace, loop } = this.#cluster;
    const { r } = this.#options(luck, "get");
    const check = new ScanCheck(this.#cluster, r ?? scenario.readQuorum);
    let after: Uint8Array | undefined;
    for (let question = 1; question <= MAX_PAGES; question++) {
      const drawn = luck.fork("page", question);
      const promised = check.promised();
      const asked = { bucket: BUCKET, prefix: new Uint8Array(0), after, limit: 1 + drawn.below(3) };
      const request = { ...asked, shows: "records", options: { ...NO_OPTIONS, r } } as const;
      const answer = await this.#call(drawn, "page", (node) => node.page(request));
      const page = answer.kind === "answer" ? answer.outcome : undefined;
      trace.line(loop.nowMs, `${this.#name} page ${question}: ${page?.kind ?? answer.kind}`);
      if (page?.kind !== "page") {
        if (page !== undefined) this.#failedWith(page.code, "page");
        await this.#sleep(drawn.skewed(10, 500));
        continue;
      }
      check.page(page, promised);
      if (page.next === undefined) return check.ended();
      after = page.next;
    }
  }

  async #write(
    kind: "put" | "delete",
    key: string,
    { luck, id }: { luck: SeededRandom; id: string },
  ): Promise<void> {
    const { history, loop, scenario } = this.#cluster;
    const context = this.#contextFor(key, luck.fork("context"));
    const saw = context?.saw ?? [];
    const { expiry } = scenario;
    const share = this.#cluster.random.fork("share that expires", key).pick(EXPIRES);
    const expires = kind === "put" && expiry !== undefined && luck.fork("expires").chance(share);
    const timeToLive = expires ? timeToLiveOf(luck.fork("life"), expiry) : undefined;
    // A put without a context has observed nothing, whereas a delete without one makes the coordinator read
    // first.
    const seen = context?.coverage ?? (kind === "put" ? { vector: new Map(), loose: new Map() } : undefined);
    const operation: WriteOperation = {
      kind,
      id,
      key,
      invokedMs: loop.nowMs,
      seen,
      saw,
      readMs: context?.askedMs,
      attempts: 0,
      asked: new Set(),
      overMs: Infinity,
      outcome: "pending",
      answered: undefined,
      ttlMs: timeToLive?.ttlMs,
    };
    history.wrote(operation);
    const value = encodeValue({ id, key, saw }, luck.below(scenario.maxPadding + 1));
    const options = this.#options(luck, "put");
    const common = { bucket: BUCKET, key: utf8.encode(key), requestId: id, options };
    const invoke = (node: DynamoNode, attempt: Attempt): Promise<WriteResult> =>
      kind === "delete"
        ? node.delete({ ...common, ...attempt, context: context?.bytes })
        : node.put({
            ...common,
            ...attempt,
            context: context?.bytes ?? new Uint8Array(0),
            value: value.slice(),
            contentType: "text/plain",
            timeToLive,
          });
    await this.#attempt(operation, {
      luck,
      invoke,
      w: Math.max(options.w ?? scenario.writeQuorum, options.pw ?? 0),
    });
  }

  async #attempt(
    operation: WriteOperation,
    call: {
      luck: SeededRandom;
      invoke: (node: DynamoNode, attempt: Attempt) => Promise<WriteResult>;
      w: number;
    },
  ): Promise<void> {
    const { history, loop, marks, scenario, trace } = this.#cluster;
    const { kind, id, key } = operation;
    let maybeApplied = false;
    let failedContext: Uint8Array | undefined;
    for (let attempt = 1; attempt <= MAX_ATTEMPTS; attempt++) {
      const luck = call.luck.fork("attempt", attempt);
      if (attempt > 1) {
        marks.hit("request retried");
        this.#cluster.registry.retried(id);
      }
      operation.attempts += 1;
      // A delete without a context reads first.
      const reads = operation.seen === undefined;
      const promised = reads ? promisedDots(this.#cluster, key, scenario.readQuorum) : undefined;
      const invoke = (node: DynamoNode): Promise<WriteResult> =>
        call.invoke(node, { attempt, failedContext });
      const answer = await this.#call(luck, `${kind} ${id}`, invoke, operation);
      const outcome = answer.kind === "answer" ? answer.outcome : undefined;
      trace.line(loop.nowMs, `${this.#name} ${kind} ${id} of ${key}: ${outcome?.kind ?? answer.kind}`);
      if (outcome?.kind === "written") {
        operation.overMs = loop.nowMs + scenario.requestTimeoutMs;
        operation.outcome = "ok";
        operation.answeredMs = loop.nowMs;
        history.acknowledged += 1;
        operation.answered = coverageOf(outcome.context);
        operation.expiresAtMs = outcome.expiresAtMs;
        checkAcknowledgement(this.#cluster, operation, { w: call.w, promised });
        this.#keep(operation, outcome.context);
        return;
      }
      if (outcome?.kind === "failed") {
        this.#failedWith(outcome.code, `${kind} ${id}`);
        if (outcome.context.length > 0) {
          failedContext = outcome.context;
          this.#cluster.registry.named(key, coverageOf(outcome.context));
        }
      }
      maybeApplied ||= outcome === undefined ? answer.kind === "lost" : outcome.maybeApplied;
      if (outcome !== undefined && outcome.context.length > 0 && luck.chance(0.3))
        this.#keep(operation, outcome.context);
      if (luck.chance(0.3)) break;
      await this.#sleep(luck.skewed(1, 300));
    }
    operation.overMs = loop.nowMs + scenario.requestTimeoutMs;
    operation.outcome = maybeApplied ? "unknown" : "refused";
  }

  /**
   * Saves the context that a write returned, which covers the client's context and the write itself. A delete
   * without a context reads on the client's behalf, so a client that continues with its context counts as
   * having observed everything that it covers.
   */
  #keep({ key, saw, seen, id, kind }: WriteOperation, bytes: Uint8Array): void {
    if (bytes.length === 0) return;
    const coverage = coverageOf(bytes);
    const read =
      seen === undefined
        ? this.#cluster.registry.covered(key, coverage).map(({ writeId }) => writeId)
        : [...saw, ...(kind === "put" ? [id] : [])];
    const given = {
      key,
      bytes,
      coverage,
      saw: [...new Set(read)].filter((write) => write !== id || kind === "put"),
    };
    this.#contexts.set(key, given);
    this.#cluster.history.gave(given);
  }

  #contextFor(key: string, luck: SeededRandom): GivenContext | undefined {
    const { dropsContext, replaysContext } = this.#cluster.scenario;
    if (luck.chance(dropsContext)) return undefined;
    const old = luck.chance(replaysContext) ? this.#cluster.history.contextsOf(key) : [];
    if (old.length === 0) return this.#contexts.get(key);
    this.#cluster.marks.hit("old context sent");
    return luck.pick(old);
  }

  #options(luck: SeededRandom, kind: "get" | "put"): RequestOptions {
    const { readQuorum, writeQuorum, replicas, nodes, spares = [] } = this.#cluster.scenario;
    const n = Math.min(replicas, nodes.length - spares.length);
    const stray = luck.fork("options");
    const options = { r: undefined, w: undefined, pr: undefined, pw: undefined, timeoutMs: undefined };
    if (!stray.chance(0.15)) return options;
    const primaries = stray.chance(0.3);
    if (kind === "get")
      return { ...options, r: 1 + stray.below(n), pr: primaries ? stray.below(readQuorum + 1) : undefined };
    const w = writeQuorum + stray.below(n - writeQuorum + 1);
    return { ...options, w, pw: primaries ? stray.below(w + 1) : undefined };
  }

  #call<T>(
    luck: SeededRandom,
    what: string,
    invoke: (node: DynamoNode) => Promise<T>,
    write?: WriteOperation,
  ): Promise<Answer<T>> {
    const { hosts, scenario } = this.#cluster;
    const timeoutMs = scenario.requestTimeoutMs;
    const patienceMs = luck.chance(0.1) ? luck.between(1, timeoutMs) : timeoutMs * 3 + 5_000;
    const host = luck.pick(hosts);
    write?.asked.add(host.id);
    const call = { what: `${this.#name} ${what}`, timeoutMs, patienceMs, invoke };
    return callNode(this.#cluster, host, call, luck);
  }

  /** Checks an error code. These clients send only valid requests, so some errors must never occur. */
  #failedWith(code: string, what: string): void {
    if (code === "quorum_unreachable") this.#cluster.marks.hit("quorum unreachable");
    const { rings, changesRing, scenario } = this.#cluster;
    const wrong = ["invalid_context", "context_mismatch", "key_collision"];
    // A ring that was recovered after a lost majority may have fewer than N members.
    if (!scenario.faults.has("lost_majority")) wrong.push("invalid_quorum");
    if (!rings.wasLost && !changesRing) wrong.push("no_ring");
    if (wrong.includes(code)) this.#cluster.violated("wrongly_refused", `${what}: ${code}`);
  }

  #sleep(durationMs: number): Promise<void> {
    return new Promise((resolve) => this.#cluster.loop.after(durationMs, resolve));
  }
}
