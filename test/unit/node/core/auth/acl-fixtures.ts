import { createHash } from "node:crypto";
import { AclReplicator } from "../../../../../node/core/auth/acl-replicator.ts";
import type { AccessRules, Anonymous } from "../../../../../node/core/auth/acl.ts";
import { createRpc, idleRuntime } from "../../../../support/virtual/rpc-fixtures.ts";

export const PASSWORD = "a-password-of-more-than-32-characters";
export const OTHER_PASSWORD = "another-password-of-32-characters-or-more";

export const sha256 = (text: string): string => createHash("sha256").update(text).digest("hex");

/** An ACL with a single user, `shop`, who has these permissions and the password `PASSWORD`. */
export function rulesFor(
  buckets: AccessRules["users"][string]["buckets"],
  { anonymous = "none" }: { anonymous?: Anonymous } = {},
): AccessRules {
  return { anonymous, users: { shop: { passwords: [{ sha256: sha256(PASSWORD) }], buckets } } };
}

/** The ACL of a node without peers, for tests that run in real time. */
export function standaloneAccess(anonymous: Anonymous): AclReplicator {
  return new AclReplicator({
    ...idleRuntime,
    anonymous,
    store: { load: () => undefined, save: () => Promise.resolve() },
    rpc: createRpc(),
    peerVersions: () => [],
    gossipNow: () => undefined,
  });
}
