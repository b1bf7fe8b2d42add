import type {
  V1Container,
  V1CronJob,
  V1EnvVar,
  V1Job,
  V1PodTemplateSpec,
  V1Volume,
} from "@kubernetes/client-node";
import {
  CA_FIELD,
  CLI_ENV,
  CONTAINER_SECRET_DIRECTORY,
  CONTAINER_SECRET_FILE,
  CONTAINER_TEMPORARY_DIRECTORY,
  ENV,
  TLS_CLIENT_PORT,
} from "../../common/api/deployment.ts";
import {
  API_GROUP,
  API_VERSION,
  type DynamoCluster,
  type DynamoClusterSpec,
} from "../api/v1alpha1/cluster.ts";
import { SECRET_VOLUME, TEMPORARY_VOLUME } from "../api/v1alpha1/pod.ts";
import { type DynamoRestore, RESTORE_KIND } from "../api/v1alpha1/restore.ts";
import { commandSettings, nodeUrls } from "./config-map.ts";
import {
  BACKUP_CONTAINER,
  backupJobName,
  backupLabels,
  firstRestoreName,
  type Labels,
  objectLabels,
  ownerOf,
  RESTORE_CONTAINER,
  restoreLabels,
  serviceAccountName,
} from "./metadata.ts";
import { podSecurity, secretVolume } from "./pod.ts";

/** Builds the backup CronJob and the restore Jobs. */


type Backup = NonNullable<DynamoClusterSpec["backup"]>;

/** The parameters of a backup or restore pod. */
export interface JobOrder {
  readonly image: string;
  /** Name of the container. */
  readonly name: string;
  readonly labels: Labels;
  /** Arguments to `dynamokv`. */
  readonly args: readonly string[];
  readonly to: Backup["to"];
  readonly serviceAccountName: string | undefined;
  /** The Secret that holds the private key of encrypted backups. */
  readonly privateKeySecretName?: string | undefined;
}

const VOLUME = "backups";
const VOLUME_PATH = "/backups";
const KEY_VOLUME = "private-key";
const KEY_PATH = "/private-key";
/** The key within that Secret. */
const KEY_FILE = "backup.key";
/** A Job is terminated after this time. `dynamokv backup` relies on this bound (cli/backup/manifest.ts). */
const MAX_SECONDS = 3 * 24 * 3_600;
/** A scheduled backup is skipped if its Job cannot start within this time. */
const MAX_LATE_SECONDS = 3_600;
/**
 * Redirects the result to the termination message, where the operator reads it, so the Job needs no API
 * permissions. Errors go to the log, which Kubernetes uses as the fallback termination message.
 */
const COMMAND = ["sh", "-c", 'exec dynamokv "$@" >/dev/termination-log', "sh"];

/** Builds the CronJob for `spec.backup`. Undefined if backups are disabled. */
export function backupJob(
  cluster: DynamoCluster,
  { image, isSuspended }: { readonly image: string; readonly isSuspended: boolean },
): V1CronJob | undefined {
  const { backup } = cluster.spec;
  if (backup === undefined) return undefined;
  const { to, serviceAccountName: account, keep, encryptTo = [] } = backup;
  const args = ["backup", "--to", placeOf(backup), "--keep", String(keep), "--output", "json"];
  const template = jobPod(cluster, {
    image,
    name: BACKUP_CONTAINER,
    labels: backupLabels(cluster),
    args: [...args, ...encryptTo.map((key) => `--encrypt-to=${key}`)],
    to,
    serviceAccountName: account,
  });
  return {
    apiVersion: "batch/v1",
    kind: "CronJob",
    metadata: {
      name: backupJobName(cluster),
      namespace: cluster.metadata.namespace,
      labels: { ...objectLabels(cluster) },
      ownerReferences: [ownerOf(cluster)],
    },
    spec: {
      schedule: backup.schedule,
      timeZone: "Etc/UTC",
      // A backup taken during a restore would be missing keys, and `--keep` could delete the backup that is
      // being restored.
      ...(isSuspended ? { suspend: true } : {}),
      concurrencyPolicy: "Forbid",
      startingDeadlineSeconds: MAX_LATE_SECONDS,
      successfulJobsHistoryLimit: 1,
      failedJobsHistoryLimit: 1,
      jobTemplate: { spec: { backoffLimit: 2, activeDeadlineSeconds: MAX_SECONDS, template } },
    },
  };
}

