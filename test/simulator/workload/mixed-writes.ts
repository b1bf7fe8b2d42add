import type {
  ReadResult,
  RenewResult,
  RequestOptions,
  VisibleSibling,
  WriteResult,
} from "../../../node/core/coordinator/types.ts";
import type { DynamoNode } from "../../../node/core/node.ts";
import type { DocumentOperation } from "../../../node/core/version/document-update.ts";
import { DOCUMENT_CONTENT_TYPE } from "../../../node/core/version/document.ts";
import { MAX_TIME_ERROR_MS } from "../checkers/expiry.ts";
import {
  type Attempt,
  checkMixedWrites,
  type Element,
  type Read,
  type Write,
} from "../checkers/mixed-writes.ts";
import type { Cluster } from "../cluster.ts";
import type { SeededRandom } from "../world/seeded-random.ts";
import type { SimulatedHost } from "../world/simulated-host.ts";
import { WALL_ORIGIN_MS } from "../world/skewed-clock.ts";
import { bucketAndKey, DOCUMENT_PREFIX, LATEST_PREFIX, LWW_PREFIX } from "./bucket.ts";
import { callNode } from "./client-link.ts";
import { inBursts, type Workload } from "./workload.ts";

type Operation = "get" | "update" | "update with TTL" | "renew" | `${"" | "read and "}${"put" | "delete"}`;

/** What the clients of a key do: at least `count` of the `operations`, and then one of the `last`. */
interface Mix {
  readonly count: number;
  readonly operations: readonly Operation[];
  readonly last?: readonly Operation[];
}

/** A delete or a put can explain almost any result, so most keys get only some kinds of operation. */
const MIXES: readonly Mix[] = [
  { count: 2, operations: ["update", "update", "put", "read and put", "read and put"] },
  { count: 2, operations: ["update", "update", "delete", "read and delete"] },
  { count: 2, operations: ["update", "update", "renew"] },
  { count: 2, operations: ["update", "update with TTL", "renew", "get"] },
  { count: 7, operations: ["update"], last: ["read and put", "read and delete"] },
  {
    count: 3,
    operations: [
      "get",
      "update",
      "update with TTL",
      "renew",
      "put",
      "read and put",
      "delete",
      "read and delete",
    ],
  },
];

const KEYS_PER_BURST = 6;
const MAX_ATTEMPTS = 3;
const MAX_DELAY_MS = 3_000;
const FINAL_TIMEOUT_MS = 8_000;
const HOUR_MS = 3_600_000;
/** A value is swept during the run, expires during the run unless it is renewed, or outlives the run. */
const LIFETIMES = [
  { ttlMs: 1_000, maxAgeMs: 3_000 },
  { ttlMs: 40_000, maxAgeMs: 6 * HOUR_MS },
  { ttlMs: 2 * HOUR_MS, maxAgeMs: 6 * HOUR_MS },
  { ttlMs: 2 * HOUR_MS, maxAgeMs: 6 * HOUR_MS },
];
const DEFAULTS = { r: undefined, w: undefined, pr: undefined, pw: undefined, timeoutMs: undefined };

/**
 * Clients put, update, renew, delete and get the same document at once, as a key or an item, in both kinds of
 * bucket. Later writes hide what went wrong before, so there are many keys with a few operations each.
 */
export class MixedWrites implements Workload {
  readonly #cluster: Cluster;
  readonly #keys: readonly KeyClients[];

  constructor(cluster: Cluster) {
    this.#cluster = cluster;
    this.#keys = Array.from({ length: 2 * KEYS_PER_BURST }, (_, i) => {
      const random = cluster.random.fork("mixed writes", i);
      // Updates in a Redis database are conditional writes.
      const lwwPrefix = cluster.scenario.hasLatestBucket === true && i % 3 > 0 ? LATEST_PREFIX : LWW_PREFIX;
      const key = `${random.pick([DOCUMENT_PREFIX, lwwPrefix])}-mixed`;
      return new KeyClients(cluster, random.chance(0.3) ? `${key}/${i}` : `${key}${i}`, random);
    });
  }

  async run(): Promise<void> {
    let started = 0;
    await inBursts(this.#cluster, async (burstMs) => {
      const earlier = this.#keys.slice(0, started);
      const fresh = this.#keys.slice(started, (started += KEYS_PER_BURST));
      await Promise.all([
        ...earlier.map((each) => each.resume()),
        ...fresh.map((each) => each.start(burstMs)),
      ]);
    });
  }

  async check(): Promise<void> {
    await Promise.all(this.#keys.map((each) => each.check()));
  }
}

