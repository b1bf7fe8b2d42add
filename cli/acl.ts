import { setTimeout as delay } from "node:timers/promises";
import { type AdminClient, askAny } from "../client/admin.ts";
import { DynamoError } from "../client/errors.ts";
import type { AccessRules, AccessVersion } from "../common/api/auth.ts";

export interface ChangedAccess {
  readonly rules: AccessRules;
  /** The names of members that have not received the change yet and still enforce the previous rules. */
  readonly late: readonly string[];
}

const MAX_ATTEMPTS = 5;
const AGAIN_MS = 200;
/** How long to wait for a change to propagate. Members get it almost immediately unless they are down. */
const SPREADS_MS = 5_000;

/**
 * Updates the ACL with a read-modify-write, retrying on a version conflict so that no concurrent change is
 * lost. Resolves once all members have the change, or after a timeout. Rejects with DynamoError.
 */
export function changeAccess(
  admins: readonly AdminClient[],
  change: (rules: AccessRules) => AccessRules,
): Promise<ChangedAccess> {
  return askAny(admins, async (admin) => {
    for (let attempt = 1; ; attempt++) {
      const { version, rules } = await admin.access();
      const changed = change(rules);
      try {
        const stamp = await admin.setAccess(changed, version);
        return { rules: changed, late: await membersWithout(stamp, admin) };
      } catch (error) {
        const isPassed = error instanceof DynamoError && error.code === "version_conflict";
        if (!isPassed || attempt === MAX_ATTEMPTS) throw error;
        await delay(AGAIN_MS);
      }
    }
  });
}

async function membersWithout(stamp: AccessVersion, admin: AdminClient): Promise<readonly string[]> {
  const endsMs = performance.now() + SPREADS_MS;
  const { members } = await admin.members();
  let late = members.filter(({ state, self }) => state !== "none" && !self);
  for (;;) {
    const haveIt = await Promise.all(late.map(({ id }) => hasAccess(id, stamp, admin)));
    late = late.filter((_, i) => !haveIt[i]);
    if (late.length === 0 || performance.now() > endsMs) return late.map(({ name, id }) => name || id);
    await delay(AGAIN_MS);
  }
}

async function hasAccess(node: string, stamp: AccessVersion, admin: AdminClient): Promise<boolean> {
  try {
    const { access } = await admin.statusOf(node);
    return access.version > stamp.version || (access.version === stamp.version && access.hash >= stamp.hash);
  } catch (error) {
    if (error instanceof DynamoError) return false;
    throw error;
  }
}
