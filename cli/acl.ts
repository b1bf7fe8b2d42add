import { setTimeout as delay } from "node:timers/promises";
import { type AdminClient, callAnyNode } from "../client/admin.ts";
import { DynamoError } from "../client/errors.ts";
import type { AccessRules, AccessVersion } from "../common/api/auth.ts";

export interface AclUpdate {
  readonly rules: AccessRules;
  /** The names of members that have not received the change yet and still enforce the previous rules. */
  readonly pendingMembers: readonly string[];
}

const MAX_ATTEMPTS = 5;
const RETRY_DELAY_MS = 200;
/** How long to wait for a change to propagate. Members get it almost immediately unless they are down. */
const PROPAGATION_TIMEOUT_MS = 5_000;

/**
 * Updates the ACL with a read-modify-write, retrying on a version conflict. Of two concurrent updates through
 * different nodes, the one with the higher hash wins (node/core/auth/acl-replicator.ts). Resolves once all
 * members have this version or one that supersedes it, or after a timeout. Rejects with DynamoError.
 */
export function updateAcl(
  admins: readonly AdminClient[],
  change: (rules: AccessRules) => AccessRules,
): Promise<AclUpdate> {
  return callAnyNode(admins, async (admin) => {
    for (let attempt = 1; ; attempt++) {
      const { version, rules } = await admin.access();
      const newRules = change(rules);
      try {
        const aclVersion = await admin.setAccess(newRules, version);
        return { rules: newRules, pendingMembers: await awaitPropagation(aclVersion, admin) };
      } catch (error) {
        const isVersionConflict = error instanceof DynamoError && error.code === "version_conflict";
        if (!isVersionConflict || attempt === MAX_ATTEMPTS) throw error;
        await delay(RETRY_DELAY_MS);
      }
    }
  });
}

async function awaitPropagation(aclVersion: AccessVersion, admin: AdminClient): Promise<readonly string[]> {
  const deadlineMs = performance.now() + PROPAGATION_TIMEOUT_MS;
  const { members } = await admin.members();
  let pendingMembers = members.filter(({ state, self }) => state !== "none" && !self);
  for (;;) {
    const upToDate = await Promise.all(pendingMembers.map(({ id }) => hasAclVersion(id, aclVersion, admin)));
    pendingMembers = pendingMembers.filter((_, i) => !upToDate[i]);
    if (pendingMembers.length === 0 || performance.now() > deadlineMs)
      return pendingMembers.map(({ name, id }) => name || id);
    await delay(RETRY_DELAY_MS);
  }
}

async function hasAclVersion(node: string, aclVersion: AccessVersion, admin: AdminClient): Promise<boolean> {
  try {
    const { access } = await admin.nodeStatus(node);
    return (
      access.version > aclVersion.version ||
      (access.version === aclVersion.version && access.hash >= aclVersion.hash)
    );
  } catch (error) {
    if (error instanceof DynamoError) return false;
    throw error;
  }
}
