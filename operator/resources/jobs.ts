import type {
  V1Container,
  V1CronJob,
  V1EnvVar,
  V1Job,
  V1JobSpec,
  V1PodFailurePolicy,
  V1PodTemplateSpec,
  V1PodSpec,
  V1Volume,
  V1VolumeMount,
} from "@kubernetes/client-node";
import {
  CA_FIELD,
  CLI_ENV,
  CONTAINER_SECRET_DIRECTORY,
  CONTAINER_SECRET_FILE,
  ENV,
  TLS_CLIENT_PORT,
} from "../../common/api/deployment.ts";
import {
  API_GROUP,
  API_VERSION,
  type DynamoCluster,
  type DynamoClusterSpec,
} from "../api/v1beta1/cluster.ts";
import { SECRET_VOLUME, sharedPodFields } from "../api/v1beta1/pod.ts";
import { type DynamoRestore, RESTORE_KIND } from "../api/v1beta1/restore.ts";
import { cliSettings, nodeUrls } from "./config-map.ts";
import {
  ARCHIVE_CONTAINER,
  archiveJobName,
  archiveLabels,
  BACKUP_CONTAINER,
  backupJobName,
  backupLabels,
  computeDigest,
  initialRestoreName,
  type Labels,
  objectMetadata,
  RESTORE_CONTAINER,
  restoreLabels,
  serviceAccountName,
  withInherited,
} from "./metadata.ts";
import { pickFields, podSecurity, secretVolume, withDefaultResources } from "./pod.ts";

/** Builds the CronJobs of the backups and the archive, and the restore Jobs. */

type Backup = NonNullable<DynamoClusterSpec["backup"]>;

export interface JobOptions {
  readonly image: string;
  readonly name: string;
  readonly labels: Labels;
  /** Arguments to `dynamokv`. */
  readonly args: readonly string[];
  readonly location: Backup["destination"];
  readonly serviceAccountName: string | undefined;
  /** The Secret that holds the private key of encrypted backups. */
  readonly privateKeySecretName?: string | undefined;
  /** Whether the command writes temporary files, for which the root file system is closed. */
  readonly needsScratch?: boolean;
}

const VOLUME = "backups";
const VOLUME_PATH = "/backups";
const KEY_VOLUME = "private-key";
const KEY_PATH = "/private-key";
/** The key within that Secret. */
const KEY_FILE = "backup.key";
const S3_CA_VOLUME = "s3-ca";
const S3_CA_PATH = "/s3-ca";
const SCRATCH_VOLUME = "restore-scratch";
const SCRATCH_PATH = "/restore-scratch";
const JOB_UID_FIELD = "metadata.labels['batch.kubernetes.io/controller-uid']";
/** A Job is terminated after this time. `dynamokv backup` relies on this bound (cli/backup/retention.ts). */
const ACTIVE_DEADLINE_SECONDS = 3 * 24 * 3_600;
/** A scheduled backup is skipped if its Job cannot start within this time. */
export const STARTING_DEADLINE_SECONDS = 3_600;
/**
 * Redirects the result to the termination message, where the operator reads it, so the Job needs no API
 * permissions. Errors go to the log, which Kubernetes uses as the fallback termination message.
 */
const COMMAND = ["tini", "--", "sh", "-c", 'exec dynamokv "$@" >/dev/termination-log', "sh"];

interface CronJobOptions {
  readonly image: string;
  readonly isSuspended: boolean;
  readonly isAccountAllowed?: boolean;
}

/** Builds the CronJob for `spec.backup`. Undefined if backups are disabled. */
export function backupJob(cluster: DynamoCluster, options: CronJobOptions): V1CronJob | undefined {
  const { backup } = cluster.spec;
  if (backup === undefined) return undefined;
  const { schedule, destination: location, retentionCount } = backup;
  return cronJob(cluster, options, {
    name: backupJobName(cluster),
    container: BACKUP_CONTAINER,
    labels: backupLabels(cluster),
    args: [
      "backup",
      "--to",
      formatLocation({ location }),
      ...(retentionCount === 0 ? [] : ["--keep", String(retentionCount)]),
    ],
    schedule,
    limits: {
      backoffLimit: 2,
      activeDeadlineSeconds: ACTIVE_DEADLINE_SECONDS,
      podFailurePolicy: failWithoutRetry(BACKUP_CONTAINER, [EXIT_USAGE, EXIT_INCOMPLETE, EXIT_NOT_PRUNED]),
    },
  });
}

