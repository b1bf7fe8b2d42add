import type {
  ReadResult,
  RenewResult,
  UpdateRequest,
  WriteResult,
} from "../../../node/core/coordinator/types.ts";
import { prepareUpdate } from "../../../node/core/coordinator/update.ts";
import { isError } from "../../../node/core/errors.ts";
import type { DynamoNode } from "../../../node/core/node.ts";
import { recordLimits } from "../../../node/core/version/limits.ts";
import { NO_RANK } from "../../../node/core/version/rank.ts";
import type { DocumentRequest } from "../checkers/document-executions.ts";
import { RENEWAL_FACTOR } from "../checkers/key-history.ts";
import type { Cluster } from "../cluster.ts";
import { execute } from "../../support/virtual/world/execute.ts";
import type { SeededRandom } from "../../support/seeded-random.ts";
import { simulatedHash } from "../../support/virtual/world/simulated-hash.ts";
import { AttemptCounter, type NumberedAttempt } from "./attempt-counter.ts";
import { bucketAndKey, DOCUMENT_PREFIX } from "./bucket.ts";
import { type CallResult, callNode } from "./client-link.ts";
import { DocumentHistory } from "./document-history.ts";
import { DocumentRequests, unset, type UpdateChange } from "./document-requests.ts";
import { ObservedKey } from "./observed-key.ts";
import { allOf, inBursts, type Workload } from "./workload.ts";

/**
 * The probabilities that an operation removes something, that a request is a put or delete, that an update has
 * `if_exists`, that a write has a TTL, that a request is a renewal, and that it is a retry across a network partition.
 */
type Mix = Partial<Record<"removes" | "ends" | "ifExists" | "ttls" | "renewals" | "retries", number>> & {
  readonly ttlsMs?: readonly number[];
};

/** By the kind of document, which is the last word of its key. */
const MIXES: Readonly<Record<string, Mix>> = {
  counting: {},
  removing: { removes: 0.3, ifExists: 0.1 },
  replaced: { removes: 0.15, ends: 0.3, ifExists: 0.3 },
  deleted: { ends: 0.7 },
  expiring: { removes: 0.15, ifExists: 0.2, ttls: 1, renewals: 0.15 },
  session: { removes: 0.1, ends: 0.25, ifExists: 0.7, ttls: 0.9, renewals: 0.135 },
};

/** The kinds for `DocumentClients.takeTurns`. Each aims at a race that the others rarely reach. */
export const SPLIT_MIXES: Readonly<Record<string, Mix>> = {
  retried: { retries: 0.5 },
  rewritten: { removes: 0.3, ends: 0.2, retries: 0.4 },
  renewed: { ends: 0.25, ifExists: 0.8, ttls: 1, ttlsMs: [600_000], renewals: 0.35 },
  recreated: { ttls: 1, ttlsMs: [100, 100, 100, 600_000] },
};

const CLIENTS = 3;
const REQUESTS_PER_HALF = 7;
const MAX_ATTEMPTS = 3;
const TTLS_MS = [100, 300, 1_000, 3_000, 60_000, 600_000];
const DEFAULTS = { r: undefined, w: undefined, pr: undefined, pw: undefined, timeoutMs: undefined };
const FINAL_ERRORS = ["outcome_unknown", "key_not_found", "precondition_failed"];
const WRONG_ERRORS = ["wrong_type", "out_of_range", "record_too_large", "wrong_bucket_kind", "invalid_ttl"];

/** The documents workload: two of the kinds of document. */
export function documentClients(cluster: Cluster): Workload {
  const kinds = cluster.random.fork("documents").shuffled(Object.keys(MIXES)).slice(0, 2);
  return allOf(kinds.map((kind) => new DocumentClients(cluster, `${DOCUMENT_PREFIX}-${kind}`)));
}

type Body = Pick<UpdateRequest, "operations" | "ifExists"> | Parameters<typeof toPut>[0];
type Result = ReadResult | WriteResult | RenewResult;

