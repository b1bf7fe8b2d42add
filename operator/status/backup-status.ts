import { nextScheduledTime } from "../api/schedule.ts";
import type { ClusterCondition, DynamoClusterStatus } from "../api/v1beta1/cluster.ts";
import type { ActivePod, ObservedState } from "../observe/state.ts";
import { isHibernating } from "../plan/hibernation.ts";
import { STARTING_DEADLINE_SECONDS } from "../resources/jobs.ts";
import { backupJobName } from "../resources/metadata.ts";

/**
 * The backup fields of a cluster's status, and its BackedUp condition. The previous status carries the latest
 * backup and the time at which backups were enabled, because deleting the CronJob deletes every other record.
 */

export type BackupFields = Pick<DynamoClusterStatus, "backup" | "backupsEnabledTime" | "backupDeadline">;

export interface BackupStatus {
  readonly fields: BackupFields;
  readonly condition: Pick<ClusterCondition, "status" | "reason" | "message">;
}

/** Undefined if backups are disabled. */
export function evaluateBackups(observed: ObservedState): BackupStatus | undefined {
  const { spec, status } = observed.cluster;
  if (spec.backup === undefined) return undefined;
  const backup = latestStored(observed);
  const backupsEnabledTime = status?.backupsEnabledTime ?? observed.now;
  const fields = { backupsEnabledTime, ...(backup === undefined ? {} : { backup }) };
  if (isHibernating(observed))
    return { fields, condition: unknown("Hibernated", "backups are suspended during hibernation") };
  const rejection = observed.cronJobError;
  if (rejection !== undefined) {
    const message = `the API server rejected the CronJob for spec.backup: ${rejection}`;
    return { fields, condition: failed("CronJobRejected", message) };
  }
  const deadline = nextScheduledTime(spec.backup.schedule, {
    after: backup?.completionTime ?? backupsEnabledTime,
    // Kubernetes skips a backup that has not started by then.
    delaySeconds: STARTING_DEADLINE_SECONDS,
  });
  if ("problem" in deadline) {
    const message = `backup.schedule "${spec.backup.schedule}" ${deadline.problem}. Correct it`;
    return { fields, condition: failed("InvalidSchedule", message) };
  }
  const withDeadline = { ...fields, backupDeadline: deadline.time };
  return {
    fields: withDeadline,
    condition: findFailure(observed, backup) ?? checkAge(observed, withDeadline),
  };
}

function latestStored({ cluster, backups = [] }: ObservedState): BackupFields["backup"] {
  const previous = cluster.status?.backup;
  const latest = backups.find(({ summary }) => summary !== undefined);
  if (latest?.summary === undefined || latest.finishedAt < (previous?.completionTime ?? "")) return previous;
  const { id, signedBy, complete, keys, bytes, available } = latest.summary;
  return {
    completionTime: latest.finishedAt,
    id,
    signedBy,
    complete,
    keys,
    bytes,
    ...(available && { available }),
  };
}

function findFailure(
  observed: ObservedState,
  stored: BackupFields["backup"],
): BackupStatus["condition"] | undefined {
  const { backups = [], backupBlocker, backupPodError, activeBackup } = observed;
  if (backupBlocker !== undefined) return failed(backupBlocker.reason, backupBlocker.message);
  if (backupPodError !== undefined)
    return failed("Stalled", `the API server rejected the backup pod: ${backupPodError}`);
  if (activeBackup !== undefined && isStalled(activeBackup, observed))
    return failed(
      "Stalled",
      `the backup that started at ${activeBackup.since} has not finished. ${activeBackup.pod}: ` +
        `${activeBackup.problem ?? "it is still running; check its log"}. No other backup can start until ` +
        "it finishes",
    );
  const latest = backups.find(({ finishedAt }) => finishedAt >= (stored?.completionTime ?? ""));
  if (latest !== undefined && latest.summary === undefined)
    return failed(
      "BackupFailed",
      `the backup in ${latest.pod} failed at ${latest.finishedAt}: ${latest.message}`,
    );
  if (stored?.complete !== false) return undefined;
  const warnings =
    latest?.summary?.warnings.join(", ") ?? "too many nodes were down, or the cluster had lost data";
  const message = `the backup that finished at ${stored.completionTime} may be missing acknowledged writes: ${warnings}`;
  return failed("Incomplete", message);
}

/** A backup is stalled if its pod has been unable to start for two minutes, or has been running for a day. */
function isStalled({ since, problem }: ActivePod, { yesterday, recentCutoff }: ObservedState): boolean {
  return since <= (problem === undefined ? yesterday : recentCutoff);
}

function checkAge(
  { cluster, activeBackup, cronJob, backups = [], now }: ObservedState,
  { backup, backupsEnabledTime, backupDeadline }: BackupFields,
): BackupStatus["condition"] {
  const { namespace } = cluster.metadata;
  const name = backupJobName(cluster);
  const startNow = `To start one now, run \`kubectl -n ${namespace} create job backup-now --from=cronjob/${name}\``;
  // A backup that started in time may take hours.
  if ((activeBackup?.since ?? now) > backupDeadline!) {
    const cause =
      cronJob === undefined
        ? `CronJob ${name} does not exist`
        : cronJob.isSuspended
          ? `CronJob ${name} is suspended`
          : `Check \`kubectl -n ${namespace} describe cronjob ${name}\``;
    const advice = activeBackup === undefined ? `${cause}. ${startNow}` : "One is running now";
    const since = backup?.completionTime ?? backupsEnabledTime;
    return failed("Overdue", `a scheduled backup was missed: none has completed since ${since}. ${advice}`);
  }
  if (backup === undefined)
    return activeBackup === undefined
      ? unknown("NoBackupYet", `no backup has finished yet. ${startNow}`)
      : unknown("Running", `the first backup has been running since ${activeBackup.since}`);
  const { pruneError, retained } = backups[0]?.summary ?? {};
  const note = pruneError === undefined ? retained : `Failed to delete older backups: ${pruneError}`;
  const message = `backed up ${backup.keys} keys at ${backup.completionTime}${note === undefined ? "" : `. ${note}`}`;
  return { status: "True", reason: "Complete", message };
}

export function failed(reason: string, message: string): BackupStatus["condition"] {
  return { status: "False", reason, message };
}

export function unknown(reason: string, message: string): BackupStatus["condition"] {
  return { status: "Unknown", reason, message };
}
