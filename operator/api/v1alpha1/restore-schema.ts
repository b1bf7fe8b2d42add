import { name, placeProperties, serviceAccountSchema, text } from "./backup-schema.ts";
import type { Schema } from "./schema-type.ts";
import { condition, unattended } from "./status-schema.ts";

/** What a restore reads. */
const source = {
  ...placeProperties,
  backup: text("Its id, from `dynamokv backup list`. If missing, the latest complete one.", "^[\\w-]+$"),
  privateKeySecretName: name(
    "Secret with the private key of an encrypted backup, in `backup.key`. Delete it when the restore has ended.",
  ),
  serviceAccountName: serviceAccountSchema,
} as const satisfies Readonly<Record<string, Schema>>;

/** Of a DynamoCluster. */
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

/** Of a DynamoRestore. */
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

const count = (description: string) =>
  ({ type: "integer", description, minimum: 0 }) as const satisfies Schema;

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
