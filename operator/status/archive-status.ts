import type { DynamoClusterStatus } from "../api/v1beta1/cluster.ts";
import { secondsBetween } from "../observe/pod-problems.ts";
import type { FinishedPod, ObservedCronJob, ObservedState } from "../observe/state.ts";
import { isHibernating } from "../plan/hibernation.ts";
import { archiveJobName } from "../resources/metadata.ts";
import { type BackupStatus, failed, unknown } from "./backup-status.ts";

/**
 * `status.archive` and the condition Archived. The age of the newest restore point decides, and not the result of the
 * last round, because every restart of a node can cost a round its point. The previous status carries that point
 * while rounds fail.
 */

type ArchiveFields = NonNullable<DynamoClusterStatus["archive"]>;
type Condition = BackupStatus["condition"];

export interface ArchiveStatus {
  readonly fields: ArchiveFields;
  readonly condition: Condition;
}

/** The alert DynamoKVArchiveFailing has the same limit. */
const MAX_AGE_SECONDS = 300;

/** The output of `dynamokv backup archive --once --output json`. */
interface RoundSummary {
  readonly signedBy: string | null;
  readonly bucketCount: number;
  /** The bucket that is furthest behind, and then a few that have a problem. */
  readonly buckets: readonly {
    readonly bucket: string;
    readonly newestPoint: string | null;
    /** The number of keys that the newest point lacks. */
    readonly unreadable: number;
    readonly problem: string | null;
  }[];
}

/** A finished Job. It has a summary unless it failed before it knew the buckets. */
interface Round {
  readonly summary?: RoundSummary;
  /** Empty if nothing went wrong. */
  readonly problems: string;
}

/** Undefined if the archive is disabled. */
export function evaluateArchive(observed: ObservedState): ArchiveStatus | undefined {
  const { cluster, archive, now } = observed;
  if (archive === undefined) return undefined;
  const previous = cluster.status?.archive ?? { enabledTime: now };
  const [last] = archive.finished;
  const round = last === undefined ? { problems: "" } : parseRound(last);
  const fields = round.summary === undefined ? previous : updateFields(previous, round.summary);
  return {
    fields,
    condition: findBlocker(observed, archive) ?? checkPoint(observed, archive, fields, round),
  };
}

function parseRound({ message }: FinishedPod): Round {
  let summary: RoundSummary | null;
  try {
    summary = JSON.parse(message) as RoundSummary | null;
  } catch {
    return { problems: message };
  }
  if (typeof summary?.bucketCount !== "number") return { problems: message };
  const problems = summary.buckets.flatMap(({ bucket, problem, unreadable }) => [
    ...(problem === null ? [] : [`${bucket}: ${problem}`]),
    ...(unreadable === 0 ? [] : [`${bucket}: ${unreadable} keys have no intact copy`]),
  ]);
  return { summary, problems: problems.join("; ") };
}

function updateFields(
  previous: ArchiveFields,
  { buckets, bucketCount, signedBy }: RoundSummary,
): ArchiveFields {
  const [furthest] = buckets;
  // A round that cannot read the destination knows no points. The last known one stands, but not for a new bucket.
  const isKept = furthest?.problem !== null && bucketCount === previous.buckets;
  const newestPoint = furthest?.newestPoint ?? (isKept ? previous.newestPoint : undefined);
  // Nor does a round with a problem show that missing keys are back.
  const complete = buckets.every(
    ({ unreadable, problem }) => unreadable === 0 && (problem === null || previous.complete !== false),
  );
  return {
    enabledTime: previous.enabledTime,
    ...(newestPoint !== undefined && { newestPoint, complete }),
    buckets: bucketCount,
    ...(signedBy !== null && { signedBy }),
  };
}

/** What keeps every round from running. */
function findBlocker(
  observed: ObservedState,
  { cronJobError, podError }: ObservedCronJob,
): Condition | undefined {
  const { backupBlocker } = observed;
  if (isHibernating(observed)) return unknown("Hibernated", "the archive is suspended during hibernation");
  if (cronJobError !== undefined)
    return failed(
      "CronJobRejected",
      `the API server rejected the CronJob for spec.backup.archive: ${cronJobError}`,
    );
  if (backupBlocker !== undefined) return failed(backupBlocker.reason, backupBlocker.message);
  if (podError !== undefined)
    return failed("Stalled", `the API server rejected the archive's pod: ${podError}`);
  if (observed.areClientsBlocked)
    return unknown("NoPointYet", "the archive starts once spec.restoreFrom is restored");
  return undefined;
}

function checkPoint(
  observed: ObservedState,
  archive: ObservedCronJob,
  { newestPoint, enabledTime, buckets, complete }: ArchiveFields,
  round: Round,
): Condition {
  const { problems } = round;
  const isOverdue = secondsBetween(newestPoint ?? enabledTime, observed.now) > MAX_AGE_SECONDS;
  if (buckets === 0 && problems === "")
    return failed(
      "NoFeeds",
      "no bucket has a change feed. Set changesSeconds in spec.buckets or in a DynamoBucket",
    );
  if (newestPoint === undefined && !isOverdue && problems === "")
    return unknown("NoPointYet", "waiting for the first restore point");
  if (newestPoint === undefined || isOverdue) {
    const state =
      newestPoint === undefined
        ? "a bucket has no restore point yet"
        : `a bucket has had no restore point since ${newestPoint}`;
    return failed("Behind", `${state}. ${explainDelay(observed, archive, round)}`);
  }
  const note = problems === "" ? "" : `. The last round reported: ${problems}`;
  if (complete === false) return failed("Incomplete", `the newest restore points lack some keys${note}`);
  return {
    status: "True",
    reason: "Current",
    message: `every bucket with a change feed can be restored up to ${newestPoint}${note}`,
  };
}

/** Names no ordinary round, because each new message is also an event. */
function explainDelay(
  { cluster, recentCutoff }: ObservedState,
  { cronJob, active }: ObservedCronJob,
  { summary, problems }: Round,
): string {
  const kubectl = `kubectl -n ${cluster.metadata.namespace}`;
  const name = archiveJobName(cluster);
  if (cronJob === undefined) return `CronJob ${name} does not exist`;
  if (cronJob.isSuspended) return `CronJob ${name} is suspended`;
  if (active !== undefined && active.since <= recentCutoff) {
    // Kubernetes names a Job's pod after the Job, with a random suffix.
    const job = active.pod.slice(0, active.pod.lastIndexOf("-"));
    const cause = active.problem ?? `it has been running since ${active.since}; check its log`;
    return `${active.pod}: ${cause}. It blocks later rounds, so fix the cause and run \`${kubectl} delete job ${job}\``;
  }
  if (problems !== "") return `The last round reported: ${problems}`;
  const [furthest] = summary?.buckets ?? [];
  if (furthest?.newestPoint === null) return `The first pass over ${furthest.bucket} is not done`;
  return `Check \`${kubectl} describe cronjob ${name}\`, and the log of its last Job`;
}
