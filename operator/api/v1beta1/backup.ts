import type { Schema } from "./schema-type.ts";
import { condition, count, waitingForOperator } from "./status-schema.ts";

/** Schemas for scheduled backups and for restores. */

/** The name of another object. The operator puts it into the path of a request, so it must be a valid one. */
export const name = (description: string) =>
  ({
    type: "string",
    description,
    minLength: 1,
    maxLength: 253,
    pattern: "^[a-z0-9]([-a-z0-9.]*[a-z0-9])?$",
  }) as const satisfies Schema;

/** A field that is passed to the Job as an argument or environment variable. */
export const text = (description: string, pattern: string) =>
  ({ type: "string", description, minLength: 1, maxLength: 512, pattern }) as const satisfies Schema;

/** The backup location: S3 or a volume. */
const locationProperties = {
  s3: {
    type: "object",
    description: "A bucket in S3 or an S3-compatible store.",
    required: ["bucket"],
    properties: {
      bucket: text("Name of an existing bucket.", "^[a-zA-Z0-9][a-zA-Z0-9._-]+$"),
      prefix: text("Key prefix for all backup files.", "^[^/]"),
      region: text(
        "Region of the bucket. With an endpoint, the default is us-east-1. For Amazon S3, omit it only if the " +
          "Secret or EKS sets AWS_REGION.",
        "^[a-zA-Z0-9-]+$",
      ),
      endpoint: text("Endpoint URL. Defaults to Amazon S3.", "^https?://\\S+$"),
      pathStyle: {
        type: "boolean",
        description:
          "Set it to false if the endpoint needs the bucket in the host name. By default, it is in the path.",
      },
      caSecretName: name("Secret whose `ca.crt` is trusted for the endpoint, in addition to the public CAs."),
      secretName: name(
        "Secret with AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY. Omit it if serviceAccountName grants " +
          "access to the bucket.",
      ),
    },
  },
  volumeClaim: name("An existing PersistentVolumeClaim that the Job can mount."),
} as const satisfies Readonly<Record<string, Schema>>;

const serviceAccountSchema = name(
  "ServiceAccount of the Job, for cloud workload identity. It must have the label " +
    "`dynamokv.io/allow-pods=true`. Defaults to the nodes' ServiceAccount, which has no permissions.",
);

export const backupSchema = {
  type: "object",
  description: "Scheduled backups of all keys. If unset, no backups are taken.",
  required: ["schedule", "destination"],
  properties: {
    schedule: text(
      "Backup schedule in CronJob format, in UTC. For example, `0 3 * * *` runs daily at 03:00.",
      "^(@(hourly|daily|weekly|monthly)|\\S+( +\\S+){4})$",
    ),
    retentionCount: {
      type: "integer",
      description:
        "Number of backups to retain, or 0 to delete none. The last backup of each of that many days is retained too. Incomplete or empty backups never displace complete ones that have keys.",
      default: 14,
      minimum: 0,
      maximum: 10_000,
    },
    destination: {
      type: "object",
      description: "Where to store backups: in S3 or on a volume.",
      properties: locationProperties,
      "x-kubernetes-validations": [
        {
          rule: "has(self.s3) != has(self.volumeClaim)",
          message: "backup.destination requires exactly one of s3 and volumeClaim",
        },
      ],
    },
    encryptionRecipients: {
      type: "array",
      description:
        "Public keys from `dynamokv backup key`. Reading a backup requires one of the matching " +
        "private keys. If unset, backups are not encrypted.",
      minItems: 1,
      maxItems: 8,
      items: text("A public key.", "^age1[02-9ac-hj-np-z]{58}$"),
      "x-kubernetes-list-type": "set",
    },
    serviceAccountName: serviceAccountSchema,
    archive: {
      type: "object",
      description:
        "Also archives the change feed of every bucket that has one, each minute, so that a DynamoRestore can " +
        "restore it to a point in time. `{}` turns it on. It has the backups' destination, keys and ServiceAccount.",
      properties: {
        retentionDays: {
          type: "integer",
          description: "Number of days that a restore can go back, or 0 to delete nothing.",
          default: 7,
          minimum: 0,
          maximum: 3_650,
        },
      },
    },
  },
} as const satisfies Schema;

/** The backup that a restore reads. */
const source = {
  ...locationProperties,
  backup: text(
    "Backup ID, from `status.backup.available` or `dynamokv backup list`. Defaults to the latest backup, if that is complete and trusted.",
    "^[\\w-]+$",
  ),
  signedBy: text(
    "Public key that the backup must be signed with, from `status.backup.signedBy` of the cluster that made " +
      "it. Defaults to the keys of the target cluster's secret.",
    "^MCowBQYDK2VwAyEA[A-Za-z0-9+/]{43}=$",
  ),
  unverified: {
    type: "boolean",
    description: "Skips the signature check. Anyone who can write to the location can then forge the backup.",
  },
  privateKeySecretName: name(
    "Secret that holds the private key of an encrypted backup under `backup.key`. Delete it after " +
      "the restore has finished.",
  ),
  serviceAccountName: serviceAccountSchema,
} as const satisfies Readonly<Record<string, Schema>>;

const oneWayToTrust = {
  rule: "!has(self.signedBy) || !has(self.unverified) || !self.unverified",
  message: "signedBy and unverified are mutually exclusive",
} as const;

