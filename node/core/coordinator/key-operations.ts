import { fromLatin1, toLatin1 } from "../codec/bytes.ts";
import { bool, byteString, checked, type Codec, list, literal, oneOf, struct, text } from "../codec/codec.ts";
import { type Expiry, NO_EXPIRY } from "../version/record.ts";
import { timeToLiveCodec, toExpiry } from "./plan.ts";
import type { TimeToLive } from "./types.ts";

/**
 * The operations that a conditional write (conditional-write.ts) applies to the value of one key, as a pure
 * function of that value and one point in time.
 */

/** A `timeToLive` of undefined means no expiry. A value whose expiry time has passed is removed. */
export type KeyOperation<Ttl = TimeToLive | Expiry | undefined> =
  | { readonly kind: "read" }
  | {
      readonly kind: "put";
      readonly value: Uint8Array;
      readonly condition: "always" | "ifAbsent" | "ifPresent";
      readonly timeToLive: Ttl;
      /** Whether `timeToLive` applies only if the key has no value. */
      readonly keepsExpiry: boolean;
    }
  /** Removes the value, and also earlier writes that the conditional write could not read. */
  | { readonly kind: "delete" }
  /** Removes only the value that it read, so that it never discards a value that no client has received. */
  | { readonly kind: "take" }
  /** Adds to a 64-bit decimal integer (0 if absent) and keeps its expiry. Not applied to other values. */
  | { readonly kind: "add"; readonly amount: string }
  /** Changes the expiry of an existing value if all conditions hold. */
  | { readonly kind: "expire"; readonly timeToLive: Ttl; readonly conditions: readonly ExpiryCondition[] };

const EXPIRY_CONDITIONS = {
  ifPersistent: (oldMs: number) => oldMs === Infinity,
  ifExpiring: (oldMs: number) => oldMs < Infinity,
  ifLater: (oldMs: number, newMs: number) => newMs > oldMs,
  ifEarlier: (oldMs: number, newMs: number) => newMs < oldMs,
};

export type ExpiryCondition = keyof typeof EXPIRY_CONDITIONS;

export interface StoredValue {
  readonly value: Uint8Array;
  readonly lifetime: Expiry;
}

/** The effect of one operation. */
export interface Outcome {
  /** False if the operation only read the value, or its condition did not hold. */
  readonly isApplied: boolean;
  readonly before: StoredValue | undefined;
  readonly after: StoredValue | undefined;
}

/** Applies the operations in order. No time passes between them, so a value cannot expire halfway. */
export function applyOperations(
  operations: readonly KeyOperation[],
  initial: StoredValue | undefined,
  nowMs: number,
): Outcome[] {
  let current = initial;
  return operations.map((operation) => {
    const before = current;
    const next = apply(operation, before, nowMs);
    if (next === "unchanged") return { isApplied: false, before, after: before };
    current = next !== undefined && next.lifetime.expiresAtMs > nowMs ? next : undefined;
    return { isApplied: true, before, after: current };
  });
}

function apply(
  operation: KeyOperation,
  current: StoredValue | undefined,
  nowMs: number,
): StoredValue | undefined | "unchanged" {
  switch (operation.kind) {
    case "read":
      return "unchanged";
    case "put": {
      const { value, condition, timeToLive, keepsExpiry } = operation;
      if (condition === (current === undefined ? "ifPresent" : "ifAbsent")) return "unchanged";
      const kept = keepsExpiry ? current?.lifetime : undefined;
      return { value, lifetime: kept ?? toExpiry(timeToLive, nowMs) ?? NO_EXPIRY };
    }
    case "delete":
      return undefined;
    case "take":
      return current === undefined ? "unchanged" : undefined;
    case "add": {
      const number = current === undefined ? 0n : parseInt64(current.value);
      if (number === undefined) return "unchanged";
      const sum = number + BigInt(operation.amount);
      if (!isInt64(sum)) return "unchanged";
      return { value: fromLatin1(String(sum)), lifetime: current?.lifetime ?? NO_EXPIRY };
    }
    case "expire": {
      if (current === undefined) return "unchanged";
      const lifetime = toExpiry(operation.timeToLive, nowMs) ?? NO_EXPIRY;
      const isAllowed = operation.conditions.every((condition) =>
        EXPIRY_CONDITIONS[condition](current.lifetime.expiresAtMs, lifetime.expiresAtMs),
      );
      return isAllowed ? { value: current.value, lifetime } : "unchanged";
    }
  }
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

export const valueCodec = byteString(256 * 1024 * 1024);

export const keyOperationCodec: Codec<KeyOperation> = oneOf(
  {
    read: struct({ kind: literal("read") }),
    put: struct({
      kind: literal("put"),
      value: valueCodec,
      condition: text<"always" | "ifAbsent" | "ifPresent">(16),
      timeToLive: timeToLiveCodec,
      keepsExpiry: bool,
    }),
    delete: struct({ kind: literal("delete") }),
    take: struct({ kind: literal("take") }),
    add: struct({
      kind: literal("add"),
      amount: checked(text(MAX_INTEGER_BYTES), (amount) => /^-?\d+$/.test(amount), "invalid increment"),
    }),
    expire: struct({
      kind: literal("expire"),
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
  },
  ({ kind }) => kind,
);