/** The pod template of a backup or restore Job. */
function jobPod(cluster: DynamoCluster, order: JobOrder): V1PodTemplateSpec {
  const { imagePullSecrets = [], pod } = cluster.spec;
  return {
    metadata: {
      labels: { ...order.labels },
      annotations: { "kubectl.kubernetes.io/default-container": order.name },
    },
    spec: {
      restartPolicy: "Never",
      serviceAccountName: order.serviceAccountName ?? serviceAccountName(cluster),
      enableServiceLinks: false,
      securityContext: podSecurity(cluster),
      // The affinity is not inherited, because it often keeps pods off the nodes' hosts.
      ...(pod.nodeSelector === undefined ? {} : { nodeSelector: { ...pod.nodeSelector } }),
      ...(pod.tolerations === undefined ? {} : { tolerations: [...pod.tolerations] as object[] }),
      ...(imagePullSecrets.length === 0
        ? {}
        : { imagePullSecrets: imagePullSecrets.map((name) => ({ name })) }),
      containers: [container(cluster, order)],
      volumes: [
        // The Job needs the cluster secret to authenticate to the nodes, but not the CA's private key.
        secretVolume(cluster, [CA_FIELD]),
        { name: TEMPORARY_VOLUME, emptyDir: { sizeLimit: "64Mi" } },
        ...volumeOf(order),
        ...keyVolumeOf(order),
      ],
    },
  };
}

function container(cluster: DynamoCluster, order: JobOrder): V1Container {
  const { name, image, args } = order;
  const { secretName } = order.to.s3 ?? {};
  const mounts = [
    ...volumeOf(order).map((volume) => ({ name: volume.name, mountPath: VOLUME_PATH })),
    ...keyVolumeOf(order).map((volume) => ({ name: volume.name, mountPath: KEY_PATH, readOnly: true })),
  ];
  return {
    name,
    image,
    imagePullPolicy: cluster.spec.imagePullPolicy,
    command: COMMAND,
    args: [...args, ...keyVolumeOf(order).map(() => `--key=${KEY_PATH}/${KEY_FILE}`)],
    env: environment(cluster, order),
    ...(secretName === undefined ? {} : { envFrom: [{ secretRef: { name: secretName } }] }),
    // Measured usage is below 200 MiB regardless of the data size. A 16 MiB record adds about 100 MiB.
    resources: { requests: { cpu: "100m", memory: "256Mi" }, limits: { memory: "512Mi" } },
    terminationMessagePolicy: "FallbackToLogsOnError",
    securityContext: {
      allowPrivilegeEscalation: false,
      readOnlyRootFilesystem: true,
      capabilities: { drop: ["ALL"] },
    },
    volumeMounts: [
      { name: SECRET_VOLUME, mountPath: CONTAINER_SECRET_DIRECTORY, readOnly: true },
      { name: TEMPORARY_VOLUME, mountPath: CONTAINER_TEMPORARY_DIRECTORY },
      ...mounts,
    ],
  };
}

function keyVolumeOf({ privateKeySecretName }: JobOrder): V1Volume[] {
  if (privateKeySecretName === undefined) return [];
  return [{ name: KEY_VOLUME, secret: { secretName: privateKeySecretName } }];
}

/** The location in the format of `dynamokv backup --to`. */
function placeOf({ to: { s3 } }: Pick<Backup, "to">): string {
  return s3 === undefined ? VOLUME_PATH : `s3://${s3.bucket}/${s3.prefix ?? ""}`;
}

function volumeOf({ to: { volumeClaim } }: Pick<Backup, "to">): V1Volume[] {
  if (volumeClaim === undefined) return [];
  return [{ name: VOLUME, persistentVolumeClaim: { claimName: volumeClaim } }];
}

