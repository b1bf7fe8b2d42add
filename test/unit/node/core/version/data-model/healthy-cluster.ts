import { isDeepStrictEqual } from "node:util";
import type { DocumentOperation } from "../../../../../../node/core/version/document-update.ts";
import { add, increment, remove, set, take } from "../document-writes.ts";
import {
  BUCKETS,
  DOCUMENTS,
  type Fields,
  forEachKey,
  LAST_WRITE_WINS,
  type Read,
  type Request,
  startNodes,
  TestKey,
} from "./test-key.ts";

/** Compares a cluster without faults to a plain map with expiry. */

/** A step takes this long, and no TTL is a multiple of it, so that no value expires during a request. */
const STEP_MS = 4_000;
/** A renewal adds a sixteenth, and nodes add a margin for clock skew. */
const EXPIRY_TOLERANCE_MS = 1_500;

interface Entry {
  readonly fields: Fields;
  readonly expiresAtMs: number;
  readonly renewableUntilMs: number;
}

/** Any request that the key's bucket accepts. Its times are multiples of `unitMs`. */
export function anyRequest(key: TestKey, unitMs = 1_000): Request {
  const n = 1 + key.random.below(5);
  const text = `v${key.random.below(1_000_000)}`;
  const lifetime = key.pick([
    {},
    {},
    ...[2, 10].map((ttl) => ({ ttlMs: ttl * unitMs, maxAgeMs: 14 * unitMs })),
  ]);
  if (key.bucket !== DOCUMENTS || key.random.below(3) === 0)
    return key.pick<Request>([
      { put: { n, tags: ["a", "b"], [text]: 1 }, ...lifetime },
      { put: { text }, ...lifetime },
      {},
      { renew: true, ttlMs: key.pick([6, 10]) * unitMs },
    ]);
  const operation = key.pick([
    increment(["n"], BigInt(n)),
    increment(["n"], BigInt(n)),
    take(["n"], BigInt(n)),
    set(["n"], n),
    set(["text"], text),
    add(["tags"], key.pick(["a", "c"])),
    remove(["tags"], ["a"]),
    remove(key.pick([["n"], ["text"], ["tags"], []])),
  ]);
  return { update: [operation], ...lifetime, ...(key.random.below(3) === 0 && { ifExists: true }) };
}

/** The map's entry after a request. */
function apply(entry: Entry | undefined, request: Request, nowMs: number): Entry | undefined {
  const { put, update, renew, ttlMs, maxAgeMs = Infinity, ifExists } = request;
  const fresh = {
    fields: put ?? {},
    expiresAtMs: nowMs + (ttlMs ?? Infinity),
    renewableUntilMs: nowMs + maxAgeMs,
  };
  if (put !== undefined) return fresh;
  if (update === undefined && !renew) return undefined;
  const found = entry !== undefined && entry.expiresAtMs > nowMs ? entry : undefined;
  if (found === undefined && (renew || ifExists)) return undefined;
  const { fields: before, expiresAtMs, renewableUntilMs } = found ?? fresh;
  const fields = (update ?? []).reduce(applyOperation, before);
  if (Object.keys(fields).length === 0) return undefined;
  const extendedMs = ttlMs === undefined ? 0 : Math.min(fresh.expiresAtMs, renewableUntilMs);
  return { fields, expiresAtMs: Math.max(expiresAtMs, extendedMs), renewableUntilMs };
}

/** Supports the operations of `anyRequest`. */
function applyOperation(fields: Fields, operation: DocumentOperation): Fields {
  const [name] = operation.path;
  if (name === undefined) return {};
  const { [name]: old, ...others } = fields;
  const [number, members] = [typeof old === "number" ? old : 0, Array.isArray(old) ? old : []];
  switch (operation.op) {
    case "set":
      return { ...others, [name]: JSON.parse(operation.value) as Fields[string] };
    case "increment":
      return { ...others, [name]: number + Number(operation.by) };
    case "take":
      return number > operation.by ? { ...others, [name]: number - Number(operation.by) } : others;
    case "add":
      return { ...others, [name]: [...new Set([...members, ...operation.members])].sort() };
    case "remove": {
      const left = members.filter((each) => operation.members?.includes(each) === false);
      return left.length > 0 ? { ...others, [name]: left } : others;
    }
  }
}

function matches({ values, expiresAtMs = 0 }: Read, entry: Entry | undefined, nowMs: number): boolean {
  if (entry === undefined || entry.expiresAtMs <= nowMs) return values.length === 0;
  const isOnTime =
    expiresAtMs === entry.expiresAtMs || Math.abs(expiresAtMs - entry.expiresAtMs) < EXPIRY_TOLERANCE_MS;
  return isOnTime && isDeepStrictEqual(values, [entry.fields]);
}

/** Sends one request at a time to any node. A quarter are retries of acknowledged ones. */
async function runInSequence(key: TestKey): Promise<void> {
  const sent: Request[] = [];
  let entry: Entry | undefined;
  const expectEntry = async (violation: string): Promise<void> => {
    if (!matches(await key.get(), entry, key.nowMs)) key.fail(`${violation}: ${JSON.stringify(entry)}`);
  };
  // All steps together are shorter than the time for which a retry is recognized.
  for (let step = 0; step < 12; step++) {
    const stepEnded = key.sleep(STEP_MS);
    const retriable = sent.filter(({ isAcknowledged, renew }) => isAcknowledged && !renew);
    if (retriable.length > 0 && key.random.below(4) === 0) {
      await key.send(key.pick(retriable));
      await expectEntry("a retry has changed the entry");
    } else {
      const request = anyRequest(key);
      if (key.random.below(2) === 0) request.context = (await key.get()).context;
      sent.push(request);
      entry = apply(entry, request, key.nowMs);
      await key.send(request);
      await expectEntry("the request should have left");
    }
    await stepEnded;
    await expectEntry("time should have left");
  }
}

/** Sends two requests at once, and watches the result until it has expired. */
async function runRace(key: TestKey): Promise<void> {
  const [first, second] = key.cluster.nodes;
  for (let i = key.random.below(4); i > 0; i--) await key.send(anyRequest(key));
  const delayed = key.sleep(key.random.below(3)).then(() => key.send(anyRequest(key), second));
  await Promise.all([key.send(anyRequest(key), first), delayed]);
  let { values } = await key.get();
  for (let step = 0; step < 4; step++) {
    await key.sleep(STEP_MS);
    const before = values;
    ({ values } = await key.get());
    if (values.length > 0 && !isDeepStrictEqual(values, before)) key.fail("changed without a request");
  }
}

export function describeHealthyCluster(seeds: readonly number[]): void {
  async function run(
    nodes: number,
    bucket: string,
    scenario: (key: TestKey) => Promise<void>,
  ): Promise<void> {
    const cluster = await startNodes(nodes);
    const keys = seeds.map((seed) => new TestKey(cluster, bucket, seed));
    await forEachKey(keys, scenario);
  }

  describe(`a healthy cluster, with keys ${seeds[0]} to ${seeds.at(-1)}`, () => {
    for (const bucket of BUCKETS)
      it(`behaves like a plain map with expiry in ${bucket}, where a retry changes nothing`, () =>
        run(5, bucket, runInSequence));

    for (const bucket of [LAST_WRITE_WINS, DOCUMENTS])
      it(`lets the result of two racing requests in ${bucket} expire as a whole, and for good`, () =>
        run(3, bucket, runRace));
  });
}
