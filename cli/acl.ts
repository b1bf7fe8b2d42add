import { setTimeout as delay } from "node:timers/promises";
import { type AdminClient, callAnyNode } from "../client/admin.ts";
import { DynamoError } from "../client/errors.ts";
import type { AdminMember, AdminStatus } from "../common/api/admin.ts";
import type { AccessRules, AccessVersion } from "../common/api/auth.ts";
import { scaled } from "./timeout-scale.ts";

export interface AclUpdate {
  readonly rules: AccessRules;
  /** The names of members that have not received the change yet and still enforce the previous rules. */
  readonly pendingMembers: readonly string[];
}

const MAX_ATTEMPTS = 5;
const RETRY_DELAY_MS = 200;
/** How long to wait for the next member to receive a change. Members that are up receive it almost immediately. */
const PROPAGATION_TIMEOUT_MS = 5_000;

/**
 * Updates the ACL with a read-modify-write, retrying on a version conflict. Concurrent updates through
 * different nodes are merged (node/core/auth/acl-document.ts). Resolves once all reachable members have the
 * update, or after a timeout. Rejects with DynamoError.
 */
export function updateAcl(
  admins: readonly AdminClient[],
  change: (rules: AccessRules) => AccessRules,
): Promise<AclUpdate> {
  return callAnyNode(admins, async (admin) => {
    // Read them first, because the change may revoke the caller's own access.
    const { members } = await admin.members();
    for (let attempt = 1; ; attempt++) {
      const { etag, rules } = await admin.access();
      const newRules = change(rules);
      try {
        const aclVersion = await admin.setAccess(newRules, etag);
        return { rules: newRules, pendingMembers: await awaitPropagation(aclVersion, members, admin) };
      } catch (error) {
        const isVersionConflict = error instanceof DynamoError && error.code === "version_conflict";
        if (!isVersionConflict || attempt === MAX_ATTEMPTS) throw error;
        await delay(RETRY_DELAY_MS);
      }
    }
  });
}

async function awaitPropagation(
  aclVersion: AccessVersion,
  members: readonly AdminMember[],
  admin: AdminClient,
): Promise<readonly string[]> {
  let deadlineMs = performance.now() + scaled(PROPAGATION_TIMEOUT_MS);
  let pendingMembers = members.filter(({ state, self }) => state !== "none" && !self);
  // The hashes of the ACLs that include the update. Any later ACL of the node that accepted it does too.
  const hashes = new Set([aclVersion.hash]);
  // This node cannot ask a member that it has marked down, so there is no point in waiting for one.
  const isWaiting = (): boolean => pendingMembers.some(({ reachable }) => reachable);
  while (isWaiting() && performance.now() < deadlineMs) {
    const [own, ...others] = await Promise.all(
      [admin.status(), ...pendingMembers.map(({ id }) => admin.status({ node: id }))].map(readAclHash),
    );
    if (own !== undefined) hashes.add(own);
    const remaining = pendingMembers.filter((_, i) => others[i] === undefined || !hashes.has(others[i]));
    if (remaining.length < pendingMembers.length)
      deadlineMs = performance.now() + scaled(PROPAGATION_TIMEOUT_MS);
    pendingMembers = remaining;
    if (isWaiting()) await delay(RETRY_DELAY_MS);
  }
  return pendingMembers.map(({ name, id }) => name || id);
}

/** Undefined if the node does not respond. */
async function readAclHash(status: Promise<AdminStatus>): Promise<string | undefined> {
  try {
    return (await status).access.hash;
  } catch (error) {
    if (error instanceof DynamoError) return undefined;
    throw error;
  }
}
