import { deleteRange } from "../../../node/core/coordinator/scan/range.ts";
import type {
  DeleteRequest,
  RangeRequest,
  RangeResult,
  RequestError,
  ReadResult,
  RequestOptions,
  WriteResult,
} from "../../../node/core/coordinator/types.ts";
import { requestError } from "../../../node/core/coordinator/quorum/plan.ts";
import type { DynamoNode } from "../../../node/core/node.ts";
import { toStoredName } from "../../../node/core/version/item-name.ts";
import { emptyVectorClock, includes } from "../../../node/core/version/vector-clock.ts";
import { checkAcknowledgment } from "../checkers/acknowledgments.ts";
import { decodeContextClock } from "../checkers/contexts.ts";
import { checkFinalStates } from "../checkers/final-state.ts";
import { valueEffects, type Write } from "../checkers/key-history.ts";
import { type Page, type PageOrder, ScanChecker, scanOrder } from "../checkers/scans.ts";
import { checkRead, captureReadGuarantee } from "../checkers/reads.ts";
import type { Cluster } from "../cluster.ts";
import type { ExpiryScenario } from "../scenario.ts";
import { execute } from "../../support/virtual/world/execute.ts";
import type { SeededRandom } from "../../support/seeded-random.ts";
import { AttemptCounter } from "./attempt-counter.ts";
import { BUCKET, bucketAndKey, keyText, splitItem } from "./bucket.ts";
import { type CallResult, callNode } from "./client-link.ts";
import type { ReceivedContext, WriteOperation, ScheduledOperation } from "./history.ts";
import { ObservedKey } from "./observed-key.ts";
import type { Workload } from "./workload.ts";
import { encodeValue } from "./written-value.ts";

const MAX_ATTEMPTS = 3;
const KINDS = ["get", "get", "get", "put", "put", "put", "put", "delete"] as const;

/** What the clients of each workload do, and to which of the scenario's keys. */
const ROLES = {
  registers: { kinds: KINDS, uses: (key: string) => !isItem(key) },
  items: { kinds: [...KINDS, ...KINDS, "range", "range", "range", "deleteRange"], uses: isItem },
  expiry: { kinds: ["renew", "renew", "put"], uses: () => true },
  scans: { kinds: ["scan"], uses: () => true },
} as const;
type Role = keyof typeof ROLES;
/** A scan takes several requests, so its client pauses this many times as long as the others. */
const SCAN_PACE = 4;
const MAX_PAGES = 20;
/**
 * A client begins no scan after this time. While all nodes are sick, each page of a scan can time out after 6 s, so
 * a dozen scans would be taken for a hang (`Cluster.complete`).
 */
const LAST_SCAN_MS = 450_000;
const TTL_RATIOS = [1 / 3, 1] as const;
const NO_OPTIONS = { r: undefined, w: undefined, pr: undefined, pw: undefined, timeoutMs: undefined };
const utf8 = new TextEncoder();

const BOUNDS = [{}, {}, {}, { from: "b" }, { to: "ba" }, { prefix: "b" }];

/**
 * The workloads of keys and items with siblings. They share their keys and one history, so one key is put, renewed,
 * deleted and scanned at the same time. With the expiry workload, the puts of all of them can have a TTL.
 *
 * `recorded` contains the operations of all clients. If it is undefined, the clients generate their own.
 */
export function keyClients(
  cluster: Cluster,
  role: Role,
  recorded: readonly ScheduledOperation[] | undefined,
): Workload {
  const { clients, keys, workloads } = cluster.scenario;
  const count = { registers: clients, items: Math.min(clients, 3), expiry: 1, scans: 1 }[role];
  const first = 10 * Object.keys(ROLES).indexOf(role);
  const all = Array.from({ length: count }, (_, i) => new Client(cluster, first + i));
  return {
    run: async () => {
      await Promise.all(all.map((each) => (recorded === undefined ? each.run(role) : each.replay(recorded))));
    },
    check: async () => {
      if (role === "scans") return all[0]!.scan(cluster.random.fork("last scan"));
      // The other roles leave their keys to that of expiry, which uses all of them.
      const own = role === "expiry" || !workloads.includes("expiry") ? keys.filter(ROLES[role].uses) : [];
      checkFinalStates(cluster, own);
      for (const key of own) await observe(cluster, key).check();
    },
  };
}

