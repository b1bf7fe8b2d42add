import { expect } from "chai";
import * as fc from "fast-check";
import { type BucketKind, bucketKind } from "../../../common/api/http.ts";
import { attempt, type JsonNodes, type JsonResponse, type RequestParts, toMs } from "./json-requests.ts";
import {
  type BatchStep,
  type Entry,
  type Guard,
  newLifetime,
  type Outcome,
  type Place,
  PLACES,
  renew,
  SHORT_TTL_MS,
  type Step,
  stepArbitrary,
  toJson,
  type Ttl,
  update,
} from "./plain-map.ts";

/** With N=3, one of them has to forward a given request. */
const NODES = 4;

/** Compares random sequences of requests with the model. `withNodes` provides a healthy cluster of at least four nodes. */
export function itBehavesLikeAPlainMap(
  size: { readonly sequences: number; readonly steps: number },
  withNodes: (test: (nodes: JsonNodes) => Promise<void>) => Promise<void>,
): void {
  for (const name of ["map", "map.lww", "map.doc"])
    it(`behaves like a plain map with expiry in a bucket of ${bucketKind(name)}`, async () => {
      const sequence = fc.array(stepArbitrary(bucketKind(name)), {
        minLength: size.steps,
        maxLength: size.steps,
      });
      const pending = [...(await fc.sample(fc.noBias(sequence), { numRuns: size.sequences })).entries()];
      while (pending.length > 0)
        await withNodes(async (nodes) => {
          // They run side by side, because each spends much of its time waiting for values to expire.
          const runs = pending.splice(0, 4).map(([i, steps]) => runSequence(nodes, `${i}-${name}`, steps));
          // After a failure, no sequence may outlive the test.
          await Promise.allSettled(runs);
          await Promise.all(runs);
        });
    });
}

async function runSequence(nodes: JsonNodes, name: string, steps: readonly Step[]): Promise<void> {
  let bucket = new CheckedBucket(nodes, name);
  for (const [i, step] of steps.entries()) {
    try {
      await bucket.run(step);
    } catch (cause) {
      if (nodes.nowMs() < bucket.predictableUntilMs)
        throw new Error(`${String(cause)}\nafter:\n${bucket.transcript.slice(-60).join("\n")}`, { cause });
      bucket = new CheckedBucket(nodes, `${i}-${name}`);
    }
  }
}

/** A node's cluster time may lag behind this machine's clock, and fall back, by this much. */
const CLOCK_LAG_MS = 1_000;
/** Nodes recognize a retry for at least a minute. */
const RETRY_WINDOW_MS = 50_000;
/** How far a time that a node has computed from a duration may be from the model's. */
const TOLERANCE_MS = 300_000;

interface Request extends RequestParts {
  readonly method: string;
  readonly target: string;
}

/** A write that has taken effect, so that sending it again must change nothing. */
interface SentWrite extends Request {
  readonly places: readonly Place[];
  readonly requestId: string;
  readonly firstSentMs: number;
  attempts: number;
}

/** What the model knows of a key or item. */
interface Slot {
  entry: Entry | undefined;
  /** Whether a read has shown the entry. Its times are then exact, and must stay as they are. */
  isConfirmed: boolean;
  isNew: boolean;
  /** Of the latest read, and of the latest read that showed something else. */
  etag: string;
  oldEtag: string;
  json?: unknown;
  /** Of the latest write, if it returned one. */
  context?: string | undefined;
}

interface Listed {
  readonly key?: string;
  readonly sort?: string;
  readonly siblings: readonly { value: string; expires?: string; renewableUntil?: string }[];
}