/** A round is terminated after this time, so that a pod that cannot start does not block the later ones for good. */
const ARCHIVE_DEADLINE_SECONDS = 1_800;
/** A first pass over a large bucket continues in the next round, so that the status is updated each minute. */
const ROUND_FLAGS = ["--once", "--max-time", "45s"];

/**
 * Builds the CronJob for `spec.backup.archive`, or returns undefined if that is unset. Each Job archives one round. A
 * pod that kept running would hold a ReadWriteOnce volume, which backups and restores need too.
 */
export function archiveJob(
  cluster: DynamoCluster,
  { isRestoring, ...options }: CronJobOptions & { readonly isRestoring: boolean },
): V1CronJob | undefined {
  const { backup } = cluster.spec;
  if (backup?.archive === undefined) return undefined;
  const { retentionDays } = backup.archive;
  // The other buckets need their restore points during a restore, but `--keep` could delete what it reads.
  const keep = retentionDays === 0 || isRestoring ? [] : ["--keep", `${retentionDays}d`];
  return cronJob(cluster, options, {
    name: archiveJobName(cluster),
    container: ARCHIVE_CONTAINER,
    labels: archiveLabels(cluster),
    args: [
      "backup",
      "archive",
      ...ROUND_FLAGS,
      "--to",
      formatLocation({ location: backup.destination }),
      ...keep,
    ],
    schedule: "* * * * *",
    // The next round is the retry.
    limits: { backoffLimit: 0, activeDeadlineSeconds: ARCHIVE_DEADLINE_SECONDS },
  });
}

/** What differs between the CronJobs that write to `spec.backup.destination`. */
interface ScheduledTask extends Pick<JobOptions, "labels" | "args"> {
  readonly name: string;
  readonly container: string;
  readonly schedule: string;
  readonly limits: Omit<V1JobSpec, "template">;
}

function cronJob(
  cluster: DynamoCluster,
  { image, isSuspended, isAccountAllowed = true }: CronJobOptions,
  { name, container: containerName, labels, args, schedule, limits }: ScheduledTask,
): V1CronJob {
  const { destination, serviceAccountName: account, encryptionRecipients = [] } = cluster.spec.backup!;
  const template = jobPod(cluster, {
    image,
    name: containerName,
    labels,
    args: [...args, "--output", "json", ...encryptionRecipients.map((key) => `--encrypt-to=${key}`)],
    location: destination,
    // Suspending the CronJob is not enough, because a Job can also be created from it by hand.
    serviceAccountName: isAccountAllowed ? account : undefined,
  });
  return {
    apiVersion: "batch/v1",
    kind: "CronJob",
    metadata: objectMetadata(cluster, name),
    spec: {
      schedule,
      timeZone: "Etc/UTC",
      ...(isSuspended ? { suspend: true } : {}),
      concurrencyPolicy: "Forbid",
      startingDeadlineSeconds: STARTING_DEADLINE_SECONDS,
      successfulJobsHistoryLimit: 1,
      failedJobsHistoryLimit: 1,
      jobTemplate: { metadata: withInherited(cluster, { labels }), spec: { ...limits, template } },
    },
  };
}

/** A Job that repeats a backup, like one from `kubectl create job --from`. */
export function backupRetryJob({ apiVersion, kind, metadata, spec }: V1CronJob, name: string): V1Job {
  const owner = {
    apiVersion: apiVersion!,
    kind: kind!,
    name: metadata!.name!,
    uid: metadata!.uid!,
    controller: true,
  };
  const { jobTemplate } = spec;
  return {
    apiVersion: "batch/v1",
    kind: "Job",
    metadata: { ...jobTemplate.metadata, name, namespace: metadata!.namespace!, ownerReferences: [owner] },
    spec: jobTemplate.spec!,
  };
}

