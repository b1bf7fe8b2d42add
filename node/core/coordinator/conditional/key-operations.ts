import { encodeUtf8, fromLatin1, toLatin1, tryDecode, compareBytes } from "../../codec/bytes.ts";
import {
  bool,
  byteString,
  checked,
  type Codec,
  list,
  literal,
  oneOf,
  optional,
  struct,
  text,
  varint,
} from "../../codec/codec.ts";
import { compactJson, parseString, quotedBytes, splitArray, splitObject } from "../../codec/json-text.ts";
import { isError } from "../../errors.ts";
import type { BucketSettings } from "../../ring/ring.ts";
import { DOCUMENT_CONTENT_TYPE, formatInteger } from "../../version/document.ts";
import { type Expiry, expiryCodec, isEviction, NO_EXPIRY, ownExpiryMs } from "../../version/lifetime.ts";
import { recordLimits } from "../../version/limits.ts";
import { type CoordinatorDeps, resolveTimeToLive, timeToLiveCodec, toExpiry } from "../quorum/plan.ts";
import type { GetRequest, RequestedTimeToLive, RequestError, TimeToLive } from "../types.ts";
import { formatSum, MAX_FLOAT_LENGTH, parseLongDouble } from "./long-double.ts";

/**
 * The operations that a conditional write (conditional-request.ts) applies to the value of one key, as a pure
 * function of that value and one point in time.
 */

/**
 * A document is a hash if it is an object, and a set if it is an array of strings, provided that it has at most twice
 * the elements that commands can add. Every other value is a string. The *elements* of a hash are its fields, and
 * those of a set are its members, whose values are empty.
 */
export type KeyType = "string" | CollectionType;
export type CollectionType = "hash" | "set";

/**
 * A `timeToLive` of undefined means no expiry. A value is removed when its expiry time has passed, and a hash
 * or set also with its last element. An operation with a `type` fails if the key has another.
 */
export type KeyOperation<Ttl = TimeToLive | Expiry | undefined> =
  | { readonly kind: "read"; readonly type: KeyType | undefined }
  | {
      readonly kind: "put";
      readonly type: KeyType | undefined;
      readonly value: Uint8Array;
      readonly condition: "always" | "ifAbsent" | "ifPresent";
      /** If set, it is applied only if the key has this string. */
      readonly ifEqual?: Uint8Array | undefined;
      readonly timeToLive: Ttl;
      /** Whether `timeToLive` applies only if the key has no value, or only the default TTL. */
      readonly keepsExpiry: boolean;
    }
  /** Removes the value, and also earlier writes that the conditional write could not read. */
  | { readonly kind: "delete" }
  /** Removes only the value that it read, so that it never discards a value that no client has received. */
  | { readonly kind: "take"; readonly type: "string"; readonly ifEqual?: Uint8Array | undefined }
  /** Adds to a 64-bit decimal integer (0 if absent) and keeps its expiry, unless that is the default. */
  | { readonly kind: "increment"; readonly type: "string"; readonly amount: string }
  /** Likewise for a floating-point number (long-double.ts). The amount may be any text. */
  | { readonly kind: "incrementFloat"; readonly type: "string"; readonly amount: string }
  /** Changes the expiry of an existing value if all conditions hold. */
  | {
      readonly kind: "expire";
      readonly type: KeyType | undefined;
      readonly timeToLive: Ttl;
      readonly conditions: readonly ExpiryCondition[];
    }
  /** Reads the elements with these names, or all if `names` is undefined. */
  | {
      readonly kind: "readElements";
      readonly type: CollectionType;
      readonly names: readonly string[] | undefined;
    }
  /** Here and in the increments of a field, `timeToLive` applies only if the key has no value, or only the default TTL. */
  | {
      readonly kind: "putElements";
      readonly type: CollectionType;
      readonly elements: readonly { readonly name: string; readonly value: string }[];
      /** If true, it is applied only if none of the elements exists. */
      readonly isIfAbsent: boolean;
      readonly timeToLive: Ttl;
    }
  | { readonly kind: "removeElements"; readonly type: CollectionType; readonly names: readonly string[] }
  | {
      readonly kind: "incrementField";
      readonly type: "hash";
      readonly name: string;
      readonly amount: string;
      readonly timeToLive: Ttl;
    }
  | {
      readonly kind: "incrementFloatField";
      readonly type: "hash";
      readonly name: string;
      readonly amount: string;
      readonly timeToLive: Ttl;
    }
  /** Returns the key's version (key-version.ts) as its `reply`. It must be the only operation of its request. */
  | { readonly kind: "readVersion" }
  /** It must come first. Unless the key still has this version, the request fails with `precondition_failed`. */
  | { readonly kind: "checkVersion"; readonly version: Uint8Array }
  | ScriptOperation;