function environment(cluster: DynamoCluster, { to: { s3 } }: Pick<Backup, "to">): V1EnvVar[] {
  const settings = {
    ...commandSettings(cluster),
    // Bypass the client Service, which has no endpoints while a new cluster is being restored.
    [CLI_ENV.endpoints]: nodeUrls(cluster, TLS_CLIENT_PORT),
    [ENV.clusterSecretFile]: CONTAINER_SECRET_FILE,
  };
  return [
    ...Object.entries(settings).map(([name, value]) => ({ name, value })),
    // Limit the heap to leave memory for the files in transit.
    { name: "NODE_OPTIONS", value: "--max-old-space-size=256 --max-semi-space-size=4" },
    ...(s3 === undefined ? [] : [{ name: "AWS_REGION", value: s3.region }]),
    ...(s3?.endpoint === undefined ? [] : [{ name: "AWS_ENDPOINT_URL_S3", value: s3.endpoint }]),
  ];
}

/** The exit code of `dynamokv` for errors that a retry cannot fix, such as a wrong key. */
const EXIT_USAGE = 2;
/** A restore checks every key again, so it is safe to retry. */
const MAX_REPEATS = 4;

/** The DynamoRestore for `spec.restoreFrom`. */
export function firstRestore(cluster: DynamoCluster): Omit<DynamoRestore, "metadata"> & {
  readonly metadata: object;
} {
  const { name, namespace } = cluster.metadata;
  return {
    apiVersion: `${API_GROUP}/${API_VERSION}`,
    kind: RESTORE_KIND,
    metadata: {
      name: firstRestoreName(cluster),
      namespace,
      labels: { ...restoreLabels(cluster) },
      ownerReferences: [ownerOf(cluster)],
    },
    spec: { cluster: name, mode: "Missing", ...cluster.spec.restoreFrom },
  };
}

/**
 * The backup location of a restore, which defaults to the cluster's backup destination. Undefined if neither
 * is set.
 */
export function placeOfRestore({ spec }: DynamoRestore, cluster: DynamoCluster) {
  const { s3, volumeClaim } = spec;
  if (s3 !== undefined) return { s3 };
  return volumeClaim === undefined ? cluster.spec.backup?.to : { volumeClaim };
}

/** Returns undefined if no backup location is specified. */
export function restoreJob(restore: DynamoRestore, cluster: DynamoCluster, image: string): V1Job | undefined {
  const { name, namespace, uid, creationTimestamp } = restore.metadata;
  const { backup, buckets = [], mode, privateKeySecretName } = restore.spec;
  const to = placeOfRestore(restore, cluster);
  if (to === undefined) return undefined;
  const labels = restoreLabels(cluster);
  const owner = { apiVersion: restore.apiVersion, kind: restore.kind, name, uid, controller: true };
  return {
    apiVersion: "batch/v1",
    kind: "Job",
    metadata: { name, namespace, labels: { ...labels }, ownerReferences: [owner] },
    spec: {
      // A retry would overwrite what clients have written since the first attempt.
      backoffLimit: mode === "Replace" ? 0 : MAX_REPEATS,
      activeDeadlineSeconds: MAX_SECONDS,
      podFailurePolicy: {
        rules: [
          {
            action: "FailJob",
            onExitCodes: { containerName: RESTORE_CONTAINER, operator: "In", values: [EXIT_USAGE] },
          },
        ],
      },
      template: jobPod(cluster, {
        image,
        name: RESTORE_CONTAINER,
        labels,
        args: [
          "restore",
          "--from",
          placeOf({ to }),
          "--output",
          "json",
          // A retry must not pick a backup taken after the restore began, because it would be missing keys.
          backup === undefined ? `--before=${creationTimestamp}` : `--backup=${backup}`,
          ...buckets.map((bucket) => `--bucket=${bucket}`),
          ...(mode === "Replace" ? ["--replace"] : []),
        ],
        to,
        serviceAccountName: restore.spec.serviceAccountName ?? cluster.spec.backup?.serviceAccountName,
        privateKeySecretName,
      }),
    },
  };
}
