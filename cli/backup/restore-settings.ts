import { isDeepStrictEqual } from "node:util";
import { type AdminClient, callAnyMember } from "../../client/admin.ts";
import { DynamoError } from "../../client/errors.ts";
import type { BucketSettings } from "../../common/api/admin.ts";
import type { AccessRules } from "../../common/api/auth.ts";
import { isRedisDatabase } from "../../common/api/http.ts";
import { updateAcl } from "../acl.ts";
import { type CliIo, UsageError } from "../io.ts";
import { onOneLine } from "../names.ts";
import { withRetries } from "../retry.ts";
import { latestRing, updateBuckets } from "../ring.ts";

/** Restores the parts of a backup that go through the admin API, and reports whatever it leaves out. */

/** The cluster, and the flags of `dynamokv restore`. */
interface Target {
  readonly admins: readonly AdminClient[];
  /** Whether there is a user, who may be an administrator, or the cluster secret. */
  readonly hasCredentials: boolean;
  readonly bucket?: readonly string[];
  readonly bucketSettings: boolean;
  readonly users: boolean;
  readonly replace: boolean;
  readonly dryRun: boolean;
}

/**
 * Applies the backup's settings to buckets that have none. Counts the buckets whose settings were applied, and
 * those that still differ from the backup.
 *
 * Call `restoreQuotas` after the keys are written. A full bucket holds more than its quota, so it would reject
 * some of its own keys.
 */
export async function restoreBucketSettings(
  inBackup: readonly BucketSettings[],
  current: readonly BucketSettings[],
  { admins, hasCredentials, bucket: selected, bucketSettings, dryRun }: Target,
  io: CliIo,
): Promise<{ bucketsConfigured: number; bucketsDiffering: number; restoreQuotas: () => Promise<void> }> {
  const backedUp = inBackup.map((settings) => {
    const { maxAgeSeconds, ...others } = settings;
    if (maxAgeSeconds === undefined || !isRedisDatabase(settings.name)) return settings;
    io.err(`The maximum age of ${settings.name} is left out, because a Redis database cannot have one.\n`);
    return others;
  });
  const unlimited = withoutQuotas(backedUp);
  // The operator, which passes --no-bucket-settings, also sets quotas only after the restore.
  const [wanted, actual] = bucketSettings ? [backedUp, current] : [unlimited, withoutQuotas(current)];
  const differing = [...new Set([...backedUp, ...current].map(({ name }) => name))].filter(
    (name) => selected?.includes(name) !== false && settingsOf(wanted, name) !== settingsOf(actual, name),
  );
  // An interrupted restore has applied everything but the quotas.
  const hasNone = (buckets: readonly BucketSettings[], name: string): boolean =>
    [settingsOf([], name), settingsOf(unlimited, name)].includes(settingsOf(buckets, name));
  const missing = bucketSettings ? differing.filter((name) => hasNone(current, name)) : [];
  if (missing.length > 0 && !hasCredentials)
    throw new UsageError(
      `restoring the settings of bucket ${missing.join(", ")} requires the cluster secret or an administrator; pass --secret-file or --user, ` +
        "or --no-bucket-settings to restore only the keys",
    );
  const apply = async (settings: readonly BucketSettings[]): Promise<void> => {
    if (missing.length === 0 || dryRun) return;
    const addMissing = (buckets: readonly BucketSettings[]): BucketSettings[] => {
      const added = settings.filter(({ name }) => missing.includes(name) && hasNone(buckets, name));
      return [...buckets.filter(({ name }) => !added.some((each) => each.name === name)), ...added];
    };
    await withRetries(() => updateBuckets(admins, addMissing));
    await awaitLatestRing(admins);
  };
  await apply(unlimited);
  for (const name of differing)
    io.err(
      missing.includes(name)
        ? `${dryRun ? "Would restore" : "Restored"} the settings of bucket ${onOneLine(name)}.\n`
        : `Bucket ${onOneLine(name)} has different settings than in the backup; see \`dynamokv bucket\`.\n`,
    );
  return {
    bucketsConfigured: missing.length,
    bucketsDiffering: differing.length - missing.length,
    restoreQuotas: async () => {
      if (!isDeepStrictEqual(backedUp, unlimited)) await apply(backedUp);
    },
  };
}

