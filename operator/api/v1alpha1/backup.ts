import type { Schema } from "./schema-type.ts";
import { condition, count, unattended } from "./status-schema.ts";

/** Schemas for scheduled backups and for restores. */


export const name = (description: string) =>
  ({ type: "string", description, minLength: 1, maxLength: 253 }) as const satisfies Schema;

/** A field that is passed to the Job as an argument or environment variable. */
export const text = (description: string, pattern: string) =>
  ({ type: "string", description, minLength: 1, maxLength: 512, pattern }) as const satisfies Schema;

/** The backup location: S3 or a volume. */
const placeProperties = {
  s3: {
    type: "object",
    description: "A bucket of S3, or of a server that speaks the same.",
    required: ["bucket"],
    properties: {
      bucket: text("Name of the bucket. It must exist.", "^[a-zA-Z0-9][a-zA-Z0-9._-]+$"),
      prefix: text("What the names of all files begin with.", "^[^/]"),
      region: {
        ...text("Region of the bucket.", "^[a-zA-Z0-9-]+$"),
        default: "us-east-1",
      },
      endpoint: text("URL of the server. If missing, it is Amazon's.", "^https?://\\S+$"),
      secretName: name(
        "Secret with AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY. Leave it out if serviceAccountName has the rights.",
      ),
    },
  },
  volumeClaim: name("A PersistentVolumeClaim. It must exist, and the Job must be able to mount it."),
} as const satisfies Readonly<Record<string, Schema>>;

const serviceAccountSchema = name(
  "ServiceAccount of the Job, for clouds that give pods rights by it. By default that of the nodes, which has none.",
);

export const backupSchema = {
  type: "object",
  description: "Regular backups of all keys. If missing, there are none.",
  required: ["schedule", "to"],
  properties: {
    schedule: text(
      "When to make a backup, as in a CronJob, in UTC. For example `0 3 * * *`: every night at three.",
      "^(@(hourly|daily|weekly|monthly)|\\S+( +\\S+){4})$",
    ),
    keep: {
      type: "integer",
      description: "How many backups to keep. The latest complete one always stays.",
      default: 14,
      minimum: 1,
      maximum: 10_000,
    },
    to: {
      type: "object",
      description: "Where backups go: to s3, or to a volume.",
      properties: placeProperties,
      "x-kubernetes-validations": [
        {
          rule: "has(self.s3) != has(self.volumeClaim)",
          message: "backup.to needs either s3 or volumeClaim. Name one of them",
        },
      ],
    },
    encryptTo: {
      type: "array",
      description:
        "Public keys from `dynamokv backup key`. Only who has one of the private keys can read the backups. If missing, they are not encrypted.",
      minItems: 1,
      maxItems: 8,
      items: text("A public key.", "^MCowBQYDK2VuAyEA[A-Za-z0-9+/]{43}=$"),
      "x-kubernetes-list-type": "set",
    },
    serviceAccountName: serviceAccountSchema,
  },
} as const satisfies Schema;

/** The backup that a restore reads. */
const source = {
  ...placeProperties,
  backup: text("Its id, from `dynamokv backup list`. If missing, the latest complete one.", "^[\\w-]+$"),
  privateKeySecretName: name(
    "Secret with the private key of an encrypted backup, in `backup.key`. Delete it when the restore has ended.",
  ),
  serviceAccountName: serviceAccountSchema,
} as const satisfies Readonly<Record<string, Schema>>;

/** `spec.restoreFrom` of a DynamoCluster. */
export const restoreFromSchema = {
  type: "object",
  description:
    "A backup for a new cluster. Clients are admitted when it is restored. You can correct it until then.",
  properties: source,
  "x-kubernetes-validations": [
    {
      rule: "has(self.s3) != has(self.volumeClaim)",
      message: "restoreFrom needs either s3 or volumeClaim. Name one of them",
    },
  ],
} as const satisfies Schema;

/** `spec` of a DynamoRestore. */
export const restoreSpecSchema = {
  type: "object",
  description: "What to restore, and where. It cannot be changed: make another DynamoRestore.",
  required: ["cluster"],
  properties: {
    cluster: {
      type: "string",
      description: "The DynamoCluster that gets the keys. It is in the same namespace.",
      minLength: 1,
      maxLength: 40,
    },
    ...source,
    buckets: {
      type: "array",
      description: "Restores only these buckets. If missing, all.",
      minItems: 1,
      maxItems: 64,
      items: { type: "string", minLength: 1, maxLength: 256 },
      "x-kubernetes-list-type": "set",
    },
    mode: {
      type: "string",
      description:
        "Missing: writes only keys that the cluster does not know. Replace: also gives changed and deleted keys the values of the backup.",
      enum: ["Missing", "Replace"],
      default: "Missing",
    },
  },
  "x-kubernetes-validations": [
    {
      rule: "!has(self.s3) || !has(self.volumeClaim)",
      message:
        "spec has both s3 and volumeClaim. Name one, or none to use the place of the cluster's backups",
    },
    { rule: "self == oldSelf", message: "a restore cannot be changed. Make another DynamoRestore" },
  ],
} as const satisfies Schema;

export const restoreStatusSchema = {
  type: "object",
  description: "What became of it.",
  default: { conditions: [unattended("restore")] },
  properties: {
    phase: {
      type: "string",
      description: "Pending, Running, Succeeded or Failed. The last two are final.",
      enum: ["Pending", "Running", "Succeeded", "Failed"],
    },
    message: { type: "string", description: "What happens now, or what to do.", maxLength: 32_768 },
    backup: { type: "string", description: "Id of the backup." },
    keys: count("Keys that it wrote."),
    unchanged: count("Keys that stayed as they were."),
    started: { type: "string", description: "When its Job was made.", format: "date-time" },
    ended: { type: "string", description: "When its Job ended.", format: "date-time" },
    conditions: {
      type: "array",
      description: "Succeeded: for `kubectl wait`. Ready says the same, for Flux and Helm.",
      maxItems: 8,
      items: condition,
      "x-kubernetes-list-type": "map",
      "x-kubernetes-list-map-keys": ["type"],
    },
  },
} as const satisfies Schema;
