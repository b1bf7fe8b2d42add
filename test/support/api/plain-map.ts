import * as fc from "fast-check";
import type { BucketKind } from "../../../common/api/http.ts";

/**
 * The model for checked-bucket.ts: what docs/data-model.md promises of one entry, and the random steps
 * that it is tested with. It shares no code with the node.
 */

export const HOUR_MS = 3_600_000;

/** Two keys, and three items of the first, which must be independent of it. */
export const PLACES = ["a", "b", "a/x", "a/y", "a/z"] as const;
export type Place = (typeof PLACES)[number];

/** The leaves of a JSON object by their paths, such as "cart.tea". Arrays are sorted, distinct and not empty. */
export type Fields = Readonly<Record<string, number | string | readonly string[]>>;

/** Times are Unix time in milliseconds, or Infinity. */
export interface Lifetime {
  readonly expiresMs: number;
  readonly renewableUntilMs: number;
}

export interface Entry extends Lifetime {
  readonly fields: Fields;
}

export type Operation = { readonly path: string } & (
  | { readonly op: "set"; readonly value: Fields[string] }
  | { readonly op: "increment" | "take"; readonly by: number }
  | { readonly op: "add" | "remove"; readonly members: readonly string[] }
  | { readonly op: "unset" }
);

/** The lifetime that a write asks for. Each limit is sent as a duration or as a time. */
export interface Ttl {
  /** Infinity is sent as a TTL of 0. */
  readonly ttlMs: number;
  readonly maxAgeMs: number | undefined;
  readonly isExpiryAbsolute: boolean;
  readonly isMaxAgeAbsolute: boolean;
}

export function toJson(fields: Fields): object {
  const json: Record<string, unknown> = {};
  for (const [path, value] of Object.entries(fields)) {
    const [name, child] = path.split(".") as [string, string?];
    json[name] = child === undefined ? value : { ...(json[name] as object), [child]: value };
  }
  return json;
}

/** The lifetime after a put, or after an update that creates a document. */
export function newLifetime(ttl: Ttl | undefined, nowMs: number): Lifetime {
  const { ttlMs = Infinity, maxAgeMs = Infinity } = ttl ?? {};
  return { expiresMs: nowMs + ttlMs, renewableUntilMs: nowMs + maxAgeMs };
}

function extend(entry: Entry, untilMs: number): Entry {
  return { ...entry, expiresMs: Math.max(entry.expiresMs, Math.min(untilMs, entry.renewableUntilMs)) };
}

/** The status of a write, and the entry after it. */
export type Outcome = readonly [status: number, entry: Entry | undefined];

export function renew(entry: Entry | undefined, kind: BucketKind, ttlMs: number, nowMs: number): Outcome {
  if (entry === undefined) return [404, entry];
  if (entry.expiresMs >= nowMs + ttlMs) return [204, entry];
  const hasOnlyTtl = kind !== "documents" && entry.renewableUntilMs === Infinity;
  return hasOnlyTtl || entry.expiresMs === entry.renewableUntilMs
    ? [409, entry]
    : [204, extend(entry, nowMs + (ttlMs * 17) / 16)];
}

export function update(
  entry: Entry | undefined,
  { operations, ttl, ifExists }: Extract<Step, { do: "update" }>,
  nowMs: number,
): Outcome {
  if (entry === undefined && ifExists) return [404, entry];
  const fields = { ...entry?.fields };
  for (const operation of operations) if (!apply(operation, fields)) return [409, entry];
  if (Object.keys(fields).length === 0) return [204, undefined];
  if (entry === undefined) return [200, { fields, ...newLifetime(ttl, nowMs) }];
  return [200, extend({ ...entry, fields }, ttl === undefined ? 0 : nowMs + ttl.ttlMs)];
}

/** Returns false if the field has another type. */
function apply(operation: Operation, fields: Record<string, Fields[string]>): boolean {
  const { path } = operation;
  const old = fields[path];
  for (const each of Object.keys(fields))
    if (path === "" || each === path || each.startsWith(`${path}.`)) delete fields[each];
  switch (operation.op) {
    case "unset":
      return true;
    case "set":
      fields[path] = operation.value;
      return true;
    case "increment":
    case "take": {
      if (old !== undefined && typeof old !== "number") return false;
      const result = (old ?? 0) + (operation.op === "take" ? -operation.by : operation.by);
      if (operation.op === "increment" || result > 0) fields[path] = result;
      return true;
    }
    case "add":
    case "remove": {
      if (old !== undefined && typeof old !== "object") return false;
      const others = (old ?? []).filter((member) => !operation.members.includes(member));
      const members = operation.op === "add" ? [...others, ...operation.members].sort() : others;
      if (members.length > 0) fields[path] = members;
      return true;
    }
  }
}

/**
 * What a put or delete sends beside its value. A context is never outdated: it is that of a get, or of the latest
 * write. An ETag may be.
 */
const VALUE_GUARDS = ["read context", "write context", "current ETag", "old ETag", "if present"] as const;
export type Guard = (typeof VALUE_GUARDS)[number] | "if absent" | "if new" | "nothing";

export type Step = { readonly node: number } & (
  | ({ readonly isFirstAttemptLost: boolean } & (
      Write | { readonly do: "batch"; readonly writes: readonly BatchStep[] }
    ))
  | { readonly do: "get"; readonly place: Place; readonly isConsistent: boolean }
  | { readonly do: "read range"; readonly from: string; readonly isReverse: boolean }
  | { readonly do: "delete range"; readonly from: string }
  | { readonly do: "list keys" | "scan" | "await expiry" }
  /** Sends a write again. `age` counts the writes since then. */
  | { readonly do: "retry"; readonly age: number }
);