function withoutQuotas(buckets: readonly BucketSettings[]): BucketSettings[] {
  return buckets.map(({ quotaBytes: _bytes, quotaKeys: _keys, ...settings }) => settings);
}

/** Serializes a bucket's settings for comparison. A bucket that is not in the list has none. */
function settingsOf(buckets: readonly BucketSettings[], name: string): string {
  const settings = buckets.find((each) => each.name === name) ?? { name };
  return JSON.stringify(settings, Object.keys(settings).toSorted());
}

/** Waits until every member that responds has the latest ring, which holds the bucket settings. */
async function awaitLatestRing(admins: readonly AdminClient[]): Promise<void> {
  const { ring } = await withRetries(() => latestRing(admins));
  await withRetries(async () => {
    const { nodes } = await callAnyMember(admins, (admin) => admin.cluster());
    const behind = nodes.find(
      ({ membership, report }) => membership !== "none" && report !== null && report.ringEpoch < ring.epoch,
    );
    if (behind === undefined) return;
    throw new DynamoError(`${behind.name} has not received the bucket settings`, {
      code: "timeout",
      retriable: true,
    });
  });
}

/**
 * With --users, adds the users that the cluster lacks. Existing users, and the anonymous setting of a cluster
 * that has users, change only with --replace. Counts the users that were restored, and those that still
 * differ from the backup.
 */
export async function restoreUsers(
  backedUp: AccessRules | undefined,
  { admins, hasCredentials, users, replace, dryRun }: Target,
  io: CliIo,
): Promise<{ usersRestored: number; usersSkipped: number }> {
  if (users && !hasCredentials)
    throw new UsageError(
      "--users requires the cluster secret or an administrator; pass --secret-file or --user",
    );
  if (backedUp === undefined) {
    if (users) throw new UsageError("this backup has no users, because it was made with --without-secret");
    io.err("The backup does not include users.\n");
    return { usersRestored: 0, usersSkipped: 0 };
  }
  const merge = (current: AccessRules): AccessRules => ({
    anonymous: replace || Object.keys(current.users).length === 0 ? backedUp.anonymous : current.anonymous,
    users: replace ? { ...current.users, ...backedUp.users } : { ...backedUp.users, ...current.users },
  });
  // If the users cannot be read, assume a new cluster.
  let before: AccessRules = { anonymous: "write", users: {} };
  try {
    if (hasCredentials)
      before = (await withRetries(() => callAnyMember(admins, (admin) => admin.access()))).rules;
  } catch (error) {
    if (users || !(error instanceof DynamoError) || error.code !== "forbidden") throw error;
  }
  let after = users ? merge(before) : before;
  if (!dryRun && !isDeepStrictEqual(before, after)) {
    const { rules, pendingMembers } = await withRetries(() => updateAcl(admins, merge));
    after = rules;
    if (pendingMembers.length > 0) io.err(`Not yet updated with the users: ${pendingMembers.join(", ")}.\n`);
  }
  const differingIn = (rules: AccessRules): string[] =>
    Object.keys(backedUp.users).filter((name) => !isDeepStrictEqual(rules.users[name], backedUp.users[name]));
  const usersSkipped = differingIn(after);
  const usersRestored = differingIn(before).filter((name) => !usersSkipped.includes(name));
  const describe = (names: readonly string[], includesAnonymous: boolean): string =>
    [
      ...names.map((name) => `user ${name}`),
      ...(includesAnonymous ? [`anonymous access "${backedUp.anonymous}"`] : []),
    ].join(", ");
  const restored = describe(usersRestored, after.anonymous !== before.anonymous);
  const skipped = describe(usersSkipped, after.anonymous !== backedUp.anonymous);
  if (restored !== "") io.err(`${dryRun ? "Would restore" : "Restored"} ${restored}.\n`);
  if (skipped !== "") io.err(`Not restored without ${users ? "--replace" : "--users"}: ${skipped}.\n`);
  return { usersRestored: usersRestored.length, usersSkipped: usersSkipped.length };
}
