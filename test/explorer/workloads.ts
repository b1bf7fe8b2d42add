import type { DocumentOperation } from "../../node/core/version/document-update.ts";

/** The requests that histories consist of. A request is named by a letter, which is also the value that it writes. */

/** What is sent for each kind of request. */
export interface Operation {
  readonly method: "put" | "delete" | "renew" | "update";
  /** "context" and "etag" are taken from an earlier response, and "none" is the empty context. */
  readonly sends?: "context" | "etag" | "none";
  /** Whether it has the TTL `TTL_MS`. A renewal always asks for much more. */
  readonly expires?: true;
  readonly update?: (name: string) => DocumentOperation;
}

const update = (operation: NonNullable<Operation["update"]>): Operation => ({
  method: "update",
  update: operation,
});
const set = (path: string[], value: unknown): DocumentOperation => ({
  op: "set",
  path,
  value: JSON.stringify(value),
});
const remove = (path: string[], members?: string[]): DocumentOperation => ({ op: "remove", path, members });
/** Each amount has a digit of its own, so a counter shows which requests it has counted, and how often. */
const digit = (name: string, first: number): bigint => 10n ** BigInt(first + name.charCodeAt(0) - 97);

export const OPERATIONS = {
  put: { method: "put" },
  putWithTtl: { method: "put", expires: true },
  delete: { method: "delete" },
  save: { method: "put", sends: "context" },
  saveWithTtl: { method: "put", sends: "context", expires: true },
  discard: { method: "delete", sends: "context" },
  insert: { method: "put", sends: "none" },
  swap: { method: "put", sends: "etag" },
  release: { method: "delete", sends: "etag" },
  renew: { method: "renew" },
  set: update((name) => set(["o", "x"], name)),
  setWithTtl: { ...update((name) => set(["o", "x"], name)), expires: true },
  setBoth: update((name) => set(["o"], { x: name, y: name })),
  unset: update(() => remove(["o", "x"])),
  unsetBoth: update(() => remove(["o"])),
  increment: update((name) => ({ op: "increment", path: ["n"], by: digit(name, 7) })),
  take: update((name) => ({ op: "take", path: ["n"], by: digit(name, 0) })),
  takeAll: update(() => ({ op: "take", path: ["n"], by: 10n ** 15n })),
  reset: update(() => remove(["n"])),
  add: update(() => ({ op: "add", path: ["s"], members: ["m"] })),
  remove: update(() => remove(["s"], ["m"])),
} satisfies Record<string, Operation>;

export type OperationName = keyof typeof OPERATIONS;

export function operationOf({ op }: { readonly op: OperationName }): Operation {
  return OPERATIONS[op];
}

export function isConditional(request: { readonly op: OperationName }): boolean {
  return operationOf(request).sends === "etag";
}

export const TTL_MS = 15_000;
export const RENEWED_TTL_MS = 1_800_000;
export const MAX_AGE_MS = 3_600_000;

export type Bucket = "values" | "values.lww" | "values.doc";

/** The JSON that a put writes. */
export function valueOf(bucket: Bucket, name: string): string {
  return JSON.stringify(bucket === "values.doc" ? { id: name, o: { x: name } } : name);
}

export interface Workload {
  readonly bucket: Bucket;
  readonly operations: readonly OperationName[];
  /**
   * What a history may also have, at no cost in steps:
   *
   * - "expiry": one wait that outlasts the TTL;
   * - "clock": one request whose client's clock is behind or ahead of all other requests;
   * - "third attempt": one request with two lost responses.
   */
  readonly extra?: "expiry" | "clock" | "third attempt";
}

const BASIC = {
  plain: { bucket: "values", operations: ["put", "delete", "swap"] },
  context: { bucket: "values", operations: ["save", "discard", "insert", "swap"] },
  mixed: { bucket: "values", operations: ["put", "delete", "save", "discard", "swap"] },
  lww: { bucket: "values.lww", operations: ["put", "delete", "save", "swap"] },
  fields: { bucket: "values.doc", operations: ["set", "setBoth", "unset", "unsetBoth"] },
  document: { bucket: "values.doc", operations: ["put", "delete", "set", "unset"] },
  counter: { bucket: "values.doc", operations: ["put", "delete", "increment", "reset"] },
  members: { bucket: "values.doc", operations: ["put", "delete", "add", "remove"] },
} satisfies Record<string, Workload>;

export const BASIC_WORKLOADS: Readonly<Record<string, Workload>> = BASIC;

/** Each widens the basic workloads in one dimension. */
export const WIDER_WORKLOADS: Readonly<Record<string, Workload>> = {
  "plain-expiry": { bucket: "values", operations: ["put", "putWithTtl", "delete", "renew"], extra: "expiry" },
  "context-expiry": { bucket: "values", operations: ["save", "saveWithTtl", "renew"], extra: "expiry" },
  "lww-expiry": {
    bucket: "values.lww",
    operations: ["putWithTtl", "delete", "saveWithTtl", "renew"],
    extra: "expiry",
  },
  "document-expiry": {
    bucket: "values.doc",
    operations: ["putWithTtl", "setWithTtl", "increment", "renew"],
    extra: "expiry",
  },
  "plain-clock": { ...BASIC.plain, extra: "clock" },
  "lww-clock": { ...BASIC.lww, extra: "clock" },
  "document-clock": { ...BASIC.document, extra: "clock" },
  "counter-clock": { ...BASIC.counter, extra: "clock" },
  "plain-third": { ...BASIC.plain, extra: "third attempt" },
  "context-third": { ...BASIC.context, extra: "third attempt" },
  "lww-third": { ...BASIC.lww, extra: "third attempt" },
  "document-third": { ...BASIC.document, extra: "third attempt" },
  "counter-third": { ...BASIC.counter, extra: "third attempt" },
  "plain-insert": { bucket: "values", operations: ["put", "delete", "discard", "insert", "release"] },
  "lww-release": { bucket: "values.lww", operations: ["put", "save", "swap", "release"] },
  take: { bucket: "values.doc", operations: ["delete", "increment", "take", "takeAll"] },
};

export const WORKLOADS = { ...BASIC_WORKLOADS, ...WIDER_WORKLOADS };

/** Whether document-model.ts covers its requests. */
export function hasModel({ bucket, extra }: Workload): boolean {
  return bucket === "values.doc" && extra === undefined;
}