function observe(cluster: Cluster, key: string): ObservedKey {
  return new ObservedKey(cluster, key, isItem(key) ? "items" : "registers");
}

function isItem(key: string): boolean {
  return splitItem(key).sort !== undefined;
}

function toPage(
  collection: { bucket: Uint8Array; key: Uint8Array },
  { items, next, unreadable }: Extract<RangeResult, { kind: "range" }>,
) {
  const records = items.map(({ sort, ...item }) => ({ ...toStoredName({ ...collection, sort }), ...item }));
  return { kind: "page", records, next, unreadable } as const;
}

function generateTimeToLive(random: SeededRandom, { maxTtlMs }: ExpiryScenario) {
  const ttlMs = 1_000 + random.below(maxTtlMs);
  return { ttlMs, maxAgeMs: random.pick([undefined, ttlMs, 3 * ttlMs]) };
}

/**
 * A client that reads, writes and deletes a few hot keys through random nodes and retries with the same
 * request ID. Depending on the scenario, it sends back the contexts that it received, omits them, or sends
 * `none` or stale ones. Its n-th operation depends only on the seed, the client and n.
 */
export class Client {
  readonly #cluster: Cluster;
  readonly #index: number;
  readonly #name: string;
  readonly #random: SeededRandom;
  /** The latest context for each key. */
  readonly #contexts = new Map<string, ReceivedContext>();

  constructor(cluster: Cluster, index: number) {
    this.#cluster = cluster;
    this.#index = index;
    this.#name = `c${index}`;
    this.#random = cluster.random.fork("client", index);
  }

