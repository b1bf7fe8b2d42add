import type { AccessRules, AccessUser } from "../../common/api/auth.ts";

/** Decides which changes the console offers. The node checks every request regardless. */

export type Permissions = Pick<AccessUser, "admin" | "buckets">;

/** `user` is undefined for a token, which names its role first (common/api/credentials.ts). */
export function findPermissions(
  { authorization, user }: { readonly authorization: string; readonly user?: string },
  { users }: AccessRules,
): Permissions {
  if (user !== undefined) return users[user] ?? { buckets: [] };
  const admin = authorization.startsWith("Bearer viewer.") ? "read" : "write";
  return { admin, buckets: [{ name: "*", permissions: ["read", "write"] }] };
}

/** `bucket` is not percent-encoded. The nodes have the same rule in node/core/auth/acl.ts. */
export function mayWriteTo({ admin, buckets }: Permissions, bucket: string): boolean {
  const stem = bucket.replace(/\.(doc|lww)$/, "");
  return (
    admin === "write" &&
    buckets.some(
      ({ name, permissions }) =>
        permissions.includes("write") &&
        (name.endsWith("*") ? stem.startsWith(name.slice(0, -1)) : name === bucket),
    )
  );
}