/** The fields of `spec.jobPod`. The API server validates them as part of the Job. */
type JobOverrides = Pick<V1PodSpec, "affinity" | "volumes" | "initContainers"> &
  Pick<V1Container, "env" | "resources" | "volumeMounts"> & {
    readonly labels?: Labels;
    readonly annotations?: Labels;
  };

function jobPod(cluster: DynamoCluster, options: JobOptions): V1PodTemplateSpec {
  const { imagePullSecrets = [] } = cluster.spec;
  const inherited = cluster.spec.pod as unknown as JobOverrides;
  const overrides = (cluster.spec.jobPod ?? {}) as JobOverrides;
  // These are not inherited: the nodes' affinity often keeps pods off their hosts, and their
  // volumes may allow only one host.
  const { affinity, initContainers, volumes = [] } = overrides;
  const optional = {
    ...pickFields({ ...inherited, ...overrides }, sharedPodFields),
    affinity,
    initContainers,
  };
  return {
    metadata: withInherited(cluster, {
      labels: { ...inherited.labels, ...overrides.labels, ...options.labels },
      annotations: {
        ...inherited.annotations,
        // An evicted Job resumes, but finishes later and repeats the files that were in progress.
        "cluster-autoscaler.kubernetes.io/safe-to-evict": "false",
        "kubectl.kubernetes.io/default-container": options.name,
        ...overrides.annotations,
      },
    }),
    spec: {
      restartPolicy: "Never",
      serviceAccountName: options.serviceAccountName ?? serviceAccountName(cluster),
      enableServiceLinks: false,
      securityContext: podSecurity(cluster),
      ...Object.fromEntries(Object.entries(optional).filter(([, value]) => value !== undefined)),
      ...(imagePullSecrets.length === 0 ? {} : { imagePullSecrets: [...imagePullSecrets] }),
      containers: [container(cluster, options, overrides)],
      volumes: [
        // The Job needs the cluster secret to authenticate to the nodes, but not the CA's private key.
        secretVolume(cluster, [CA_FIELD]),
        ...optionalVolumes(options).map(({ volume }) => volume),
        ...volumes,
      ],
    },
  };
}

function container(cluster: DynamoCluster, options: JobOptions, overrides: JobOverrides): V1Container {
  const { name, image, args, privateKeySecretName } = options;
  const { secretName } = options.location.s3 ?? {};
  const { resources, volumeMounts = [] } = overrides;
  return {
    name,
    image,
    imagePullPolicy: cluster.spec.imagePullPolicy,
    command: COMMAND,
    args: [...args, ...(privateKeySecretName === undefined ? [] : [`--key=${KEY_PATH}/${KEY_FILE}`])],
    env: environment(cluster, options, overrides),
    ...(secretName === undefined ? {} : { envFrom: [{ secretRef: { name: secretName } }] }),
    resources: withDefaultResources(resources ?? {}, DEFAULT_RESOURCES),
    terminationMessagePolicy: "FallbackToLogsOnError",
    securityContext: {
      allowPrivilegeEscalation: false,
      readOnlyRootFilesystem: true,
      capabilities: { drop: ["ALL"] },
    },
    volumeMounts: [
      { name: SECRET_VOLUME, mountPath: CONTAINER_SECRET_DIRECTORY, readOnly: true },
      ...optionalVolumes(options).map(({ mount }) => mount),
      ...volumeMounts,
    ],
  };
}

/** Measured usage is below 200 MiB regardless of the data size. A 16 MiB record adds about 100 MiB. */
const DEFAULT_RESOURCES = { requests: { cpu: "100m", memory: "256Mi" }, limits: { memory: "512Mi" } };