/** A program that applies other operations (scripts.ts). */
export interface ScriptOperation {
  readonly kind: "script";
  readonly source: Uint8Array;
  readonly args: readonly Uint8Array[];
  /** Its only source of randomness. */
  readonly seed: number;
  /** "remove" allows every operation that adds no data. */
  readonly access: "read" | "remove" | "write";
  /** Whose share of the node's time it uses. */
  readonly user: string;
}

/** Applies operations to the value of one key, in order and atomically. It is a conditional request. */
export interface ConditionalWriteRequest extends Omit<GetRequest, "isConsistent"> {
  /** At least one. */
  readonly operations: readonly ClientKeyOperation[];
}

/** An operation as the client sent it, before the bucket's TTL defaults are applied. */
export type ClientKeyOperation = KeyOperation<RequestedTimeToLive | undefined>;

/** Applies the bucket's TTL defaults. See `resolveTimeToLive`. */
export function resolveOperation(
  operation: ClientKeyOperation,
  bucket: BucketSettings | undefined,
  { ttlMarginMs, clusterTimeMs }: Pick<CoordinatorDeps, "ttlMarginMs" | "clusterTimeMs">,
): KeyOperation | RequestError {
  if (!("timeToLive" in operation)) return operation;
  const timeToLive = resolveTimeToLive(operation.timeToLive, bucket, ttlMarginMs(), clusterTimeMs);
  return isError(timeToLive) ? timeToLive : { ...operation, timeToLive };
}

const EXPIRY_CONDITIONS = {
  ifPersistent: (oldMs: number) => oldMs === Infinity,
  ifExpiring: (oldMs: number) => oldMs < Infinity,
  ifLater: (oldMs: number, newMs: number) => newMs > oldMs,
  ifEarlier: (oldMs: number, newMs: number) => newMs < oldMs,
};

export type ExpiryCondition = keyof typeof EXPIRY_CONDITIONS;

/** A value as a get returns it. */
export interface StoredValue {
  readonly value: Uint8Array;
  readonly contentType: string;
  readonly lifetime: Expiry;
}

/** A value without its elements. */
export interface TypedValue {
  readonly type: KeyType;
  /** Empty unless it is a string. See also `toBriefOutcome`. */
  readonly value: Uint8Array;
  /** The number of elements. */
  readonly size: number;
  readonly lifetime: Expiry;
}

export type OperationError =
  | "wrong_type"
  | "not_an_integer"
  | "field_not_an_integer"
  | "overflow"
  | "too_large"
  | "not_a_float"
  | "field_not_a_float"
  | "not_finite";

/** The effect of one operation. */
export interface Outcome {
  /** False if the operation only read the value, its condition did not hold, or it failed. */
  readonly isApplied: boolean;
  readonly error: OperationError | undefined;
  readonly before: TypedValue | undefined;
  readonly after: TypedValue | undefined;
  /** The previous values of the existing elements that the operation names. */
  readonly elements: ReadonlyMap<string, string>;
  /** What a script or "readVersion" returned. The other fields are then those of `NO_EFFECT`. */
  readonly reply?: Uint8Array;
}

export const STRING_CONTENT_TYPE = "application/octet-stream";
const EMPTY = new Uint8Array(0);
const NO_ELEMENTS: ReadonlyMap<string, string> = new Map();

/** The outcome of an operation that found no value and stored none. */
export const NO_EFFECT: Outcome = {
  isApplied: false,
  error: undefined,
  before: undefined,
  after: undefined,
  elements: NO_ELEMENTS,
};

export function isRead(operation: KeyOperation<unknown>): operation is ReadOperation {
  if (operation.kind === "script") return operation.access === "read";
  const { kind } = operation;
  return kind === "read" || kind === "readElements" || kind === "readVersion" || kind === "checkVersion";
}

