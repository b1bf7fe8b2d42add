/** JSON schemas for users and their permissions. Part of the admin API contract (see admin.ts). */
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
 * The ACL: response of GET /admin/v1/access and body of PUT /admin/v1/access, which any node accepts. The
 * response carries the ACL version as its ETag, and a PUT must send the version it is based on in If-Match.
 *
 * - 400 `invalid_request`: the message names the invalid field.
 * - 412 `version_conflict`: the ACL was modified concurrently. Read it again.
 * - 428 `precondition_required`: If-Match is missing.
 *
 * A PUT that would not change the ACL returns 200 regardless of If-Match, so it is safe to retry.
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

/** Identifies one revision of the ACL. The higher version wins, and the higher hash breaks ties. */
export const AccessVersion = Type.Object(
  { version: Type.Integer(), hash: Type.String() },
  { title: "AccessVersion" },
);
export type AccessVersion = Shape<typeof AccessVersion>;
