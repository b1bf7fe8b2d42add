import { setTimeout as delay } from "node:timers/promises";
import { type AdminClient, askAny } from "../client/admin.ts";
import { DynamoError } from "../client/errors.ts";
import type { AccessRules, AccessVersion } from "../common/api/auth.ts";

export interface ChangedAccess {
  readonly rules: AccessRules;
  /** Names of the members that have not got the change yet. Until then, the earlier rules count there. */
  readonly late: readonly string[];
}

const MAX_ATTEMPTS = 5;
const AGAIN_MS = 200;
/** Members get a change within a moment. Only those that are away take longer. */
const SPREADS_MS = 5_000;

/**
 * Reads who may do what, changes it and sets it. If somebody else was quicker, it begins again with the new
 * rules, so that nobody's change is lost. Resolves when all members have the change, or after a while.
 * Rejects with DynamoError.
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