type Write = { readonly place: Place } & (
  | { readonly do: "put"; readonly fields: Fields; readonly ttl: Ttl | undefined; readonly guard: Guard }
  | { readonly do: "delete"; readonly guard: Guard }
  | { readonly do: "renew"; readonly ttlMs: number }
  | {
      readonly do: "update";
      readonly operations: readonly Operation[];
      readonly ttl: Ttl | undefined;
      readonly ifExists: boolean;
    }
);

export type BatchStep = Exclude<Write, { do: "update" }> | { readonly do: "get"; readonly place: Place };

/** Long enough for many steps on an idle machine. */
export const SHORT_TTL_MS = 1_000;

export function stepArbitrary(kind: BucketKind): fc.Arbitrary<Step> {
  const { constant, constantFrom } = fc;
  const record = <const T extends Record<string, fc.Arbitrary<unknown>>>(model: T) =>
    fc.record<{ [K in keyof T]: T[K] extends fc.Arbitrary<infer V> ? V : never }>(model as never);
  const rarely = constantFrom(true, false, false, false);
  const place = constantFrom(...PLACES);
  const from = constantFrom("x", "y", "z");

  const members = fc.subarray(["gift", "new", "sale"], { minLength: 1 });
  const value = fc.oneof(fc.integer({ min: 0, max: 9 }), constantFrom("red", "blue"), members);
  const path = constantFrom("n", "tags", "cart.milk", "cart.tea");
  const fields = fc.dictionary(path, value, { minKeys: 1, noNullPrototype: true });
  const operation = fc.oneof(
    record({ op: constant("set"), path, value }),
    record({ op: constant("increment"), path, by: constantFrom(-2, 1, 5) }),
    record({ op: constant("take"), path, by: constantFrom(1, 4) }),
    record({ op: constantFrom("add", "remove"), path, members }),
    record({ op: constant("unset"), path }),
  );
  const operations = fc.oneof(
    {
      weight: 7,
      arbitrary: fc.uniqueArray(operation, { minLength: 1, maxLength: 2, selector: (op) => op.path }),
    },
    fc.tuple(record({ op: constant("unset"), path: constantFrom("", "cart") })),
  );

  // No two of these durations are close, so the time that the steps take does not change which is longer.
  const limits = constantFrom<Pick<Ttl, "ttlMs" | "maxAgeMs">>(
    ...[SHORT_TTL_MS, HOUR_MS, 4 * HOUR_MS].flatMap((ttlMs) =>
      [undefined, 6 * HOUR_MS].map((maxAgeMs) => ({ ttlMs, maxAgeMs })),
    ),
    { ttlMs: Infinity, maxAgeMs: undefined },
  );
  const ttl = fc.option(
    fc.tuple(limits, fc.boolean(), fc.boolean()).map(([each, isExpiryAbsolute, isMaxAgeAbsolute]) => ({
      ...each,
      // The model must know exactly when a value expires.
      isExpiryAbsolute: each.ttlMs === SHORT_TTL_MS || (isExpiryAbsolute && each.ttlMs < Infinity),
      isMaxAgeAbsolute,
    })),
    { nil: undefined, freq: 3 },
  );

  const isDocument = kind === "documents";
  const guard = (...guards: Guard[]) =>
    fc.oneof(constant<Guard>("nothing"), constantFrom<Guard>("nothing", ...guards));
  const put = (guards: Guard[]) =>
    record({ do: constant("put"), place, fields, ttl, guard: guard(...guards) });
  const remove = (guards: Guard[]) => record({ do: constant("delete"), place, guard: guard(...guards) });
  const renewal = record({ do: constant("renew"), place, ttlMs: constantFrom(2 * HOUR_MS, 9 * HOUR_MS) });
  const contexts: Guard[] = isDocument ? [] : ["read context", "write context"];
  const writes = fc.uniqueArray(
    fc.oneof(put(contexts), put(contexts), remove(contexts), renewal, record({ do: constant("get"), place })),
    { minLength: 1, maxLength: 4, selector: (each) => each.place },
  );

  const weighted = [
    [isDocument ? 5 : 14, put(isDocument ? ["if new"] : [...VALUE_GUARDS, "if absent"])],
    [isDocument ? 2 : 6, remove(isDocument ? [] : [...VALUE_GUARDS])],
    [isDocument ? 16 : 0, record({ do: constant("update"), place, operations, ttl, ifExists: rarely })],
    [4, renewal],
    [3, record({ do: constant("batch"), writes })],
    [8, record({ do: constant("retry"), age: fc.nat(20) })],
    [2, record({ do: constant("get"), place, isConsistent: constant(!isDocument) })],
    [2, record({ do: constant("read range"), from, isReverse: fc.boolean() })],
    [1, record({ do: constant("delete range"), from })],
    [1, record({ do: constantFrom("list keys", "scan") })],
    [1, record({ do: constant("await expiry") })],
  ] as const;
  const step = fc.oneof(...weighted.map(([weight, arbitrary]) => ({ weight, arbitrary })));
  const sending = record({ node: fc.nat(3), isFirstAttemptLost: rarely });
  return fc.tuple(step, sending).map(([each, how]) => ({ ...each, ...how }));
}