function incrementsString({ kind }: KeyOperation<unknown>): boolean {
  return kind === "increment" || kind === "incrementFloat";
}

export function isScript(operation: KeyOperation<unknown>): operation is ScriptOperation {
  return operation.kind === "script";
}

/**
 * Omits the values that the operation does not return, so that most outcomes fit in the decision log. Only an
 * increment returns the new string.
 */
export function toBriefOutcome(operation: KeyOperation, outcome: Outcome): Outcome {
  const { kind } = operation;
  const { before, after, elements } = outcome;
  const brief = (value: TypedValue | undefined): TypedValue | undefined =>
    value && { ...value, value: EMPTY, lifetime: NO_EXPIRY };
  // The reply to PERSIST depends on what kind of expiry it has removed.
  const briefBefore = kind === "expire" && before ? { ...before, value: EMPTY } : brief(before);
  return {
    ...outcome,
    before: returnsOldString(operation) ? before : briefBefore,
    after: incrementsString(operation) && after ? { ...after, lifetime: NO_EXPIRY } : brief(after),
    elements:
      kind === "putElements" || outcome.error !== undefined
        ? NO_ELEMENTS
        : kind === "removeElements"
          ? new Map([...elements.keys()].map((name) => [name, ""]))
          : elements,
  };
}

/** A comparison returns only whether it held. */
function returnsOldString(operation: KeyOperation): boolean {
  if (operation.kind === "take") return operation.ifEqual === undefined;
  return (
    operation.kind === "read" ||
    (!incrementsString(operation) && "type" in operation && operation.type === "string")
  );
}

/** Whether the operation's brief outcome can be as large as the stored value. */
export function returnsStoredData(operation: KeyOperation): boolean {
  return operation.kind === "readElements" || returnsOldString(operation);
}

/** Whether the operation can create a key or add to its value. */
export function addsData(operation: KeyOperation<unknown>): boolean {
  const { kind } = operation;
  if (kind === "script") return operation.access === "write";
  const incrementsField = kind === "incrementField" || kind === "incrementFloatField";
  return kind === "put" || kind === "putElements" || incrementsString(operation) || incrementsField;
}

type ReadOperation =
  | Extract<KeyOperation, { kind: "read" | "readElements" | "readVersion" | "checkVersion" }>
  | (ScriptOperation & { access: "read" });

/** Applies the operations in order. See `KeyState` for the parameters. */
export function applyOperations(
  operations: readonly KeyOperation[],
  initial: StoredValue | undefined,
  nowMs: number,
  maxElementBytes: number,
): Outcome[] {
  const state = new KeyState(initial, nowMs, maxElementBytes);
  return operations.map((operation) => state.apply(operation));
}

type Effect = "applied" | "unchanged" | OperationError;

/** The value of one key while operations are applied to it. */
export class KeyState {
  readonly #nowMs: number;
  readonly #maxElementBytes: number;
  #current: TypedValue | undefined;
  /** Updated in place, because a copy for each operation would take quadratic time. */
  #elements = new Map<string, string>();
  /** The size of `#elements`. Computed when an element is first written. */
  #elementBytes: number | undefined;
  /** The encoding of the value. Undefined after a change. */
  #content: Omit<StoredValue, "lifetime"> | undefined;
  /** See `parseValue`. Writing another field must not turn these into strings. */
  #jsonFields = new Map<string, string>();