/** The volumes for the backups, the private key, the CA of the S3 endpoint and temporary files, as far as the Job has them. */
function optionalVolumes({
  location: { volumeClaim: claimName, s3 },
  privateKeySecretName: keySecret,
  needsScratch,
}: JobOptions): { volume: V1Volume; mount: V1VolumeMount }[] {
  const mounted = (mountPath: string, volume: V1Volume) => [
    { volume, mount: { name: volume.name, mountPath, ...(volume.secret && { readOnly: true }) } },
  ];
  // A Secret from cert-manager also holds a private key, which the Job does not need.
  const items = [{ key: CA_FIELD, path: CA_FIELD }];
  return [
    ...(claimName === undefined
      ? []
      : mounted(VOLUME_PATH, { name: VOLUME, persistentVolumeClaim: { claimName } })),
    ...(keySecret === undefined
      ? []
      : mounted(KEY_PATH, { name: KEY_VOLUME, secret: { secretName: keySecret } })),
    ...(s3?.caSecretName === undefined
      ? []
      : mounted(S3_CA_PATH, { name: S3_CA_VOLUME, secret: { secretName: s3.caSecretName, items } })),
    ...(needsScratch === true ? mounted(SCRATCH_PATH, { name: SCRATCH_VOLUME, emptyDir: {} }) : []),
  ];
}

/** The location in the format of `dynamokv backup --to`. */
function formatLocation({ location: { s3 } }: Pick<JobOptions, "location">): string {
  return s3 === undefined ? VOLUME_PATH : `s3://${s3.bucket}/${s3.prefix ?? ""}`;
}

function environment(
  cluster: DynamoCluster,
  { location: { s3 }, needsScratch }: JobOptions,
  { env: overrides = [] }: JobOverrides,
): V1EnvVar[] {
  const { timeoutScale } = cluster.spec.settings;
  // EKS injects the right region only into a pod that has none.
  const region = s3?.region ?? (s3?.endpoint === undefined ? undefined : "us-east-1");
  const settings = {
    ...cliSettings(cluster),
    ...(timeoutScale !== undefined && { [ENV.timeoutScale]: String(timeoutScale) }),
    // Bypass the client Service, which has no endpoints while a new cluster is being restored.
    [CLI_ENV.endpoints]: nodeUrls(cluster, TLS_CLIENT_PORT),
    [ENV.clusterSecretFile]: CONTAINER_SECRET_FILE,
    // Limit the heap to leave memory for the files in transit.
    NODE_OPTIONS: "--max-old-space-size=256 --max-semi-space-size=4",
    ...(needsScratch === true && { TMPDIR: SCRATCH_PATH }),
    ...(region === undefined ? {} : { AWS_REGION: region }),
    ...(s3?.pathStyle === false ? { [CLI_ENV.s3PathStyle]: "false" } : {}),
    ...(s3?.endpoint === undefined ? {} : { AWS_ENDPOINT_URL_S3: s3.endpoint }),
    ...(s3?.caSecretName === undefined ? {} : { NODE_EXTRA_CA_CERTS: `${S3_CA_PATH}/${CA_FIELD}` }),
  };
  const variables: V1EnvVar[] = [
    ...((cluster.spec.pod as unknown as JobOverrides).env ?? []),
    ...Object.entries(settings).map(([name, value]) => ({ name, value })),
    // A pod resumes the work of an earlier pod of its Job, but not that of another Job.
    { name: CLI_ENV.job, valueFrom: { fieldRef: { apiVersion: "v1", fieldPath: JOB_UID_FIELD } } },
    ...overrides,
  ];
  // Server-side apply rejects duplicate names.
  return [...new Map(variables.map((variable) => [variable.name, variable])).values()];
}

const EXIT_FAILED = 1;
/** The exit code of `dynamokv` for errors that a retry cannot fix, such as a wrong key. */
const EXIT_USAGE = 2;
/** The backup was stored or restored, but is incomplete. A retry would only put more load on the nodes. */
const EXIT_INCOMPLETE = 7;
/** The backup was stored, but older ones remain. A retry would only add another. */
const EXIT_NOT_PRUNED = 8;

function failWithoutRetry(containerName: string, values: number[]): V1PodFailurePolicy {
  return {
    rules: [
      { action: "FailJob", onExitCodes: { containerName, operator: "In", values } },
      // The next pod resumes, so a long Job outlasts any number of drains and preemptions.
      { action: "Ignore", onPodConditions: [{ type: "DisruptionTarget", status: "True" }] },
    ],
  };
}

/** A retry resumes, and repeats only the files that were in progress. */
const MAX_RETRIES = 4;