/** A new bucket and its model. Each step goes to both, and every key that it has written is then read. */
class CheckedBucket {
  readonly transcript: string[] = [];
  /**
   * If the current step lasts until then, a value may have expired during it, or a retry may have been too late. Only on
   * a slow machine can that make it fail, and the sequence then continues in a new bucket.
   */
  predictableUntilMs = Infinity;
  readonly #nodes: JsonNodes;
  readonly #name: string;
  readonly #kind: BucketKind;
  readonly #slots = Object.fromEntries(
    PLACES.map((place): [Place, Slot] => [
      place,
      {
        entry: undefined,
        isConfirmed: false,
        isNew: true,
        etag: 'W/"none"',
        oldEtag: '"0123456789abcdef#0.1"',
      },
    ]),
  ) as Record<Place, Slot>;
  readonly #writes: SentWrite[] = [];
  #node = 0;
  #requests = 0;

  constructor(nodes: JsonNodes, name: string) {
    this.#nodes = nodes;
    this.#name = name;
    this.#kind = bucketKind(this.#name);
  }

  async run(step: Step): Promise<void> {
    this.#node = step.node;
    await this.#awaitExpiry(step.do === "await expiry" ? SHORT_TTL_MS : SHORT_TTL_MS / 10);
    for (const place of await this.#execute(step)) await this.#get(place);
  }

  /** Lets the entries expire that would within this time. */
  async #awaitExpiry(withinMs: number): Promise<void> {
    const expiryOf = (place: Place): number => this.#slots[place].entry?.expiresMs ?? Infinity;
    const expired: Place[] = [];
    for (let due; (due = PLACES.find((place) => expiryOf(place) <= this.#nodes.nowMs() + withinMs));) {
      await this.#nodes.wait(Math.max(0, expiryOf(due) + CLOCK_LAG_MS - this.#nodes.nowMs()));
      this.transcript.push(`${due} has expired`);
      this.#slots[due].entry = undefined;
      expired.push(due);
    }
    this.predictableUntilMs = Math.min(...PLACES.map(expiryOf));
    for (const place of expired) await this.#get(place);
  }

  /** Returns the places that the step may have changed. */
  async #execute(step: Step): Promise<readonly Place[]> {
    const items = PLACES.filter(
      (place) => "from" in step && place >= `a/${step.from}` && place.includes("/"),
    );
    const exists = (place: Place): boolean => this.#slots[place].entry !== undefined;
    switch (step.do) {
      case "put":
      case "delete":
      case "renew":
      case "update":
        await this.#write(step);
        return [step.place];
      case "batch":
        await this.#batch(step);
        return step.writes.map(({ place }) => place);
      case "retry":
        return this.#retry(step.age);
      case "delete range": {
        const { json } = await this.#send("DELETE", `items/${this.#name}/a?from=${step.from}`);
        expect(json).to.deep.equal({ deleted: items.filter(exists).length });
        for (const place of items.filter(exists)) this.#store(place, undefined);
        return items;
      }
      case "get":
        await this.#get(step.place, step.isConsistent ? "?consistent=true" : "?r=3");
        return [];
      case "read range": {
        const target = `items/${this.#name}/a?from=${step.from}&reverse=${step.isReverse}`;
        const found = (await this.#readPages<Listed>(target, "items")).map((item) => ({ ...item, key: "a" }));
        this.#checkListed(step.isReverse ? found.toReversed() : found, items.filter(exists));
        return [];
      }
      case "scan": {
        const found = await this.#readPages<Listed>(`scan?bucket=${this.#name}`, "records");
        found.sort((a, b) => PLACES.indexOf(placeOf(a)) - PLACES.indexOf(placeOf(b)));
        this.#checkListed(found, PLACES.filter(exists));
        return [];
      }
      case "list keys":
        expect(await this.#readPages(`kv/${this.#name}?limit=10`, "keys")).to.have.members(
          PLACES.filter((place) => exists(place) && !place.includes("/")),
        );
        return [];
      case "await expiry":
        return [];
    }
  }

  async #write(step: Extract<Step, { do: "put" | "delete" | "renew" | "update" }>): Promise<void> {
    const slot = this.#slots[step.place];
    const guard = "guard" in step ? step.guard : "nothing";
    const context = await this.#contextFor(step);
    const [conditionHeaders, isMet] = conditionFor(guard, slot);
    const nowMs = this.#nodes.nowMs();
    const query = new URLSearchParams("ttl" in step ? ttlQuery(step.ttl, nowMs) : {});
    if (step.do === "renew") query.set("ttl_s", String(step.ttlMs / 1_000));
    if (step.do === "update" && step.ifExists) query.set("if_exists", "true");
    if (guard === "if new") query.set("if_new", "true");
    const write = this.#prepare(step, [step.place], {
      method: { put: "PUT", delete: "DELETE", renew: "PATCH", update: "POST" }[step.do],
      target: `${this.#target(step.place)}?${query.toString()}`,
      headers: { ...conditionHeaders, ...(context && { "X-Dynamo-Context": context }) },
      body: step.do === "update" ? updateBody(step) : step.do === "put" ? toJson(step.fields) : undefined,
    });
    const response = await this.#attempt(write);

    const before = slot.entry;
    // A key that has had a document is new again once its record has been collected.
    const isRefused =
      guard === "if new" && before === undefined && !slot.isNew ? response.status === 412 : !isMet;
    const [status, entry] = isRefused ? [412, before] : this.#predict(step, nowMs);
    this.#expectStatus(step.place, response.status, [status, entry], response.context["X-Dynamo-Context"]);
    if (status === 200) expect(response.json).to.deep.equal(toJson(entry!.fields));
    // A conditional delete of a missing key has not taken effect, and a renewal may do so again.
    const isIdle = Object.keys(conditionHeaders).length > 0 && (before ?? entry) === undefined;
    if (status < 300 && step.do !== "renew" && !isIdle) this.#writes.push(write);
  }

  async #batch(step: Extract<Step, { do: "batch" }>): Promise<void> {
    const contexts: (string | undefined)[] = [];
    for (const each of step.writes) contexts.push(await this.#contextFor(each));
    const nowMs = this.#nodes.nowMs();
    const operations = step.writes.map((each, i) => {
      const [key, sort] = each.place.split("/");
      return {
        op: each.do,
        bucket: this.#name,
        key,
        sort,
        context: contexts[i],
        ...batchFields(each, nowMs),
      };
    });
    const places = step.writes.map(({ place }) => place);
    const write = this.#prepare(step, places, { method: "POST", target: "batch", body: { operations } });
    const { results } = (await this.#attempt(write)).json as {
      results: (Listed & { status: number; context?: string })[];
    };
    for (const [i, each] of step.writes.entries()) {
      const { status, context, siblings } = results[i]!;
      if (each.do === "get") this.#checkSiblings(each.place, siblings);
      else this.#expectStatus(each.place, status, this.#predict(each, nowMs), context);
    }
    if (step.writes.every((each) => each.do !== "renew")) this.#writes.push(write);
  }

  async #retry(age: number): Promise<readonly Place[]> {
    const write = this.#writes.at(-1 - age);
    if (write === undefined) return [];
    this.predictableUntilMs = Math.min(this.predictableUntilMs, write.firstSentMs + RETRY_WINDOW_MS);
    const { status, json } = await this.#attempt(write);
    const { results = [{ status }] } = (write.target === "batch" ? json : {}) as {
      results?: { status: number }[];
    };
    for (const result of results) expect(result.status).to.be.oneOf([200, 204]);
    return write.places;
  }

  #predict(
    step: Exclude<BatchStep, { do: "get" }> | Extract<Step, { do: "update" }>,
    nowMs: number,
  ): Outcome {
    const { entry } = this.#slots[step.place];
    if (step.do === "renew") return renew(entry, this.#kind, step.ttlMs, nowMs);
    if (step.do === "update") return update(entry, step, nowMs);
    if (step.do === "delete") return [204, undefined];
    return [204, { fields: step.fields, ...newLifetime(step.ttl, nowMs) }];
  }

  #expectStatus(place: Place, actual: number, [status, entry]: Outcome, context: string | undefined): void {
    if (status < 300 && (entry === undefined || entry !== this.#slots[place].entry))
      this.#store(place, entry, context);
    expect(actual, `the status for ${place}`).to.equal(status);
  }

  #store(place: Place, entry: Entry | undefined, context?: string): void {
    Object.assign(this.#slots[place], { entry, context, isConfirmed: false, isNew: false });
    this.predictableUntilMs = Math.min(this.predictableUntilMs, entry?.expiresMs ?? Infinity);
  }

  async #contextFor(step: { readonly place: Place; readonly guard?: Guard }): Promise<string | undefined> {
    if (step.guard === "write context") return this.#slots[step.place].context;
    return step.guard === "read context"
      ? (await this.#get(step.place)).context["X-Dynamo-Context"]
      : undefined;
  }

  async #get(place: Place, query = ""): Promise<JsonResponse> {
    const slot = this.#slots[place];
    const response = await this.#send("GET", this.#target(place) + query);
    const { status, json, limits, headers } = response;
    const { isConfirmed, entry } = slot;
    expect(status, `the status of ${place}`).to.equal(entry === undefined ? 404 : 200);
    expect(headers.has("X-Dynamo-Context"), "has a context").to.equal(this.#kind !== "documents");
    if (entry !== undefined) this.#checkEntry(place, json, limits);

    const etag = headers.get("ETag")!;
    const text = entry && JSON.stringify(json);
    if (text !== slot.json) expect(etag, "the ETag of another value").to.not.equal(slot.etag);
    else if (isConfirmed) expect(etag, "the ETag without a write").to.equal(slot.etag);
    Object.assign(slot, { etag, oldEtag: etag === slot.etag ? slot.oldEtag : slot.etag, json: text });
    return response;
  }

  #checkListed(found: readonly Listed[], expected: readonly Place[]): void {
    expect(found.map(placeOf)).to.deep.equal(expected);
    for (const each of found) this.#checkSiblings(placeOf(each), each.siblings);
  }

  #checkSiblings(place: Place, siblings: Listed["siblings"]): void {
    expect(siblings, place).to.have.length(this.#slots[place].entry === undefined ? 0 : 1);
    for (const { value, expires, renewableUntil } of siblings)
      this.#checkEntry(place, JSON.parse(atob(value)), [toMs(expires), toMs(renewableUntil)]);
  }

  #checkEntry(place: Place, json: unknown, [expiresMs, renewableUntilMs]: JsonResponse["limits"]): void {
    const slot = this.#slots[place];
    const entry = slot.entry!;
    expect(json, place).to.deep.equal(toJson(entry.fields));
    for (const [name, actualMs] of Object.entries({ expiresMs, renewableUntilMs })) {
      const expectedMs = entry[name as "expiresMs" | "renewableUntilMs"];
      const toleranceMs =
        slot.isConfirmed || expectedMs < this.#nodes.nowMs() + SHORT_TTL_MS ? 0 : TOLERANCE_MS;
      expect(actualMs, `${name} of ${place}`).to.be.within(
        expectedMs - toleranceMs,
        expectedMs + toleranceMs,
      );
    }
    Object.assign(slot, { entry: { ...entry, expiresMs, renewableUntilMs }, isConfirmed: true });
  }

  async #readPages<T>(target: string, field: string): Promise<T[]> {
    const all: T[] = [];
    for (let after = ""; ;) {
      const page = (await this.#send("GET", target + after)).json as Record<string, T[]> & { next?: string };
      all.push(...page[field]!);
      if (page.next === undefined) return all;
      after = `&after=${page.next}`;
    }
  }

  #target(place: Place): string {
    return `${place.includes("/") ? "items" : "kv"}/${this.#name}/${place}`;
  }

  #prepare(
    step: { readonly isFirstAttemptLost: boolean },
    places: readonly Place[],
    request: Request,
  ): SentWrite {
    const attempts = step.isFirstAttemptLost ? 1 : 0;
    return {
      ...request,
      places,
      requestId: `r${++this.#requests}`,
      firstSentMs: this.#nodes.nowMs(),
      attempts,
    };
  }

  #attempt(write: SentWrite): Promise<JsonResponse> {
    const { method, target, body, requestId, firstSentMs } = write;
    const stamp = { ...attempt(requestId, ++write.attempts), "X-Dynamo-First-Sent-Ms": String(firstSentMs) };
    return this.#send(method, target, { body, headers: { ...write.headers, ...stamp } });
  }

  /** Each request of a step goes to the next node. */
  async #send(method: string, target: string, parts: RequestParts = {}): Promise<JsonResponse> {
    const node = this.#node++ % NODES;
    const response = await this.#nodes.send(node, method, target, parts);
    const { status, json } = response;
    this.transcript.push(
      `node ${node}: ${method} ${target} ${JSON.stringify(parts)}: ${status} ${JSON.stringify(json)}`,
    );
    return response;
  }
}