  async replay(recorded: readonly ScheduledOperation[]): Promise<void> {
    for (const operation of recorded.filter(({ client }) => client === this.#index)) {
      await new Promise<void>((resolve) => this.#cluster.loop.at(operation.atMs, resolve));
      await this.#execute(operation.n, operation);
    }
  }

  async run(role: Role): Promise<void> {
    const { operationsPerClient, maxThinkMs, idleMs, expiry } = this.#cluster.scenario;
    const keys = this.#cluster.scenario.keys.filter(ROLES[role].uses);
    const pace = role === "scans" ? SCAN_PACE : 1;
    const count = Math.ceil(operationsPerClient / pace);
    const half = Math.ceil(count / 2);
    // Before an idle period and before the end, each key is read and then deleted with the context of that read, so
    // that there are tombstones to collect. Some seeds leave the values to expire instead.
    const cleansUp =
      idleMs !== undefined &&
      role !== "scans" &&
      (expiry === undefined || this.#cluster.random.fork("cleanup").chance(0.5));
    for (let n = 1; n <= count; n++) {
      const random = this.#random.fork(n);
      // One event per operation, as in a replay.
      await this.#cluster.sleep((n === half ? (idleMs ?? 0) : 0) + random.between(0, maxThinkMs * pace));
      if (role === "scans" && this.#cluster.loop.nowMs > LAST_SCAN_MS) return;
      const remaining = (n < half ? half - 1 : count) - n;
      if (cleansUp && remaining < Math.min(2 * keys.length, half - 4)) {
        const key = keys[(this.#index + (remaining >> 1)) % keys.length]!;
        await this.#execute(n, { kind: remaining % 2 === 1 ? "get" : "delete", key });
      } else await this.#execute(n, { kind: random.pick(ROLES[role].kinds), key: random.pick(keys) });
    }
  }

  async #execute(n: number, { kind, key }: Pick<ScheduledOperation, "kind" | "key">): Promise<void> {
    const { history, loop } = this.#cluster;
    history.operations.push({ client: this.#index, n, atMs: loop.nowMs, kind, key });
    const random = this.#random.fork(n, "does");
    if (kind === "get") await this.get(key, random);
    else if (kind === "renew") await this.#renew(key, random);
    else if (kind === "scan") await this.scan(random);
    else if (kind === "range") await this.#readRange(key, random);
    else if (kind === "deleteRange") await this.#deleteRange(key, random, `${this.#name}.${n}`);
    else await this.#write(kind, key, { random, id: `${this.#name}.${n}` });
  }

  /** Resolves to undefined if the client got no response. */
  async get(key: string, random: SeededRandom): Promise<ReadResult | undefined> {
    const { history, scenario, trace, loop } = this.#cluster;
    history.reads += 1;
    const options = this.#options(random, "get");
    const r = Math.max(options.r ?? scenario.readQuorum, options.pr ?? 0);
    const guarantee = captureReadGuarantee(this.#cluster, key, r);
    const response = await this.#call(random, "get", (node) =>
      observe(this.#cluster, key).get(node, options),
    );
    if (response.kind !== "response") return undefined;
    const { result } = response;
    trace.line(loop.nowMs, `${this.#name} get ${key}: ${result.kind}`);
    if (result.kind === "failed") {
      this.#checkErrorCode(result.code, `get ${key}`);
      return result;
    }
    const previousClock = this.#contexts.get(key)?.vectorClock;
    if (previousClock !== undefined && !includes(decodeContextClock(result.context), previousClock)) {
      history.staleReads += 1;
      this.#cluster.marks.hit("stale read");
    }
    const readContext = checkRead(this.#cluster, { key, r, result, guarantee });
    if (readContext !== undefined) {
      this.#contexts.set(key, readContext);
      history.recordContext(readContext);
    }
    return result;
  }

  /**
   * Reads the key and renews it. Every value that a read from R owners must see then has to live until the
   * returned expiry time. That is not required if a node was down or still marked down, because a fallback node
   * without the value may have responded.
   */
  async #renew(key: string, random: SeededRandom): Promise<void> {
    const { history, scenario, expiry, loop, marks } = this.#cluster;
    await this.get(key, random.fork("shown"));
    const sinceMs = loop.nowMs;
    const { ttlMs } = generateTimeToLive(random.fork("life"), scenario.expiry!);
    const guarantee = captureReadGuarantee(this.#cluster, key, scenario.readQuorum);
    const wereAllUp = this.#cluster
      .preferenceList(key)
      .owners.every((id) => this.#cluster.isConsideredUp(id));
    const live = guarantee.dots.filter(({ writeId }) => !expiry.mayHaveExpired(writeId));
    const request = { ...bucketAndKey(key), requestId: "", options: NO_OPTIONS, ttlMs };
    const observed = observe(this.#cluster, key);
    const renewal = observed.add({ id: "renewal", kind: "renewal", removes: [], effects: [], ttlMs });
    const response = await this.#call(random, `renew ${key}`, (node) =>
      observed.attempt(renewal, { node, options: NO_OPTIONS, number: 1 }, () =>
        execute(node, { op: "renew", ...request }),
      ),
    );
    if (response.kind !== "response" || response.result.kind !== "renewed") return;
    marks.hit("value renewed");
    const { expiresAtMs } = response.result;
    if (expiresAtMs === undefined || !expiry.isClusterTimeReliable) return;
    if (!this.#cluster.isStableFor(loop.nowMs - sinceMs)) return;
    if (!wereAllUp) return;
    for (const { writeId } of live) {
      const write = history.write(writeId);
      if (write?.expiresAtMs !== undefined) write.expiresAtMs = Math.max(write.expiresAtMs, expiresAtMs);
    }
  }

  /** Scans the whole bucket. */
  scan(random: SeededRandom): Promise<void> {
    const query = { bucket: BUCKET, prefix: new Uint8Array(0), projection: "records" } as const;
    return this.#readPages(random, scanOrder(this.#cluster), (node, page) =>
      execute(node, { op: "scan", ...query, ...page }),
    );
  }

  #readRange(item: string, random: SeededRandom): Promise<void> {
    const { range, order } = this.#pickRange(item, random, random.fork("reverse").chance(0.5));
    return this.#readPages(random, order, async (node, page) => {
      const result = await execute(node, { op: "range", ...range, ...page, projection: "records" });
      return result.kind === "failed" ? result : toPage(range, result);
    });
  }

  /** Picks a range of the item's collection. */
  #pickRange(item: string, random: SeededRandom, isReverse: boolean) {
    const { key } = splitItem(item);
    const bounds = random.fork("bounds").pick<{ from?: string; to?: string; prefix?: string }>(BOUNDS);
    const { from = "", to = "z", prefix = "" } = bounds;
    const keys = this.#cluster.scenario.keys.filter((name) => {
      const { key: own, sort } = splitItem(name);
      return own === key && sort !== undefined && sort >= from && sort < to && sort.startsWith(prefix);
    });
    const cursorOf = (name: string): Uint8Array => utf8.encode(splitItem(name).sort);
    const order: PageOrder = { name: isReverse ? "reverse range" : "range", keys, cursorOf };
    const encoded = Object.fromEntries(
      Object.entries(bounds).map(([name, bound]) => [name, utf8.encode(bound)]),
    );
    return { range: { ...bucketAndKey(key), ...encoded, isReverse }, order };
  }

  /** Requests each page from a random node, and retries failed pages. */
  async #readPages(
    random: SeededRandom,
    order: PageOrder,
    read: (
      node: DynamoNode,
      page: Pick<RangeRequest, "limit" | "options"> & { after: Uint8Array | undefined },
    ) => Promise<(Page & { kind: "page" }) | RequestError>,
  ): Promise<void> {
    const { scenario, trace, loop } = this.#cluster;
    const { r } = this.#options(random, "get");
    const checker = new ScanChecker(this.#cluster, r ?? scenario.readQuorum, order);
    let after: Uint8Array | undefined;
    for (let pageNumber = 1; pageNumber <= MAX_PAGES; pageNumber++) {
      const pageRandom = random.fork("page", pageNumber);
      const guarantee = checker.captureGuarantees();
      const request = { after, limit: 1 + pageRandom.below(3), options: { ...NO_OPTIONS, r } };
      const response = await this.#call(pageRandom, "page", (node) => read(node, request));
      const page = response.kind === "response" ? response.result : undefined;
      trace.line(loop.nowMs, `${this.#name} page ${pageNumber}: ${page?.kind ?? response.kind}`);
      if (page?.kind !== "page") {
        if (page !== undefined) this.#checkErrorCode(page.code, "page");
        await this.#cluster.sleep(pageRandom.skewed(10, 500));
        continue;
      }
      checker.checkPage(page, guarantee);
      if (page.next === undefined) return checker.checkComplete();
      after = page.next;
    }
  }

  /**
   * Runs the coordinator's range delete, whose read and deletes go to random nodes and are checked like any
   * others. The history records each delete with the context that the read returned, so a delete that removes
   * anything else is a violation.
   */
  async #deleteRange(item: string, random: SeededRandom, id: string): Promise<void> {
    const { loop, marks, scenario } = this.#cluster;
    const { range, order } = this.#pickRange(item, random, false);
    let contexts = new Map<string, ReceivedContext>();
    const operations = {
      range: async (request: RangeRequest): Promise<RangeResult> => {
        const checker = new ScanChecker(this.#cluster, scenario.readQuorum, order);
        const guarantees = checker.captureGuarantees();
        // The checker needs the values.
        const response = await this.#call(random, "page", (node) =>
          execute(node, { op: "range", ...request, projection: "records" }),
        );
        if (response.kind !== "response") return requestError("coordinator_lost", response.kind);
        const { result } = response;
        if (result.kind === "range") contexts = checker.checkPage(toPage(range, result), guarantees);
        return result;
      },
      delete: async (request: DeleteRequest): Promise<WriteResult> => {
        const key = keyText(request);
        const read = contexts.get(key);
        if (read !== undefined) {
          const write = { random: random.fork(key), id: `${id}.${splitItem(key).sort}` };
          await this.#write("delete", key, {
            ...write,
            fixed: { read, sent: request.context },
          });
          marks.hit("item deleted by a range delete");
        }
        return { kind: "written", context: new Uint8Array(0) };
      },
    };
    const request = {
      ...range,
      requestId: id,
      limit: 1 + random.fork("limit").below(4),
      options: NO_OPTIONS,
    };
    await deleteRange(
      request,
      operations,
      {
        clock: { monotonicMs: () => loop.nowMs },
        clusterTimeMs: () => this.#cluster.expiry.timeMs,
        settings: scenario,
      },
      () => 1,
    );
  }

  /** `fixed` replaces the client's choice of a context: what it has read, and what it sends. */
  async #write(
    kind: "put" | "delete",
    key: string,
    {
      random,
      id,
      fixed,
    }: { random: SeededRandom; id: string; fixed?: { read: ReceivedContext; sent: Uint8Array | undefined } },
  ): Promise<void> {
    const { history, loop, scenario } = this.#cluster;
    const context = fixed?.read ?? this.#contextFor(key, random.fork("context"));
    const observedIds = context?.observedIds ?? [];
    const { expiry } = scenario;
    const ttlRatio = this.#cluster.random.fork("share that expires", key).pick(TTL_RATIOS);
    const expires = kind === "put" && expiry !== undefined && random.fork("expires").chance(ttlRatio);
    const timeToLive = expires ? generateTimeToLive(random.fork("life"), expiry) : undefined;
    const operation: WriteOperation = {
      kind,
      id,
      key,
      invokedMs: loop.nowMs,
      sentContext: context?.vectorClock,
      observedIds,
      attempts: 0,
      contactedNodes: new Set(),
      status: "pending",
      ackContext: undefined,
      ttlMs: timeToLive?.ttlMs,
    };
    history.recordWrite(operation);
    const value = encodeValue({ id, key, observedIds }, random.below(scenario.maxPadding + 1));
    const options = this.#options(random, "put");
    const common = {
      ...bucketAndKey(key),
      requestId: id,
      options,
      context: fixed === undefined ? context?.bytes : fixed.sent,
      firstSentMs: random.fork("stamp").chance(0.8) ? Math.floor(this.#cluster.expiry.timeMs) : undefined,
    };
    const observed = observe(this.#cluster, key);
    const effects = kind === "put" ? valueEffects(id) : [];
    const write = observed.add({
      id,
      kind,
      removes: [],
      effects,
      ...timeToLive,
      context: context?.shown,
      firstSentMs: common.firstSentMs,
    });
    const invoke = (node: DynamoNode, attempt: number): Promise<WriteResult> =>
      observed.attempt(write, { node, options, number: attempt }, () =>
        kind === "delete"
          ? execute(node, { op: "delete", ...common, attempt })
          : execute(node, {
              op: "put",
              ...common,
              attempt,
              value: value.slice(),
              contentType: "text/plain",
              timeToLive,
            }),
      );
    await this.#attempt(operation, {
      random,
      write,
      invoke,
      w: Math.max(options.w ?? scenario.writeQuorum, options.pw ?? 0),
    });
  }

