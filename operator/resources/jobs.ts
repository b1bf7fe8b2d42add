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

type Backup = NonNullable<DynamoClusterSpec["backup"]>;

/** What a Job does with the keys of a cluster, and where its backups are. */
export interface JobOrder {
  readonly image: string;
  /** Name of the container. */
  readonly name: string;
  readonly labels: Labels;
  /** After `dynamokv`. */
  readonly args: readonly string[];
  readonly to: Backup["to"];
  readonly serviceAccountName: string | undefined;
  /** Secret with the private key of encrypted backups. */
  readonly privateKeySecretName?: string | undefined;
}

const VOLUME = "backups";
const VOLUME_PATH = "/backups";
const KEY_VOLUME = "private-key";
const KEY_PATH = "/private-key";
/** In that Secret. */
const KEY_FILE = "backup.key";
/** A Job that takes longer is ended. `dynamokv backup` counts on it (cli/backup/manifest.ts). */
const MAX_SECONDS = 3 * 24 * 3_600;
/** If no Job could start for so long, this backup is left out. */
const MAX_LATE_SECONDS = 3_600;
/**
 * The outcome goes to the termination message, where the operator reads it. This needs no rights. What went
 * wrong is in the log, and Kubernetes takes the message from there.
 */
const COMMAND = ["sh", "-c", 'exec dynamokv "$@" >/dev/termination-log', "sh"];

/** Makes the backups that `spec.backup` asks for. Undefined if it asks for none. */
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
      // While the cluster is restored, a backup would have half of the keys. And `--keep` could remove the
      // one that is being restored.
      ...(isSuspended ? { suspend: true } : {}),
      concurrencyPolicy: "Forbid",
      startingDeadlineSeconds: MAX_LATE_SECONDS,
      successfulJobsHistoryLimit: 1,
      failedJobsHistoryLimit: 1,
      jobTemplate: { spec: { backoffLimit: 2, activeDeadlineSeconds: MAX_SECONDS, template } },
    },
  };
}

/** The pod of a Job that copies keys between a cluster and its backups. */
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
      // Not the affinity: it often keeps pods away from the hosts of the nodes.
      ...(pod.nodeSelector === undefined ? {} : { nodeSelector: { ...pod.nodeSelector } }),
      ...(pod.tolerations === undefined ? {} : { tolerations: [...pod.tolerations] as object[] }),
      ...(imagePullSecrets.length === 0
        ? {}
        : { imagePullSecrets: imagePullSecrets.map((name) => ({ name })) }),
      containers: [container(cluster, order)],
      volumes: [
        // The nodes answer only those who know the secret. A Job needs no key of the authority.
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
    // Measured: less than 200 MiB, however much is copied. A record of 16 MiB needs some 100 MiB more.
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

/** As `dynamokv backup --to` takes it. */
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
    // Not by the Service of the clients, which leads nowhere while a new cluster is restored.
    [CLI_ENV.endpoints]: nodeUrls(cluster, TLS_CLIENT_PORT),
    [ENV.clusterSecretFile]: CONTAINER_SECRET_FILE,
  };
  return [
    ...Object.entries(settings).map(([name, value]) => ({ name, value })),
    // The heap leaves room for the files that are on their way.
    { name: "NODE_OPTIONS", value: "--max-old-space-size=256 --max-semi-space-size=4" },
    ...(s3 === undefined ? [] : [{ name: "AWS_REGION", value: s3.region }]),
    ...(s3?.endpoint === undefined ? [] : [{ name: "AWS_ENDPOINT_URL_S3", value: s3.endpoint }]),
  ];
}

/** `dynamokv` ends with it if the order cannot be carried out, such as with a wrong key. */
const EXIT_USAGE = 2;
/** A restore looks at every key again, so it can be repeated. */
const MAX_REPEATS = 4;

/** The restore that `spec.restoreFrom` asks for. */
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
 * Where the backups are that this restore reads: by default where the cluster's own go. Undefined if neither
 * says it.
 */
export function placeOfRestore({ spec }: DynamoRestore, cluster: DynamoCluster) {
  const { s3, volumeClaim } = spec;
  if (s3 !== undefined) return { s3 };
  return volumeClaim === undefined ? cluster.spec.backup?.to : { volumeClaim };
}

/** Undefined if it is not said where the backups are. */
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
      // A second attempt would replace what clients have written since the first.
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
          // A second attempt must not take a backup that was made since. It would have half of the keys.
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