/** `spec.restoreFrom` of a DynamoCluster. */
export const restoreFromSchema = {
  type: "object",
  description:
    "Initializes a new cluster from a backup. Clients are blocked until the restore completes, and " +
    "this field can be corrected until then.",
  properties: source,
  "x-kubernetes-validations": [
    {
      rule: "has(self.s3) != has(self.volumeClaim)",
      message: "restoreFrom requires exactly one of s3 and volumeClaim",
    },
    oneWayToTrust,
  ],
} as const satisfies Schema;

/** `spec` of a DynamoRestore. */
export const restoreSpecSchema = {
  type: "object",
  description: "The backup to restore and the target cluster. Immutable: create a new DynamoRestore instead.",
  required: ["cluster"],
  properties: {
    cluster: {
      type: "object",
      description: "The target DynamoCluster, in the same namespace.",
      required: ["name"],
      properties: {
        name: { type: "string", description: "Name of the cluster.", minLength: 1, maxLength: 40 },
      },
    },
    clusterId: text(
      "The target's `status.clusterId`. The restore fails on any other cluster, such as one that was rebuilt " +
        "under the same name. Required with the modes Undelete and Replace.",
      "^[a-z0-9-]+$",
    ),
    ...source,
    buckets: {
      type: "array",
      description: "Buckets to restore. Defaults to all buckets.",
      minItems: 1,
      maxItems: 64,
      items: { type: "string", minLength: 1, maxLength: 256 },
      "x-kubernetes-list-type": "set",
    },
    at: text(
      "Restores one bucket from the archive instead of a backup, to the last restore point before this time. " +
        "In RFC 3339 format, such as 2030-01-31T10:00:00Z.",
      "^\\d{4}-\\d\\d-\\d\\dT\\d\\d:\\d\\d:\\d\\d(\\.\\d+)?(Z|[+-]\\d\\d:\\d\\d)$",
    ),
    sourceClusterId: text(
      "With `at`, the ID of the cluster that wrote the archive. Defaults to the target's.",
      "^[a-z0-9-]+$",
    ),
    into: {
      type: "string",
      description:
        "Writes the keys of the one bucket in `buckets` to this bucket, which must be of the same kind.",
      minLength: 1,
      maxLength: 256,
    },
    mode: {
      type: "string",
      description:
        "Missing: write only keys that the cluster has no record of. Undelete: also bring back deleted keys. " +
        "Replace: also overwrite changed and deleted keys with the values from the backup. Lost: like Missing, but only the keys without an intact copy " +
        "and those of the partitions that have lost all their owners, as the cluster's condition DataIntact reports, and by default " +
        "from the last backup before that loss.",
      enum: ["Missing", "Undelete", "Replace", "Lost"],
      default: "Missing",
    },
  },
  "x-kubernetes-validations": [
    {
      rule: "!has(self.s3) || !has(self.volumeClaim)",
      message:
        "s3 and volumeClaim are mutually exclusive. Set one, or neither to use the cluster's backup " +
        "destination",
    },
    oneWayToTrust,
    {
      rule: "!(self.mode in ['Undelete', 'Replace']) || has(self.clusterId)",
      message:
        "mode Replace requires clusterId, as does Undelete, so that this manifest can never overwrite the data of " +
        "a later cluster with the same name. Copy it from status.clusterId of the DynamoCluster",
    },
    {
      rule: "!has(self.at) && !has(self.into) || has(self.buckets) && size(self.buckets) == 1 && self.mode != 'Lost'",
      message: "at and into require exactly one bucket in buckets, and a mode other than Lost",
    },
    { rule: "!has(self.at) || !has(self.backup)", message: "at and backup are mutually exclusive" },
    { rule: "has(self.at) || !has(self.sourceClusterId)", message: "sourceClusterId requires at" },
    { rule: "self == oldSelf", message: "spec is immutable. Create a new DynamoRestore" },
  ],
} as const satisfies Schema;

export const restoreStatusSchema = {
  type: "object",
  description: "Observed state of the restore.",
  default: { conditions: [waitingForOperator("restore")] },
  properties: {
    phase: {
      type: "string",
      description: "Pending, Running, Succeeded or Failed. Succeeded and Failed are terminal.",
      enum: ["Pending", "Running", "Succeeded", "Failed"],
    },
    message: { type: "string", description: "Current state and any required action.", maxLength: 32_768 },
    progress: { type: "string", description: "How far the running Job has come, in steps of 10 %." },
    backup: { type: "string", description: "ID of the backup or restore point." },
    point: { type: "string", description: "With `at`, the time of the restore point.", format: "date-time" },
    keys: count("Number of keys written."),
    unchanged: count("Number of keys left unchanged."),
    startTime: { type: "string", description: "Time at which the Job was created.", format: "date-time" },
    completionTime: { type: "string", description: "Time at which the Job finished.", format: "date-time" },
    conditions: {
      type: "array",
      description:
        "The Succeeded condition, for `kubectl wait`, and for GitOps tools an identical Ready condition and, after a failure, Stalled.",
      maxItems: 8,
      items: condition,
      "x-kubernetes-list-type": "map",
      "x-kubernetes-list-map-keys": ["type"],
    },
  },
} as const satisfies Schema;
