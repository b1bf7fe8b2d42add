/** JSON of users and their rights on the admin port. It belongs to the contract in admin.ts. */
import { Type } from "typebox";
import { closed, dictionary, type Shape } from "./schema.ts";

const AccessPassword = Type.Object(
  {
    sha256: Type.String({ description: "SHA-256 of the password, as 64 hex digits in lower case." }),
    until: Type.Optional(
      Type.String({
        description: "When it ends: ISO 8601 in UTC, such as 2030-01-31T10:00:00Z. Without it, never.",
      }),
    ),
  },
  { title: "AccessPassword", ...closed },
);

const BucketPermissions = Type.Object(
  {
    name: Type.String({ description: "A bucket, or the beginning of names before one final `*`." }),
    can: Type.Array(Type.Enum(["read", "write"]), { minItems: 1, maxItems: 2 }),
  },
  { title: "BucketPermissions", ...closed },
);
export type BucketPermissions = Shape<typeof BucketPermissions>;

export const AccessUser = Type.Object(
  {
    passwords: Type.Array(AccessPassword, {
      minItems: 1,
      maxItems: 8,
      description: "Each of them is good, so that one can be replaced without a gap.",
    }),
    buckets: Type.Array(BucketPermissions, { maxItems: 256 }),
  },
  { title: "AccessUser", ...closed },
);
export type AccessUser = Shape<typeof AccessUser>;

/**
 * Answer of GET /admin/v1/access, and body of PUT /admin/v1/access, to any one node. The version of the
 * document is the answer's ETag. The PUT names the version that its author has read, in If-Match.
 *
 * - 400 `invalid_request` names the wrong field.
 * - 412 `version_conflict`: somebody else has changed it. Read it again.
 * - 428 `precondition_required`: If-Match is missing.
 *
 * If the document is as wanted already, the answer is 200, whatever If-Match says. So a PUT can be sent
 * again.
 */
export const AccessRules = Type.Object(
  {
    anonymous: Type.Enum(["none", "read", "write"], {
      description: "What requests without credentials may do in every bucket. `write`: read and write.",
    }),
    users: dictionary(AccessUser, {
      description: "By name. The user `cluster` always exists, and is not here.",
    }),
  },
  { title: "AccessRules", ...closed },
);
export type AccessRules = Shape<typeof AccessRules>;

/** Names one state of the document. Of two, the greater version counts, then the greater hash. */
export const AccessVersion = Type.Object(
  { version: Type.Integer(), hash: Type.String() },
  { title: "AccessVersion" },
);
export type AccessVersion = Shape<typeof AccessVersion>;
