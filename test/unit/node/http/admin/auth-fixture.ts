import { Access } from "../../../../../node/core/auth/acl.ts";
import { AdminAuth } from "../../../../../node/http/admin/auth.ts";
import { Authenticator } from "../../../../../node/server/authenticator.ts";

/** Authentication for the admin port of a cluster with this secret and no users. */
export function adminAuth(secret: Uint8Array): AdminAuth {
  const authenticator = new Authenticator({
    access: () => new Access({ anonymous: "none", users: {} }),
    clusterKeys: () => [secret],
    nowMs: () => Date.now(),
    observer: { recordAnonymousAccess: () => {} },
    audit: { authenticationFailed: () => {} },
  });
  return new AdminAuth(() => [secret], authenticator);
}
