import { bool, byteString, literal, oneOf, optional, struct, text, varint } from "../bytes/message-shape.ts";
import type { AskedTimeToLive, Failure, FailureCode, KeyOfBucket, TimeToLive } from "./requests.ts";

/** A conditional write (conditional-write.ts) on its way to the node that decides, and the answer. */
const BYTES_MAX = 256 * 1024 * 1024;
const NAME_BYTES_MAX = 64 * 1024;

export type Change<Life = TimeToLive | undefined> =
  | {
      /** "create": only if nothing is shown. "update": only if something is. "replace": always. */
      readonly kind: "create" | "update" | "replace";
      readonly value: Uint8Array;
      /** Undefined: for ever. */
      readonly timeToLive: Life;
    }
  /** Deletes, and answers with what was there. */
  | { readonly kind: "take" }
  /** To the number that is there, or to 0. It is a 64-bit integer as text, and keeps its life. */
  | { readonly kind: "add"; readonly amount: string }
  /** Gives another life to the value that is there. */
  | { readonly kind: "expire"; readonly timeToLive: Life };

export interface ChangeRequest<Life = TimeToLive | undefined> extends KeyOfBucket {
  readonly requestId: string;
  readonly timeoutMs: number;
  readonly change: Change<Life>;
}

/** As a client asks. What it does not say comes from the settings of the bucket. */
export type AskedChange = ChangeRequest<AskedTimeToLive | undefined>;

export type ChangeOutcome =
  | {
      readonly kind: "changed";
      /** False: what is there did not allow the write. */
      readonly isWritten: boolean;
      /** The value that was shown before. Undefined: none. */
      readonly before: Uint8Array | undefined;
      /** The value that is shown now. */
      readonly after: Uint8Array | undefined;
    }
  | Failure;

const value = byteString(BYTES_MAX);
const timeToLive = optional(struct({ ttlMs: varint, maxAgeMs: varint }));

export const changeRequestShape = struct({
  bucket: byteString(NAME_BYTES_MAX),
  key: byteString(NAME_BYTES_MAX),
  requestId: text(NAME_BYTES_MAX),
  timeoutMs: varint,
  change: oneOf(
    {
      create: struct({ kind: literal("create"), value, timeToLive }),
      replace: struct({ kind: literal("replace"), value, timeToLive }),
      take: struct({ kind: literal("take") }),
      add: struct({ kind: literal("add"), amount: text(20) }),
      update: struct({ kind: literal("update"), value, timeToLive }),
      expire: struct({ kind: literal("expire"), timeToLive }),
    },
    ({ kind }) => kind,
  ),
});

export const changeOutcomeShape = oneOf(
  {
    changed: struct({
      kind: literal("changed"),
      isWritten: bool,
      before: optional(value),
      after: optional(value),
    }),
    failed: struct({
      kind: literal("failed"),
      code: text<FailureCode>(NAME_BYTES_MAX),
      message: text(NAME_BYTES_MAX),
      maybeApplied: bool,
      context: value,
    }),
  },
  ({ kind }) => kind,
);