type Result = ReadResult | WriteResult | RenewResult;
type Send = (
  node: DynamoNode,
  retry: { attempt: number; firstSentMs: number | undefined; previousAttemptContext?: Uint8Array },
) => Promise<Result>;

/** The clients of one key. They record what they observe for checkers/mixed-writes.ts. */
class KeyClients {
  readonly #cluster: Cluster;
  readonly #key: string;
  readonly #random: SeededRandom;
  readonly #mix: Mix;
  readonly #lifetime: Partial<(typeof LIFETIMES)[number]>;
  readonly #options: RequestOptions;
  /** Whether updates apply only to an existing document, as for a session, or create one with the key's lifetime. */
  readonly #creation: "never" | "with lifetime" | "without lifetime";
  /** Receives half of the requests, because a counter gets busy through one coordinator. */
  readonly #usualHost: SimulatedHost;
  readonly #writes: Write[] = [];
  readonly #reads: Read[] = [];
  readonly #contexts = new Map<Read, Uint8Array>();
  /** For each write, sends one more attempt. */
  readonly #repeats: (() => Promise<unknown>)[] = [];
  #operationCount = 0;

  constructor(cluster: Cluster, key: string, random: SeededRandom) {
    const { nodes, replicas } = cluster.scenario;
    cluster.keys.add(key);
    this.#cluster = cluster;
    this.#key = key;
    this.#random = random;
    this.#mix = random.pick(MIXES);
    this.#lifetime =
      this.#mix.operations.includes("renew") || random.chance(0.3) ? random.pick(LIFETIMES) : {};
    const majority = Math.floor(Math.min(replicas, nodes.length) / 2) + 1;
    const isStrict = !cluster.changesRing && random.chance(0.6);
    this.#options = isStrict ? { ...DEFAULTS, pr: majority, pw: majority } : DEFAULTS;
    this.#creation = random.pick(["never", "with lifetime", "without lifetime"] as const);
    this.#usualHost = random.pick(cluster.hosts);
  }