function placeOf({ key, sort }: Listed): Place {
  return (sort === undefined ? key : `${key}/${sort}`) as Place;
}

/** The conditional headers of a write, and whether it may take effect. */
function conditionFor(
  guard: Guard,
  { entry, etag, oldEtag, isNew }: Slot,
): [Record<string, string>, boolean] {
  if (guard === "current ETag") return [{ "If-Match": etag }, true];
  if (guard === "old ETag") return [{ "If-Match": oldEtag }, false];
  if (guard === "if present") return [{ "If-Match": "*" }, entry !== undefined];
  if (guard === "if absent") return [{ "If-None-Match": "*" }, entry === undefined];
  return [{}, guard !== "if new" || isNew];
}

function ttlQuery(ttl: Ttl | undefined, nowMs: number): Record<string, string> {
  if (ttl === undefined) return {};
  const { ttlMs, maxAgeMs, isExpiryAbsolute, isMaxAgeAbsolute } = ttl;
  return {
    ...(isExpiryAbsolute ? { expires_ms: String(nowMs + ttlMs) } : { ttl_s: String(toSeconds(ttlMs)) }),
    ...(maxAgeMs !== undefined &&
      (isMaxAgeAbsolute
        ? { renewable_until_ms: String(nowMs + maxAgeMs) }
        : { max_age_s: String(toSeconds(maxAgeMs)) })),
  };
}

/** A batch has either durations or times. */
function batchFields(step: BatchStep, nowMs: number): object {
  if (step.do === "renew") return { ttlSeconds: toSeconds(step.ttlMs) };
  if (step.do !== "put") return {};
  const value = { value: btoa(JSON.stringify(toJson(step.fields))), contentType: "application/json" };
  if (step.ttl === undefined) return value;
  const { ttlMs, maxAgeMs, isExpiryAbsolute } = step.ttl;
  return isExpiryAbsolute
    ? { ...value, expires: new Date(nowMs + ttlMs), renewableUntil: maxAgeMs && new Date(nowMs + maxAgeMs) }
    : { ...value, ttlSeconds: toSeconds(ttlMs), maxAgeSeconds: maxAgeMs && toSeconds(maxAgeMs) };
}

function toSeconds(durationMs: number): number {
  return durationMs === Infinity ? 0 : durationMs / 1_000;
}

function updateBody({ operations }: Extract<Step, { do: "update" }>): object {
  return { operations: operations.map((each) => ({ ...each, path: each.path.split(".").filter(Boolean) })) };
}