/**
 * The clients of one document. They update, read, renew, put and delete it through random nodes. Responses get lost, and
 * retries overtake first attempts. Every response is checked (checkers/documents.ts and document-executions.ts).
 */
export class DocumentClients implements Workload {
  readonly key: string;
  readonly #cluster: Cluster;
  readonly #random: SeededRandom;
  readonly #mix: Required<Mix>;
  readonly #requests = new DocumentRequests();
  readonly #observed: ObservedKey;
  readonly #history: DocumentHistory;
  /** The requests that failed as definitely not applied. */
  readonly #rejected: DocumentRequest[] = [];
  /** Set by `takeTurns`. Each sends the next attempt of an earlier write. */
  #retries: (() => Promise<boolean>)[] | undefined;
  #count = 0;

  constructor(cluster: Cluster, key: string) {
    this.key = key;
    this.#cluster = cluster;
    this.#observed = new ObservedKey(cluster, key, "documents", (siblings) => this.#requests.parse(siblings));
    this.#random = cluster.random.fork("document", key);
    const mix = { ...MIXES, ...SPLIT_MIXES }[key.split("-").at(-1)!];
    this.#mix = {
      removes: 0,
      ends: 0,
      ifExists: 0,
      ttls: 0,
      renewals: 0,
      retries: 0,
      ttlsMs: TTLS_MS,
      ...mix,
    };
    this.#history = new DocumentHistory(cluster, key, this.#requests);
  }

  run(): Promise<void> {
    return inBursts(this.#cluster, async (burstMs) => {
      await this.burst(REQUESTS_PER_HALF, burstMs / REQUESTS_PER_HALF);
      if (this.#mix.removes > 0 && this.#random.fork("emptied", this.#count).chance(0.3)) await this.#empty();
    });
  }

  /** Each client sends `count` requests. */
  async burst(count: number, maxThinkMs: number): Promise<void> {
    const runClient = async (): Promise<void> => {
      for (let n = 0; n < count; n++) {
        const [id, random] = this.#nextRequest();
        await this.#cluster.sleep(random.between(0, maxThinkMs));
        if (random.chance(0.1)) await this.#get(random);
        else await this.#change(id, random);
      }
    };
    await Promise.all(Array.from({ length: CLIENTS }, runClient));
  }

  /** Sends one request at a time with R = W = 1, which either side of a network partition can serve. */
  async takeTurns(count: number): Promise<void> {
    const retries = (this.#retries ??= []);
    for (let n = 0; n < count; n++) {
      const [id, random] = this.#nextRequest();
      await this.#cluster.sleep(random.between(20, 200));
      if (retries.length > 0 && random.chance(this.#mix.retries)) await random.pick(retries.slice(-3))();
      else await this.#change(id, random);
    }
  }

  /** Sends an update that changes nothing. Resolves to whether it was acknowledged. */
  touch(): Promise<boolean> {
    const [id, random] = this.#nextRequest();
    return this.#update(id, unset(["missing"]), random);
  }

  /** The cluster must have converged. */
  async check(): Promise<void> {
    for (const { request } of this.#history.executions)
      if (this.#rejected.includes(request))
        this.#history.report({
          kind: "rejected_write_applied",
          detail: `${request.id} was rejected but executed`,
        });
    await this.#observed.check((siblings, { startMs }) => this.#history.finalCheck(siblings, startMs));
  }

  /** Empties the document with concurrent updates that each remove a part, and one that removes what is left. */
  async #empty(): Promise<void> {
    const remove = (path: string[]): Promise<boolean> => {
      const [id, random] = this.#nextRequest();
      return this.#update(id, unset(path), random);
    };
    await Promise.all([["counters"], ["tags"], ["owner"], []].map(remove));
  }

  async #change(id: string, random: SeededRandom): Promise<void> {
    const { renewals, ends, removes } = this.#mix;
    if (random.chance(renewals)) await this.#renew(random);
    else if (random.chance(ends))
      await this.#putOrDelete(id, random.pick(["put", "put", "if_new", "delete", "delete"] as const), random);
    else await this.#update(id, this.#requests.generateUpdate(id, removes, random), random);
  }

  async #get(random: SeededRandom): Promise<void> {
    await this.#call("get", random, (node) => this.#observed.get(node, DEFAULTS));
  }

  async #renew(random: SeededRandom): Promise<void> {
    const [ttlMs, sentMs] = [random.pick(this.#mix.ttlsMs), this.#cluster.loop.nowMs];
    const request = {
      ...bucketAndKey(this.key),
      requestId: "",
      options: this.#generateOptions(random),
      ttlMs,
    };
    this.#history.onSendRenewal(Math.ceil(ttlMs * RENEWAL_FACTOR));
    const renewal = this.#observed.add({ id: "renewal", kind: "renewal", removes: [], effects: [], ttlMs });
    const response = await this.#call("renew", random, (node) =>
      this.#observed.attempt(renewal, { node, options: request.options, number: 1 }, () =>
        execute(node, { op: "renew", ...request }),
      ),
    );
    if (response.kind === "response" && response.result.kind === "renewed")
      this.#history.onRenewed(response.result.expiresAtMs ?? Infinity, ttlMs, sentMs);
  }

  #update(id: string, { operations, ...change }: UpdateChange, random: SeededRandom): Promise<boolean> {
    const ifExists = random.chance(this.#mix.ifExists);
    const request = { id, kind: ifExists ? "if_exists" : "update", ...change } as const;
    return this.#write({ ...request, ...this.#generateTtl(random) }, { operations, ifExists }, random);
  }

  #putOrDelete(id: string, kind: "put" | "if_new" | "delete", random: SeededRandom): Promise<boolean> {
    if (kind === "delete") return this.#write({ id, kind, removes: ["/"], effects: [] }, {}, random);
    const ifNew = kind === "if_new";
    const { json, ...change } = this.#requests.generateValue(id, ifNew, random);
    const ifMissing = ifNew && random.fork("ifMissing").chance(0.5);
    const request = { id, kind, ifMissing, ...change, ...this.#generateTtl(random) } as const;
    return this.#write(request, { json, ifNew: ifNew && !ifMissing, ifMissing }, random);
  }

  #generateTtl(random: SeededRandom): Pick<DocumentRequest, "ttlMs" | "maxAgeMs"> {
    if (!random.chance(this.#mix.ttls)) return {};
    const ttlMs = random.pick(this.#mix.ttlsMs);
    return { ttlMs, maxAgeMs: random.pick([undefined, ttlMs, 2 * ttlMs, 10 * ttlMs]) };
  }

  /** A read from one replica misses more of what other clients have done. */
  #generateOptions(random: SeededRandom): UpdateRequest["options"] {
    if (this.#retries !== undefined) return { ...DEFAULTS, r: 1, w: 1 };
    return { ...DEFAULTS, r: random.chance(0.25) ? 1 : undefined };
  }

  /** Sends a write and its retries. Resolves to whether an attempt was acknowledged. */
  async #write(content: DocumentRequest, body: Body, random: SeededRandom): Promise<boolean> {
    const cluster = this.#cluster;
    // A client learns cluster time from some node.
    const firstSentMs = random.chance(0.9)
      ? random.pick(cluster.hosts).node?.clusterClock.nowMs()
      : undefined;
    const isDated = content.kind === "put" || content.kind === "delete";
    const request = { ...content, isUnstamped: firstSentMs === undefined, ...(isDated && { firstSentMs }) };
    const { id, ttlMs, maxAgeMs } = request;
    const message = {
      ...bucketAndKey(this.key),
      ...("operations" in body ? body : toPut(body)),
      requestId: `${this.key}.${id}`,
      options: this.#generateOptions(random),
      timeToLive: ttlMs === undefined ? undefined : { ttlMs, maxAgeMs },
      attempt: 1,
      firstSentMs,
    };
    const prepared = prepareUpdate(message, undefined, {
      hash: simulatedHash,
      clusterTimeMs: () => 0,
      ttlMarginMs: () => 0,
      rankFloor: () => NO_RANK,
      isMajorityBefore: () => false,
    });
    if (isError(prepared)) throw new Error(prepared.message);
    this.#history.onSend(request, prepared.requestHash);
    const write = this.#observed.add(request);

    let [isAcknowledged, maybeApplied] = [false, false];
    const counter = new AttemptCounter(cluster.scenario);
    /** Resolves to whether the response is final. If another attempt follows such a response, it counts as lost. */
    const send = async (numbered: NumberedAttempt): Promise<boolean> => {
      const { ordinal, number: attempt } = numbered;
      const each = { ...message, attempt };
      const response = await this.#call(`${id}#${attempt}`, random.fork("attempt", ordinal), (node) =>
        this.#observed.attempt<Result>(write, { node, options: each.options, number: attempt }, () =>
          "operations" in each
            ? execute(node, { op: "update", ...each })
            : each.tombstone
              ? execute(node, { op: "delete", ...each })
              : execute(node, { op: "put", ...each }),
        ),
      );
      const result = response.kind === "response" ? response.result : undefined;
      if (result === undefined || result.kind === "failed") {
        maybeApplied ||= result?.maybeApplied ?? response.kind === "no_response";
        const isFinal = FINAL_ERRORS.includes(result?.code ?? "");
        if (!isFinal) counter.onResult(numbered, response);
        return isFinal;
      }
      this.#history.onAcknowledged(request);
      isAcknowledged = true;
      return true;
    };
    if (this.#retries !== undefined) {
      this.#retries.push(() => send(counter.next()));
      return send(counter.next());
    }
    const first = random.chance(0.15) ? counter.next() : undefined;
    const overtaken = first && cluster.sleep(random.skewed(0.1, 500)).then(() => send(first));
    while (counter.latest.ordinal < MAX_ATTEMPTS) {
      const isResponseLost = random.chance(0.15);
      if ((await send(counter.next())) && !isResponseLost) break;
      await cluster.sleep(random.skewed(0.1, 300));
    }
    await overtaken;
    if (!isAcknowledged && !maybeApplied) this.#rejected.push(request);
    return isAcknowledged;
  }

  /** Also checks the document that a response contains. */
  async #call(
    name: string,
    random: SeededRandom,
    invoke: (node: DynamoNode) => Promise<Result>,
  ): Promise<CallResult<Result>> {
    const { hosts, scenario, trace, loop } = this.#cluster;
    const timeoutMs = scenario.requestTimeoutMs;
    const clientTimeoutMs = random.chance(0.25) ? random.skewed(1, timeoutMs) : 3 * timeoutMs + 5_000;
    const [host, label, sentMs] = [random.pick(hosts), `${this.key}: ${name}`, loop.nowMs];
    const response = await callNode(
      this.#cluster,
      host,
      { label, timeoutMs, clientTimeoutMs, invoke },
      random,
    );
    const result = response.kind === "response" ? response.result : undefined;
    const code = result?.kind === "failed" ? result.code : (result?.kind ?? response.kind);
    trace.line(loop.nowMs, `${label} on ${host.id.slice(-2)}: ${code}`);
    const elements = this.#observed.history.writes.flatMap(({ effects }) => effects).length;
    if (code === "record_too_large" && elements > recordLimits.elements)
      this.#cluster.marks.hit("limit of a document's elements reached");
    else if (WRONG_ERRORS.includes(code))
      this.#cluster.reportViolation("wrongly_rejected", `${label}: ${code}`);
    if (result?.kind === "read") this.#history.checkRead(result.siblings, sentMs);
    return response;
  }

  #nextRequest(): [id: string, random: SeededRandom] {
    this.#count += 1;
    return [`w${this.#count}`, this.#random.fork(this.#count)];
  }
}

/** Without `json`, it is a delete. */
function toPut({
  json,
  ...guard
}: {
  readonly json?: string;
  readonly ifNew?: boolean;
  readonly ifMissing?: boolean;
}) {
  const value = new TextEncoder().encode(json);
  return {
    tombstone: json === undefined,
    value,
    contentType: "application/json",
    context: undefined,
    ...guard,
  };
}