  async #attempt(
    operation: WriteOperation,
    call: {
      random: SeededRandom;
      write: Write;
      invoke: (node: DynamoNode, attempt: number) => Promise<WriteResult>;
      w: number;
    },
  ): Promise<void> {
    const { history, loop, marks, trace } = this.#cluster;
    const { kind, id, key } = operation;
    let maybeApplied = false;
    const counter = new AttemptCounter(this.#cluster.scenario);
    // A first attempt can be delayed in transit, for example by a proxy, and then arrives second.
    const delayed = call.random.fork("delayed").chance(0.05) ? counter.next() : undefined;
    for (let arrival = 1; arrival <= MAX_ATTEMPTS; arrival++) {
      const attempt = delayed !== undefined && arrival === 2 ? delayed : counter.next();
      const random = call.random.fork("attempt", attempt.ordinal);
      if (attempt.isRetry) {
        marks.hit("request retried");
        this.#cluster.registry.onRetry(id);
      }
      operation.attempts += 1;
      const response = await this.#call(
        random,
        `${kind} ${id}`,
        (node) => call.invoke(node, attempt.number),
        operation,
      );
      counter.onResult(attempt, response);
      const result = response.kind === "response" ? response.result : undefined;
      const label = `${this.#name} ${kind} ${id} of ${key}, attempt ${attempt.number}`;
      trace.line(loop.nowMs, `${label}: ${result?.kind ?? response.kind}`);
      if (result?.kind === "written") {
        const isRepeat = operation.status === "ok";
        if (!isRepeat) history.acknowledged += 1;
        operation.status = "ok";
        operation.ackContext = decodeContextClock(result.context);
        operation.expiresAtMs ??= result.expiresAtMs;
        checkAcknowledgment(this.#cluster, operation, { w: call.w, isRepeat });
        this.#saveContext(operation, call.write, result.context);
        // The response may get lost on its way from the node, which has made its promise all the same.
        if (!(delayed !== undefined && arrival === 1) && !random.fork("lost").chance(0.12)) break;
      } else {
        if (result !== undefined) this.#checkErrorCode(result.code, `${kind} ${id}`);
        if (result !== undefined && result.context.length > 0) {
          this.#cluster.registry.onFailedWrite(key, id, decodeContextClock(result.context));
          if (random.chance(0.3)) this.#saveContext(operation, call.write, result.context);
        }
        maybeApplied ||= result === undefined ? response.kind === "no_response" : result.maybeApplied;
        if (random.chance(0.3)) break;
      }
      await this.#cluster.sleep(random.skewed(1, 300));
    }
    if (operation.status !== "ok") operation.status = maybeApplied ? "unknown" : "rejected";
  }

  /**
   * Saves the context that a write returned, which covers the client's context and the write itself. A write
   * without a context reads on the client's behalf, so a client that continues with its context counts as
   * having observed everything that it covers.
   */
  #saveContext(
    { key, observedIds, sentContext, id, kind }: WriteOperation,
    { context }: Write,
    bytes: Uint8Array,
  ): void {
    if (bytes.length === 0) return;
    const vectorClock = decodeContextClock(bytes);
    const coveredIds =
      sentContext === undefined
        ? this.#cluster.registry.covered(key, vectorClock).map(({ writeId }) => writeId)
        : [...observedIds, ...(kind === "put" ? [id] : [])];
    const received = {
      key,
      bytes,
      vectorClock,
      observedIds: [...new Set(coveredIds)].filter((write) => write !== id || kind === "put"),
      shown: { ids: [...(context?.ids ?? []), id], readMs: context?.readMs },
    };
    this.#contexts.set(key, received);
    this.#cluster.history.recordContext(received);
  }

  #contextFor(key: string, random: SeededRandom): ReceivedContext | undefined {
    const { dropsContext, replaysContext } = this.#cluster.scenario;
    if (random.chance(dropsContext)) {
      const none = {
        key,
        bytes: new Uint8Array(0),
        vectorClock: emptyVectorClock,
        observedIds: [],
        shown: { ids: [] },
      };
      return random.fork("none").pick([undefined, none]);
    }
    const pastContexts = random.chance(replaysContext) ? this.#cluster.history.contextsOf(key) : [];
    if (pastContexts.length === 0) return this.#contexts.get(key);
    this.#cluster.marks.hit("stale context sent");
    return random.pick(pastContexts);
  }

  #options(random: SeededRandom, kind: "get" | "put"): RequestOptions {
    const { readQuorum, writeQuorum, replicas, nodes, unjoinedNodes = [] } = this.#cluster.scenario;
    const n = Math.min(replicas, nodes.length - unjoinedNodes.length);
    const optionsRandom = random.fork("options");
    const options = { r: undefined, w: undefined, pr: undefined, pw: undefined, timeoutMs: undefined };
    if (!optionsRandom.chance(0.15)) return options;
    const requiresOwners = optionsRandom.chance(0.3);
    if (kind === "get")
      return {
        ...options,
        r: 1 + optionsRandom.below(n),
        pr: requiresOwners ? optionsRandom.below(readQuorum + 1) : undefined,
      };
    const w = writeQuorum + optionsRandom.below(n - writeQuorum + 1);
    return requiresOwners
      ? { ...options, w, pw: optionsRandom.below(w + 1), pr: readQuorum }
      : { ...options, w };
  }

  #call<T>(
    random: SeededRandom,
    label: string,
    invoke: (node: DynamoNode) => Promise<T>,
    write?: WriteOperation,
  ): Promise<CallResult<T>> {
    const { hosts, scenario } = this.#cluster;
    const timeoutMs = scenario.requestTimeoutMs;
    const clientTimeoutMs = random.chance(0.1) ? random.between(1, timeoutMs) : timeoutMs * 3 + 5_000;
    const host = random.pick(hosts);
    write?.contactedNodes.add(host.id);
    const call = { label: `${this.#name} ${label}`, timeoutMs, clientTimeoutMs, invoke };
    return callNode(this.#cluster, host, call, random);
  }

  /** Checks an error code. These clients send only valid requests, so some errors must never occur. */
  #checkErrorCode(code: string, label: string): void {
    if (code === "quorum_unreachable") this.#cluster.marks.hit("quorum unreachable");
    if (code === "too_many_siblings") this.#cluster.marks.hit("limit of siblings reached");
    const { rings, changesRing, hasHadDisaster } = this.#cluster;
    const unexpectedCodes = ["invalid_context", "context_mismatch", "key_collision"];
    // After a disaster, the ring may have fewer than N members.
    if (!hasHadDisaster) unexpectedCodes.push("invalid_quorum");
    if (!rings.wasAnyStoreLost && !changesRing) unexpectedCodes.push("no_ring");
    if (unexpectedCodes.includes(code))
      this.#cluster.reportViolation("wrongly_rejected", `${label}: ${code}`);
  }
}
