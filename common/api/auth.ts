/** JSON schemas for users and their permissions. Part of the admin API contract (see admin.ts). */
import { Type } from "typebox";
import { closed, dictionary, type Infer } from "./schema.ts";

const AccessPassword = Type.Object(
  {
    sha256: Type.String({ description: "SHA-256 of the password, as 64 lowercase hex digits." }),
    expiresAt: Type.Optional(
      Type.String({
        description:
          "Expiry time as ISO 8601 in UTC, such as 2030-01-31T10:00:00Z. If omitted, the password never " +
          "expires.",
      }),
    ),
  },
  { title: "AccessPassword", ...closed },
);

const BucketPermissions = Type.Object(
  {
    name: Type.String({
      description:
        "A bucket name, or a name prefix followed by `*`. A prefix is compared with names without `.doc` or `.lww`.",
    }),
    permissions: Type.Array(Type.Enum(["read", "write"]), { minItems: 1, maxItems: 2 }),
  },
  { title: "BucketPermissions", ...closed },
);
export type BucketPermissions = Infer<typeof BucketPermissions>;

export const AccessUser = Type.Object(
  {
    passwords: Type.Array(AccessPassword, {
      minItems: 1,
      maxItems: 8,
      description: "All listed passwords are valid, which allows rotation without downtime.",
    }),
    buckets: Type.Array(BucketPermissions, { maxItems: 256 }),
    admin: Type.Optional(
      Type.Enum(["read", "write"], {
        description:
          "Makes the user an administrator. `read` allows reading the cluster's state and users, and `write` " +
          "also allows every change. Access to stored values depends on `buckets` alone.",
      }),
    ),
  },
  { title: "AccessUser", ...closed },
);
export type AccessUser = Infer<typeof AccessUser>;

/** The ACL. */
export const AccessRules = Type.Object(
  {
    anonymous: Type.Enum(["none", "read", "write"], {
      description: "Permission of unauthenticated requests, in every bucket. `write` includes `read`.",
    }),
    users: dictionary(AccessUser, {
      description: "Users by name. The built-in user `cluster` is not listed.",
    }),
  },
  { title: "AccessRules", ...closed },
);
export type AccessRules = Infer<typeof AccessRules>;

/** Identifies one revision of the ACL. */
export const AccessVersion = Type.Object(
  {
    version: Type.Integer({ description: "Number of updates that the ACL includes." }),
    hash: Type.String({ description: "Equal on nodes that have received the same updates." }),
  },
  { title: "AccessVersion" },
);
export type AccessVersion = Infer<typeof AccessVersion>;