  /**
   * All operations are applied at cluster time `nowMs`, so a value cannot expire between them. A hash or set
   * cannot grow beyond `maxElementBytes` of names and values in JSON.
   */
  constructor(initial: StoredValue | undefined, nowMs: number, maxElementBytes: number) {
    this.#nowMs = nowMs;
    this.#maxElementBytes = maxElementBytes;
    this.#content = initial;
    if (initial === undefined) return;
    const { type, value, elements = this.#elements, jsonFields = this.#jsonFields } = parseValue(initial);
    this.#current = { type, value, size: elements.size, lifetime: initial.lifetime };
    this.#elements = elements;
    this.#jsonFields = jsonFields;
  }

  /** Undefined if there is no value. */
  get lifetime(): Expiry | undefined {
    return this.#current?.lifetime;
  }

  /** The current value, which is encoded if it has changed. Undefined if there is none. */
  get stored(): StoredValue | undefined {
    if (this.#current === undefined) return undefined;
    this.#content ??= encodeValue(this.#current, this.#elements, this.#jsonFields);
    const { value, contentType } = this.#content;
    return { value, contentType, lifetime: this.#current.lifetime };
  }

  copy(): KeyState {
    const copy = new KeyState(undefined, this.#nowMs, this.#maxElementBytes);
    copy.#current = this.#current;
    copy.#elements = new Map(this.#elements);
    copy.#elementBytes = this.#elementBytes;
    copy.#content = this.#content;
    copy.#jsonFields = new Map(this.#jsonFields);
    return copy;
  }

  /** Throws for a script, which needs a `ScriptRunner`. */
  apply(operation: KeyOperation): Outcome {
    const before = this.#current;
    const type = "type" in operation ? operation.type : undefined;
    const isWrongType = type !== undefined && before !== undefined && type !== before.type;
    const elements = isWrongType ? NO_ELEMENTS : this.#findElements(operation);
    const effect = isWrongType ? "wrong_type" : this.#apply(operation, elements);
    if (effect === "applied" && (this.#current?.lifetime.expiresAtMs ?? Infinity) <= this.#nowMs)
      this.#replace(undefined);
    const error = effect === "applied" || effect === "unchanged" ? undefined : effect;
    return { isApplied: effect === "applied", error, before, after: this.#current, elements };
  }

  #findElements(operation: KeyOperation): ReadonlyMap<string, string> {
    const select = (names: Iterable<string>): Map<string, string> => {
      const found = new Map<string, string>();
      for (const name of names) if (this.#elements.has(name)) found.set(name, this.#elements.get(name)!);
      return found;
    };
    if ("names" in operation) return select(operation.names ?? this.#elements.keys());
    if ("elements" in operation) return select(operation.elements.map(({ name }) => name));
    return "name" in operation ? select([operation.name]) : NO_ELEMENTS;
  }

  #apply(operation: KeyOperation, found: ReadonlyMap<string, string>): Effect {
    const current = this.#current;
    switch (operation.kind) {
      case "script":
        throw new Error("a script cannot be applied without an interpreter");
      case "read":
      case "readElements":
      case "readVersion":
      case "checkVersion":
        return "unchanged";
      case "put": {
        const { value, condition, timeToLive, keepsExpiry } = operation;
        if (!this.#equals(operation.ifEqual)) return "unchanged";
        if (condition === (current === undefined ? "ifPresent" : "ifAbsent")) return "unchanged";
        const lifetime = keepsExpiry ? this.#keptLifetime(timeToLive) : this.#toLifetime(timeToLive);
        return this.#replace({ type: "string", value, size: 0, lifetime });
      }
      case "delete":
        return this.#replace(undefined);
      case "take":
        return current === undefined || !this.#equals(operation.ifEqual)
          ? "unchanged"
          : this.#replace(undefined);
      case "increment": {
        const sum = addInt64(current?.value, operation.amount);
        if (typeof sum !== "bigint") return sum;
        this.#update("string", fromLatin1(String(sum)), undefined);
        this.#content = { value: encodeUtf8(formatInteger(sum)), contentType: DOCUMENT_CONTENT_TYPE };
        return "applied";
      }
      case "incrementFloat": {
        const sum = addFloat(
          current && toLatin1(current.value.subarray(0, MAX_FLOAT_LENGTH)),
          operation.amount,
        );
        return typeof sum === "string" ? sum : this.#update("string", fromLatin1(sum.text), undefined);
      }
      case "expire": {
        if (current === undefined) return "unchanged";
        const lifetime = this.#toLifetime(operation.timeToLive);
        // Conditions do not see the default TTL, but a key that is made persistent must lose it too.
        const oldMs =
          operation.timeToLive === undefined ? current.lifetime.expiresAtMs : ownExpiryMs(current.lifetime);
        const isAllowed = operation.conditions.every((condition) =>
          EXPIRY_CONDITIONS[condition](oldMs, lifetime.expiresAtMs),
        );
        if (isAllowed) this.#current = { ...current, lifetime };
        return isAllowed ? "applied" : "unchanged";
      }
      case "putElements": {
        if (operation.isIfAbsent && found.size > 0) return "unchanged";
        // Check the size before building the Map, in which very long names all have the same hash and so are slow.
        const length = operation.elements.reduce(
          (sum, { name, value }) => sum + name.length + value.length,
          0,
        );
        if (length > 2 * this.#maxElementBytes) return "too_large";
        const elements = new Map(operation.elements.map(({ name, value }) => [name, value]));
        if (!this.#putIfFits(elements, found)) return "too_large";
        for (const name of elements.keys()) this.#jsonFields.delete(name);
        return this.#update(operation.type, EMPTY, operation.timeToLive);
      }
      case "removeElements":
        if (found.size === 0) return "unchanged";
        if (this.#elementBytes !== undefined) this.#elementBytes -= countBytes(found);
        for (const name of found.keys()) this.#elements.delete(name);
        return this.#update(operation.type, EMPTY, current!.lifetime);
      case "incrementField": {
        const { name, amount, timeToLive } = operation;
        const digits = found.get(name)?.slice(0, MAX_INTEGER_BYTES + 1);
        const sum = addInt64(digits === undefined ? undefined : encodeUtf8(digits), amount);
        if (typeof sum !== "bigint") return sum === "overflow" ? sum : "field_not_an_integer";
        if (!this.#putIfFits(new Map([[name, String(sum)]]), found)) return "too_large";
        this.#jsonFields.set(name, formatInteger(sum));
        return this.#update("hash", EMPTY, timeToLive);
      }
      case "incrementFloatField": {
        const { name, amount, timeToLive } = operation;
        const sum = addFloat(found.get(name), amount);
        if (typeof sum === "string") return sum === "not_finite" ? sum : "field_not_a_float";
        if (!this.#putIfFits(new Map([[name, sum.text]]), found)) return "too_large";
        this.#jsonFields.delete(name);
        return this.#update("hash", EMPTY, timeToLive);
      }
    }
  }

  #equals(expected: Uint8Array | undefined): boolean {
    if (expected === undefined) return true;
    return this.#current?.type === "string" && compareBytes(this.#current.value, expected) === 0;
  }

  /** A put over HTTP can exceed the limits, so a write fails only if it also grows the value. */
  #putIfFits(elements: ReadonlyMap<string, string>, replaced: ReadonlyMap<string, string>): boolean {
    this.#elementBytes ??= countBytes(this.#elements);
    const addedElements = elements.size - replaced.size;
    if (addedElements > 0 && this.#elements.size + addedElements > recordLimits.elements) return false;
    const addedBytes = countBytes(elements) - countBytes(replaced);
    if (addedBytes > 0 && this.#elementBytes + addedBytes > this.#maxElementBytes) return false;
    this.#elementBytes += addedBytes;
    for (const [name, value] of elements) this.#elements.set(name, value);
    return true;
  }

  #update(type: KeyType, value: Uint8Array, timeToLive: TimeToLive | Expiry | undefined): Effect {
    const { size } = this.#elements;
    const lifetime = this.#keptLifetime(timeToLive);
    this.#current = type !== "string" && size === 0 ? undefined : { type, value, size, lifetime };
    this.#content = undefined;
    return "applied";
  }

  #replace(value: TypedValue | undefined): Effect {
    this.#current = value;
    this.#elements.clear();
    this.#elementBytes = 0;
    this.#content = undefined;
    return "applied";
  }

  /**
   * Keeps the expiry, but restarts a default TTL. Otherwise a key in constant use would vanish, although it shows no
   * TTL.
   */
  #keptLifetime(timeToLive: TimeToLive | Expiry | undefined): Expiry {
    const { lifetime } = this;
    return lifetime === undefined || isEviction(lifetime) ? this.#toLifetime(timeToLive) : lifetime;
  }

  #toLifetime(timeToLive: TimeToLive | Expiry | undefined): Expiry {
    return toExpiry(timeToLive, this.#nowMs) ?? NO_EXPIRY;
  }
}

function countBytes(elements: ReadonlyMap<string, string>): number {
  let bytes = 0;
  for (const [name, value] of elements) bytes += quotedBytes(name) + quotedBytes(value);
  return bytes;
}

/** The HTTP API can store any JSON in a field. Unless that is a string, the field's value is its JSON text. */
export function parseValue({ value, contentType }: Omit<StoredValue, "lifetime">): {
  readonly type: KeyType;
  readonly value: Uint8Array;
  readonly elements?: Map<string, string>;
  /** The JSON text of the fields that are not strings. */
  readonly jsonFields?: Map<string, string>;
} {
  if (contentType !== DOCUMENT_CONTENT_TYPE) return { type: "string", value };
  // A put can store anything with this content type.
  const json = tryDecode(() => compactJson(value)) ?? "";
  // This includes a counter beyond 2^53.
  if (isString(json)) return { type: "string", value: encodeUtf8(parseString(json)) };
  const maxElements = 2 * recordLimits.elements;
  const members = json.startsWith('["') ? splitArray(json, maxElements) : undefined;
  if (members?.every(isString) === true) {
    const elements = new Map(members.map((member) => [parseString(member), ""]));
    if (elements.size === members.length) return { type: "set", value: EMPTY, elements };
  }
  const fields = json.startsWith('{"') ? splitObject(json, maxElements) : undefined;
  if (fields === undefined) return { type: "string", value };
  const elements = new Map<string, string>();
  const jsonFields = new Map<string, string>();
  for (const [name, each] of fields) {
    elements.set(name, isString(each) ? parseString(each) : each);
    if (!isString(each)) jsonFields.set(name, each);
  }
  return { type: "hash", value: EMPTY, elements, jsonFields };
}

function isString(json: string): boolean {
  return json.startsWith('"');
}

/** Like a document, a hash or set is sorted. */
function encodeValue(
  { type, value }: TypedValue,
  elements: ReadonlyMap<string, string>,
  jsonFields: ReadonlyMap<string, string>,
): Omit<StoredValue, "lifetime"> {
  if (type === "string") return { value, contentType: STRING_CONTENT_TYPE };
  const names = [...elements.keys()].sort();
  const toField = (name: string): string =>
    `${JSON.stringify(name)}:${jsonFields.get(name) ?? JSON.stringify(elements.get(name))}`;
  const json = type === "hash" ? `{${names.map(toField).join()}}` : JSON.stringify(names);
  return { value: encodeUtf8(json), contentType: DOCUMENT_CONTENT_TYPE };
}

/** A missing value counts as 0. */
function addInt64(value: Uint8Array | undefined, amount: string): bigint | "not_an_integer" | "overflow" {
  const number = value === undefined ? 0n : parseInt64(value);
  if (number === undefined) return "not_an_integer";
  const sum = number + BigInt(amount);
  return isInt64(sum) ? sum : "overflow";
}

/** A missing value counts as 0. */
export function addFloat(
  value: string | undefined,
  amount: string,
): { text: string } | "not_a_float" | "not_finite" {
  const [a, b] = [parseLongDouble(value ?? "0"), parseLongDouble(amount)];
  if (a === undefined || b === undefined) return "not_a_float";
  const sum = formatSum(a, b);
  return sum === undefined ? "not_finite" : { text: sum };
}

const MAX_INTEGER_BYTES = 20;

/** Parses a signed 64-bit integer in its shortest decimal form. Returns undefined for anything else. */
export function parseInt64(bytes: Uint8Array): bigint | undefined {
  if (bytes.length > MAX_INTEGER_BYTES) return undefined;
  const digits = toLatin1(bytes);
  if (!/^(?:0|-?[1-9]\d*)$/.test(digits)) return undefined;
  const number = BigInt(digits);
  return isInt64(number) ? number : undefined;
}

export function isInt64(number: bigint): boolean {
  return BigInt.asIntN(64, number) === number;
}

const MAX_VALUE_BYTES = 256 * 1024 * 1024;
export const valueCodec = byteString(MAX_VALUE_BYTES);

const elementText = text(MAX_VALUE_BYTES);
const namesCodec = list(elementText, Infinity);
const typeCodec = optional(text<KeyType>(16));
const collectionTypeCodec = text<CollectionType>(16);
const amountCodec = checked(text(MAX_INTEGER_BYTES), (amount) => /^-?\d+$/.test(amount), "invalid increment");

export const storedValueCodec: Codec<StoredValue> = struct({
  value: valueCodec,
  contentType: elementText,
  lifetime: expiryCodec,
});

const typedValueCodec = optional(
  struct({ type: text<KeyType>(16), value: valueCodec, size: varint, lifetime: expiryCodec }),
);
const elementListCodec = list(struct({ name: elementText, value: elementText }), Infinity);
const toElementList = (elements: ReadonlyMap<string, string>): { name: string; value: string }[] =>
  Array.from(elements, ([name, value]) => ({ name, value }));

const elementsCodec: Codec<ReadonlyMap<string, string>> = {
  write: (writer, elements) => elementListCodec.write(writer, toElementList(elements)),
  read: (reader) => new Map(elementListCodec.read(reader).map(({ name, value }) => [name, value])),
  maxBytes: (elements) => elementListCodec.maxBytes(toElementList(elements)),
};

const outcomeFields = {
  error: optional(text<OperationError>(32)),
  before: typedValueCodec,
  after: typedValueCodec,
  elements: elementsCodec,
};

const scriptOutcomeCodec: Codec<Outcome> = {
  write: (writer, { reply }) => valueCodec.write(writer, reply!),
  read: (reader) => ({ ...NO_EFFECT, reply: valueCodec.read(reader) }),
  maxBytes: ({ reply }) => valueCodec.maxBytes(reply!),
};

export const outcomeCodec: Codec<Outcome> = oneOf(
  {
    unchanged: struct({ isApplied: literal(false), ...outcomeFields }),
    applied: struct({ isApplied: literal(true), ...outcomeFields }),
    script: scriptOutcomeCodec,
  },
  (outcome) => ("reply" in outcome ? "script" : outcome.isApplied ? "applied" : "unchanged"),
);

// The cast allows `ifEqual` to be absent.
export const keyOperationCodec = oneOf(
  {
    read: struct({ kind: literal("read"), type: typeCodec }),
    put: struct({
      kind: literal("put"),
      type: typeCodec,
      value: valueCodec,
      condition: text<"always" | "ifAbsent" | "ifPresent">(16),
      ifEqual: optional(valueCodec),
      timeToLive: timeToLiveCodec,
      keepsExpiry: bool,
    }),
    delete: struct({ kind: literal("delete") }),
    take: struct({ kind: literal("take"), type: literal("string"), ifEqual: optional(valueCodec) }),
    increment: struct({ kind: literal("increment"), type: literal("string"), amount: amountCodec }),
    expire: struct({
      kind: literal("expire"),
      type: typeCodec,
      timeToLive: timeToLiveCodec,
      conditions: list(
        checked(
          text<ExpiryCondition>(16),
          (name) => Object.hasOwn(EXPIRY_CONDITIONS, name),
          "invalid condition",
        ),
        4,
      ),
    }),
    readElements: struct({
      kind: literal("readElements"),
      type: collectionTypeCodec,
      names: optional(namesCodec),
    }),
    putElements: struct({
      kind: literal("putElements"),
      type: collectionTypeCodec,
      elements: elementListCodec,
      isIfAbsent: bool,
      timeToLive: timeToLiveCodec,
    }),
    removeElements: struct({ kind: literal("removeElements"), type: collectionTypeCodec, names: namesCodec }),
    incrementField: struct({
      kind: literal("incrementField"),
      type: literal("hash"),
      name: elementText,
      amount: amountCodec,
      timeToLive: timeToLiveCodec,
    }),
    script: struct({
      kind: literal("script"),
      source: valueCodec,
      args: list(valueCodec, Infinity),
      seed: varint,
      access: text<ScriptOperation["access"]>(16),
      user: elementText,
    }),
    // These exist since protocol 6 (`forwardEndpoint`).
    incrementFloat: struct({ kind: literal("incrementFloat"), type: literal("string"), amount: elementText }),
    incrementFloatField: struct({
      kind: literal("incrementFloatField"),
      type: literal("hash"),
      name: elementText,
      amount: elementText,
      timeToLive: timeToLiveCodec,
    }),
    readVersion: struct({ kind: literal("readVersion") }),
    checkVersion: struct({ kind: literal("checkVersion"), version: valueCodec }),
  },
  ({ kind }) => kind,
) satisfies Pick<Codec<KeyOperation>, "read"> as Codec<KeyOperation>;
