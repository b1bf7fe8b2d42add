/** JSON schemas of the client API's request bodies: the operations of a batch, and of an update. */
import { Type } from "typebox";
import {
  MAX_REQUEST_ID_LENGTH,
  MAX_TTL_SECONDS,
  MAX_UPDATE_OPERATIONS,
  MAX_UPDATE_PATH_NAMES,
} from "./http.ts";
import { closed, type Infer, time } from "./schema.ts";

const keyFields = {
  bucket: Type.String({ description: "Percent-encoded as in a URL path." }),
  key: Type.String({ description: "Percent-encoded as in a URL path." }),
  sort: Type.Optional(
    Type.String({ description: "Selects an item of the key. Percent-encoded like the key." }),
  ),
};
const requestId = Type.Optional(
  Type.String({
    pattern: `^[!-~]{1,${MAX_REQUEST_ID_LENGTH}}$`,
    description:
      `1 to ${MAX_REQUEST_ID_LENGTH} printable ASCII characters without spaces. Identifies the write, so that it can be ` +
      "retried in another batch. Default: the request ID of the batch and the operation's index.",
  }),
);
const context = Type.Optional(
  Type.String({
    description: "From a get, like `X-Dynamo-Context`. Without it, a write replaces what it finds.",
  }),
);
const seconds = (description: string) =>
  Type.Optional(Type.Integer({ format: "int64", minimum: 0, maximum: MAX_TTL_SECONDS, description }));
const ttlSeconds = seconds("Time to live in seconds, or 0 for no expiry, like `ttl_s`.");

/** Unknown fields are rejected, because ignoring a misspelled `ttlSeconds` would store a session forever. */
export const BatchOperation = Type.Union([
  Type.Object({ op: Type.Literal("get"), ...keyFields }, { title: "BatchGet", ...closed }),
  Type.Object(
    {
      op: Type.Literal("put"),
      ...keyFields,
      value: Type.String({ contentEncoding: "base64", description: "Base64-encoded." }),
      contentType: Type.Optional(Type.String()),
      context,
      ttlSeconds,
      maxAgeSeconds: seconds("Maximum lifetime in seconds, like `max_age_s`."),
      expires: Type.Optional(
        time("To copy a value from a scan: its expiry time, instead of `ttlSeconds` and `maxAgeSeconds`."),
      ),
      renewableUntil: Type.Optional(
        time("The limit for renewals, like `renewable_until_ms`. Default: as for `max_age_s`."),
      ),
      modified: Type.Optional(time("Like `modified_ms`. Requires a context.")),
      ttlFromNow: Type.Optional(Type.Boolean({ description: "Like `ttl_from_now`." })),
      ifNew: Type.Optional(Type.Boolean({ description: "For documents only, like `if_new`." })),
      ifMissing: Type.Optional(
        Type.Boolean({
          description:
            "Like `ifNew`, but also writes if the document was deleted, has expired or is lost, as a restore needs.",
        }),
      ),
      requestId,
    },
    { title: "BatchPut", ...closed },
  ),
  Type.Object(
    {
      op: Type.Literal("delete"),
      ...keyFields,
      context,
      writtenBefore: Type.Optional(
        time(
          "Instead of a context: deletes the key only if its last write is known to be before this time, and spares concurrent writes. Otherwise the result is 412.",
        ),
      ),
      requestId,
    },
    { title: "BatchDelete", ...closed },
  ),
  Type.Object({ op: Type.Literal("renew"), ...keyFields, ttlSeconds }, { title: "BatchRenew", ...closed }),
]);
export type BatchOperation = Infer<typeof BatchOperation>;

export const MAX_BATCH_OPERATIONS = 100;

export const BatchRequest = Type.Object(
  {
    operations: Type.Array(BatchOperation, {
      minItems: 1,
      maxItems: MAX_BATCH_OPERATIONS,
      description: "Each key or item may appear at most once.",
    }),
  },
  { title: "BatchRequest", ...closed },
);

/** A lone surrogate has no UTF-8 encoding. */
const unicode = Type.Refine(
  Type.String(),
  (text) => !/\p{Surrogate}/u.test(text),
  () => "must be well-formed Unicode",
);
const documentPath = Type.Array(unicode, {
  maxItems: MAX_UPDATE_PATH_NAMES,
  description: "The names that lead from the root to a field. Empty for the whole document.",
});
const members = (description: string) => Type.Array(unicode, { description });
const operation = <Op extends string, Fields extends Type.TProperties>(
  op: Op,
  title: string,
  description: string,
  fields: Fields,
) => Type.Object({ op: Type.Literal(op), path: documentPath, ...fields }, { title, description, ...closed });

export const UpdateOperation = Type.Union([
  operation("set", "SetOperation", "Replaces everything at the path.", {
    value: Type.Unknown({ description: "Any JSON value." }),
  }),
  operation("unset", "UnsetOperation", "Removes everything at the path.", {}),
  operation("increment", "IncrementOperation", "Adds to an integer, or to 0 if nothing is there.", {
    by: Type.Optional(
      Type.Integer({
        minimum: Number.MIN_SAFE_INTEGER,
        maximum: Number.MAX_SAFE_INTEGER,
        description: "At most ±(2^53−1). Defaults to 1.",
      }),
    ),
  }),
  operation("take", "TakeOperation", "Subtracts from an integer, and unsets it if that leaves 0 or less.", {
    by: Type.Optional(
      Type.Integer({
        minimum: 1,
        maximum: Number.MAX_SAFE_INTEGER,
        description: "From 1 to 2^53−1. Defaults to 1.",
      }),
    ),
  }),
  operation("add", "AddOperation", "Adds members to a set.", {
    members: members("The strings to add. An empty list changes nothing."),
  }),
  operation("remove", "RemoveOperation", "Removes members from a set.", {
    members: members(
      "The strings to remove. An empty list changes nothing. To remove everything at the path, use `unset`.",
    ),
  }),
]);

export const UpdateRequest = Type.Object(
  {
    operations: Type.Array(UpdateOperation, {
      minItems: 1,
      maxItems: MAX_UPDATE_OPERATIONS,
      description: "No path may be a prefix of another.",
    }),
  },
  { title: "UpdateRequest", ...closed },
);