  /** Usually puts a first value. The other operations then start together, or spread over seconds. */
  async start(burstMs: number): Promise<void> {
    const random = this.#random;
    await this.#cluster.sleep(random.between(0, burstMs));
    const { count, operations, last } = this.#mix;
    // The first put's retries, if it has any, race with the others.
    const first = (this.#creation === "never" || random.chance(0.75)) && this.#operate("put", 0);
    await Promise.race([first, this.#cluster.sleep(random.between(0, 1_000))]);
    const spanMs = random.pick([2, 100, 2_000]);
    const others = Array.from({ length: count + random.below(2) }, () =>
      this.#operate(random.pick(operations), random.between(0, spanMs)),
    );
    await Promise.all([first, ...others]);
    if (last !== undefined) await this.#operate(random.pick(last), 0);
  }

  /** Comes back to the key after GC and the sweep may have purged it, with a very late retry or a new request. */
  async resume(): Promise<void> {
    const random = this.#random;
    if (this.#repeats.length > 0 && random.chance(0.5)) await random.pick(this.#repeats)();
    if (random.chance(0.5)) await this.#operate(random.pick(this.#mix.operations), random.between(0, 2_000));
  }

  /** Reads the key from all of its owners, and checks its history. The cluster must have converged. */
  async check(): Promise<void> {
    const { hosts, loop, marks, scenario, settings } = this.#cluster;
    const r = this.#cluster.preferenceList(this.#key).owners.length;
    const options = { ...DEFAULTS, r, pr: r, timeoutMs: FINAL_TIMEOUT_MS };
    const { node } = hosts.find((host) => host.node?.ring.isMember() === true)!;
    const startMs = loop.nowMs;
    const result = await node!.get({ ...bucketAndKey(this.#key), requestId: "", options });
    if (result.kind === "read") {
      marks.hit("mixed writes checked");
      this.#record(result, { label: "the final get", startMs, isFinal: true, update: undefined });
    }
    const hasLostData = hosts.some(({ id }) => this.#cluster.dataLossMs(id) !== undefined);
    const violations = checkMixedWrites({
      ...settings,
      isLww: !this.#key.startsWith(DOCUMENT_PREFIX),
      quorumsOverlap: this.#options.pr !== undefined && !hasLostData,
      clockErrorMs: scenario.faults.has("wall_jump") ? Infinity : MAX_TIME_ERROR_MS,
      writes: this.#writes,
      reads: this.#reads,
    });
    for (const { kind, detail } of violations) this.#cluster.reportViolation(kind, `${this.#key}, ${detail}`);
  }

  async #operate(operation: Operation, delayMs: number): Promise<void> {
    const id = String(this.#operationCount++);
    const random = this.#random.fork("operation", id);
    await this.#cluster.sleep(delayMs);
    if (operation === "get") return this.#get(id, random);
    if (operation.startsWith("update")) return this.#update(id, operation === "update with TTL", random);
    let context: Read | undefined;
    if (operation.startsWith("read")) {
      if (this.#contexts.size === 0 || random.chance(0.7)) await this.#get(id, random.fork("get"));
      context = [...this.#contexts.keys()].at(-1);
      if (random.chance(0.5)) await this.#operate("update", 0);
      await this.#cluster.sleep(random.skewed(0.1, 2_000));
    }
    // Random times alone rarely put two requests within one round trip.
    const rival = id !== "0" && random.chance(0.5) && this.#operate("update", random.skewed(0.01, 10));
    if (operation === "renew") await this.#renew(id, random);
    else if (operation.endsWith("put")) await this.#put(id, context, random);
    else await this.#delete(id, context, random);
    await rival;
  }

  async #get(id: string, random: SeededRandom): Promise<void> {
    await this.#call(`get ${id}`, undefined, random, (node) => node.get(this.#request(id)));
  }

  #put(id: string, context: Read | undefined, random: SeededRandom): Promise<void> {
    const json: Document = { ...COMMON_CONTENT, fields: { [id]: true }, status: id };
    const put = {
      ...this.#request(id),
      context: (context && this.#contexts.get(context)) ?? new Uint8Array(0),
      value: new TextEncoder().encode(JSON.stringify(json)),
      contentType: "application/json",
      timeToLive: this.#lifetime,
    };
    const adds: Element[] = [`field ${id}`, `status ${id}`];
    return this.#write({ id, kind: "put", context, adds, ...this.#lifetime }, random, (node, retry) =>
      node.put({ ...put, ...retry }),
    );
  }

  #delete(id: string, context: Read | undefined, random: SeededRandom): Promise<void> {
    const request = { ...this.#request(id), context: context && this.#contexts.get(context) };
    return this.#write({ id, kind: "delete", context, adds: [] }, random, (node, retry) =>
      node.delete({ ...request, ...retry }),
    );
  }

  #renew(id: string, random: SeededRandom): Promise<void> {
    const ttlMs = random.pick([3, 4]) * HOUR_MS;
    return this.#write({ id, kind: "renew", adds: [], ttlMs }, random, (node) =>
      node.renew({ ...this.#request(id), ttlMs }),
    );
  }

  /** Each update adds its own power of 4, so each digit of the total says how often one of them has counted. */
  #update(id: string, hasTtl: boolean, random: SeededRandom): Promise<void> {
    const adds: Element[] = [`field ${id}`, `increment ${id}`];
    const operations: DocumentOperation[] = [
      { op: "set", path: ["fields", id], value: "true" },
      { op: "increment", path: ["total"], by: 4n ** BigInt(id) },
    ];
    if (random.chance(0.5)) {
      adds.push(`status ${id}`);
      operations.push({ op: "set", path: ["status"], value: JSON.stringify(id) });
    }
    if (random.chance(0.2)) operations.push({ op: "set", path: ["steps"], value: JSON.stringify(STEPS) });
    const member = this.#reads.at(-1)?.elements.find((each) => each.startsWith("member"));
    const removes = random.chance(0.4) ? member : undefined;
    if (removes !== undefined)
      operations.push({ op: "remove", path: ["tags"], members: [removes.split(" ")[1]!] });
    else if (random.chance(0.5)) {
      adds.push(`member ${id}`);
      operations.push({ op: "add", path: ["tags"], members: [id] });
    }
    const keepsTtl = !hasTtl && this.#creation === "with lifetime";
    const timeToLive = keepsTtl ? this.#lifetime : { ttlMs: hasTtl ? this.#lifetime.ttlMs : undefined };
    // The context of a read that found the value means the same as `ifExists`.
    const ifExists = this.#creation === "never";
    const found = this.#reads.find(({ elements }) => elements.length > 0);
    const context = ifExists && found && random.chance(0.5) ? this.#contexts.get(found) : undefined;
    const update = {
      ...this.#request(id),
      operations,
      timeToLive,
      keepsTtl,
      context,
      ifExists: ifExists && !context,
    };
    const fields = { id, kind: "update", adds, removes, ifExists, keepsTtl, ...timeToLive } as const;
    return this.#write(fields, random, (node, { attempt, firstSentMs }) =>
      node.update({ ...update, attempt, firstSentMs }),
    );
  }

  /** Retries until an attempt succeeds. Some responses are lost, and some first attempts arrive after a retry. */
  async #write(
    fields: Omit<Write, "isStamped" | "startMs" | "attempts">,
    random: SeededRandom,
    send: Send,
  ): Promise<void> {
    const isStamped = random.fork("stamp").chance(0.75);
    const write: Write = { ...fields, isStamped, startMs: this.#cluster.loop.nowMs, attempts: [] };
    const firstSentMs = isStamped
      ? Math.floor(this.#cluster.expiry.timeMs - random.skewed(1, 2_000))
      : undefined;
    this.#writes.push(write);
    let previousAttemptContext: Uint8Array | undefined;
    const sendAttempt = async (attempt: number): Promise<boolean> => {
      if (attempt > 1) this.#cluster.registry.onRetry(this.#request(write.id).requestId);
      const retry = {
        attempt,
        firstSentMs,
        ...(attempt > 1 && previousAttemptContext && { previousAttemptContext }),
      };
      const context = write.context === undefined ? "" : ` after ${write.context.label}`;
      const label = `${write.kind} ${write.id}${context} (attempt ${attempt})`;
      const result = await this.#call(
        label,
        write,
        random.fork("attempt", attempt),
        (node) => send(node, retry),
        attempt,
      );
      if (result?.kind === "failed" && result.context.length > 0) previousAttemptContext = result.context;
      return result !== undefined && (result.kind !== "failed" || FINAL_ERRORS.has(result.code));
    };
    const delayed =
      random.chance(0.15) && this.#cluster.sleep(random.between(0, MAX_DELAY_MS)).then(() => sendAttempt(1));
    let attempt = delayed ? 1 : 0;
    while (attempt < MAX_ATTEMPTS) {
      const isDone = await sendAttempt(++attempt);
      if (isDone && !random.chance(0.2)) break;
      await this.#cluster.sleep(random.skewed(1, MAX_DELAY_MS));
    }
    this.#repeats.push(() => sendAttempt(++attempt));
    await delayed;
  }

  /** Returns the response, unless the client has given up. It is recorded either way. */
  async #call(
    label: string,
    write: Write | undefined,
    random: SeededRandom,
    send: (node: DynamoNode) => Promise<Result>,
    number = 1,
  ): Promise<Result | undefined> {
    const { hosts, loop, scenario, trace } = this.#cluster;
    const host = random.chance(0.5) ? this.#usualHost : random.pick(hosts);
    const startMs = loop.nowMs;
    const attempt: Attempt = { number, startMs, endMs: Infinity, outcome: "unknown" };
    write?.attempts.push(attempt);
    const invoke = async (node: DynamoNode): Promise<Result> => {
      const result = await send(node);
      attempt.endMs = loop.nowMs;
      if (result.kind === "failed") attempt.outcome = result.maybeApplied ? "unknown" : "refused";
      else attempt.outcome = "applied";
      if (result.kind === "read") this.#record(result, { label, startMs, isFinal: false, update: write });
      else if (result.kind !== "failed" && result.expiresAtMs !== undefined)
        attempt.expiresAtMs = result.expiresAtMs - WALL_ORIGIN_MS;
      const summary = `${this.#key}, ${label} on ${host.id.slice(-2)} from ${startMs.toFixed(3)}`;
      trace.line(loop.nowMs, `${summary}: ${describe(result)}`);
      if (result.kind === "failed" && INVALID_REQUEST_ERRORS.has(result.code))
        this.#cluster.reportViolation("wrongly_rejected", `${summary}: ${result.message}`);
      return result;
    };
    const timeoutMs = scenario.requestTimeoutMs;
    const clientTimeoutMs = random.chance(0.1) ? random.skewed(1, timeoutMs) : 3 * timeoutMs + 5_000;
    const call = { label: `${this.#key}, ${label}`, timeoutMs, clientTimeoutMs, invoke };
    const response = await callNode(this.#cluster, host, call, random);
    if (response.kind === "not_connected") Object.assign(attempt, { endMs: startMs, outcome: "refused" });
    return response.kind === "response" ? response.result : undefined;
  }

  #record(
    { siblings, context }: Extract<ReadResult, { kind: "read" }>,
    request: Pick<Read, "label" | "startMs" | "isFinal" | "update">,
  ): void {
    const read = { ...request, endMs: this.#cluster.loop.nowMs, ...parse(siblings) };
    this.#reads.push(read);
    if (context.length > 0) this.#contexts.set(read, context);
  }

  #request(id: string) {
    return { ...bucketAndKey(this.#key), requestId: `${this.#key}.${id}`, options: this.#options };
  }
}

const FINAL_ERRORS: ReadonlySet<string> = new Set(["key_not_found", "not_renewable", "outcome_unknown"]);
const INVALID_REQUEST_ERRORS: ReadonlySet<string> = new Set([
  "wrong_type",
  "out_of_range",
  "record_too_large",
  "invalid_context",
  "invalid_ttl",
]);

/** Fields, statuses and tags are the IDs of the operations that wrote them. */
interface Document {
  readonly fields?: Readonly<Record<string, true>>;
  readonly status?: string;
  readonly total?: number;
  readonly tags?: readonly string[];
  readonly user?: string;
  readonly steps?: readonly string[];
  readonly notes?: readonly never[];
}

const STEPS = ["mix", "bake", "cool"];
const COMMON_TAG = "common";
const COMMON_CONTENT = { user: "ada", tags: [COMMON_TAG], steps: STEPS, notes: [] };

function parse(
  siblings: readonly VisibleSibling[],
): Omit<Read, "label" | "startMs" | "endMs" | "isFinal" | "update"> {
  const documents = siblings.map(({ value }): Document => JSON.parse(new TextDecoder().decode(value)));
  const altered = documents.find(
    ({ steps = STEPS, user, notes }) =>
      steps.join() !== STEPS.join() || (user !== undefined && notes?.length !== 0),
  );
  const latest = (time: keyof VisibleSibling["lifetime"]): number =>
    Math.max(...siblings.map(({ lifetime }) => lifetime[time])) - WALL_ORIGIN_MS;
  return {
    isDocument: siblings.some(({ contentType }) => contentType === DOCUMENT_CONTENT_TYPE),
    elements: documents.flatMap(listElements),
    hasCommonContent: documents.some(({ user, tags }) => user !== undefined && tags?.includes(COMMON_TAG)),
    alteredJson: altered && `it returns ${JSON.stringify(altered)}`,
    expiresAtMs: latest("expiresAtMs"),
    renewableUntilMs: latest("renewableUntilMs"),
  };
}

function listElements({ fields = {}, status, total = 0, tags = [] }: Document): Element[] {
  const digits = total.toString(4).split("").reverse();
  return [
    ...Object.keys(fields).map((id): Element => `field ${id}`),
    ...(status === undefined ? [] : [`status ${status}` as const]),
    ...digits.flatMap((times, id) => Array.from({ length: Number(times) }, (): Element => `increment ${id}`)),
    ...tags.filter((tag) => tag !== COMMON_TAG).map((id): Element => `member ${id}`),
  ];
}

function describe(result: Result): string {
  if (result.kind === "failed") return `${result.code}${result.maybeApplied ? ", maybe applied" : ""}`;
  if (result.kind !== "read")
    return `${result.kind}, expires at ${(result.expiresAtMs ?? Infinity) - WALL_ORIGIN_MS}`;
  const { elements, hasCommonContent, expiresAtMs, renewableUntilMs } = parse(result.siblings);
  const content = [...(hasCommonContent ? ["common content"] : []), ...elements].join(", ");
  return content === "" ? "not found" : `${content}; expires at ${expiresAtMs}, at most ${renewableUntilMs}`;
}