/** The DynamoRestore for `spec.restoreFrom`. */
export function initialRestore(cluster: DynamoCluster): Omit<DynamoRestore, "metadata"> & {
  readonly metadata: object;
} {
  const { name } = cluster.metadata;
  return {
    apiVersion: `${API_GROUP}/${API_VERSION}`,
    kind: RESTORE_KIND,
    metadata: objectMetadata(cluster, initialRestoreName(cluster), { labels: restoreLabels(cluster) }),
    spec: { cluster: { name }, mode: "Missing", ...cluster.spec.restoreFrom },
  };
}

/**
 * The backup location of a restore, which defaults to the cluster's backup destination. Undefined if neither
 * is set.
 */
export function resolveRestoreLocation({ spec }: DynamoRestore, cluster: DynamoCluster) {
  const { s3, volumeClaim } = spec;
  if (s3 !== undefined) return { s3 };
  return volumeClaim === undefined ? cluster.spec.backup?.destination : { volumeClaim };
}

/** The ServiceAccount that the restore asks for. Undefined for the default. */
export function restoreAccountName({ spec }: DynamoRestore, cluster: DynamoCluster): string | undefined {
  return spec.serviceAccountName ?? cluster.spec.backup?.serviceAccountName;
}

/** Returns undefined if no backup location is specified. */
export function restoreJob(restore: DynamoRestore, cluster: DynamoCluster, image: string): V1Job | undefined {
  const { name, namespace, uid, creationTimestamp } = restore.metadata;
  const { backup, buckets = [], clusterId, mode, signedBy, unverified, privateKeySecretName } = restore.spec;
  const { at, into, sourceClusterId } = restore.spec;
  const location = resolveRestoreLocation(restore, cluster);
  if (location === undefined) return undefined;
  // A retry must not pick a backup taken after the restore began, because it would be missing keys. `--only-lost`
  // picks the last one before the loss.
  const latest = mode === "Lost" ? [] : [`--before=${creationTimestamp}`];
  const source = at !== undefined ? [`--at=${at}`] : backup !== undefined ? [`--backup=${backup}`] : latest;
  const digest = computeDigest({ backup, at, into, sourceClusterId, mode, buckets: buckets.toSorted() });
  const labels = restoreLabels(cluster);
  const owner = { apiVersion: restore.apiVersion, kind: restore.kind, name, uid, controller: true };
  return {
    apiVersion: "batch/v1",
    kind: "Job",
    metadata: { name, namespace, ...withInherited(cluster, { labels }), ownerReferences: [owner] },
    spec: {
      backoffLimit: MAX_RETRIES,
      activeDeadlineSeconds: ACTIVE_DEADLINE_SECONDS,
      // In these modes, do not retry after rejected keys. The retry would start over, and undo
      // what clients have done since.
      podFailurePolicy: failWithoutRetry(RESTORE_CONTAINER, [
        ...(mode === "Replace" || mode === "Undelete" ? [EXIT_FAILED] : []),
        EXIT_USAGE,
        EXIT_INCOMPLETE,
      ]),
      template: jobPod(cluster, {
        image,
        name: RESTORE_CONTAINER,
        labels,
        args: [
          "restore",
          "--from",
          formatLocation({ location }),
          "--output",
          "json",
          ...source,
          ...(sourceClusterId === undefined ? [] : [`--source-cluster=${sourceClusterId}`]),
          // These objects may be deleted and created again, so the nodes keep the record that the restore has run.
          `--once=${name}-${digest}`,
          ...(clusterId === undefined ? [] : [`--cluster-id=${clusterId}`]),
          // The operator would revert settings that are not in spec.buckets.
          "--no-bucket-settings",
          ...(signedBy === undefined ? [] : [`--signed-by=${signedBy}`]),
          ...(unverified === true ? ["--unverified"] : []),
          ...buckets.map((bucket) => `--bucket=${bucket}`),
          ...(into === undefined ? [] : [`--into=${into}`]),
          ...(mode === "Undelete" ? ["--missing"] : []),
          ...(mode === "Replace" ? ["--replace"] : []),
          ...(mode === "Lost" ? ["--only-lost"] : []),
        ],
        location,
        serviceAccountName: restoreAccountName(restore, cluster),
        privateKeySecretName,
        needsScratch: at !== undefined,
      }),
    },
  };
}
