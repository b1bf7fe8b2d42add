import type { Schema } from "./schema-type.ts";

/** Schema of a DynamoCluster's status, which every reconcile rebuilds from the nodes and the ring. */

const text = (description: string) => ({ type: "string", description }) as const satisfies Schema;
export const count = (description: string) =>
  ({ type: "integer", description, minimum: 0 }) as const satisfies Schema;

export const condition = {
  type: "object",
  description: "One aspect of the resource's current state.",
  required: ["type", "status", "reason", "message", "lastTransitionTime"],
  properties: {
    type: { type: "string", description: "Type of the condition.", maxLength: 316 },
    status: { type: "string", description: "Status of the condition.", enum: ["True", "False", "Unknown"] },
    observedGeneration: count("The spec generation that the condition is based on."),
    lastTransitionTime: {
      type: "string",
      description: "Time of the last status change.",
      format: "date-time",
    },
    reason: {
      type: "string",
      description: "Machine-readable reason, in CamelCase.",
      maxLength: 1_024,
      minLength: 1,
    },
    message: {
      type: "string",
      description: "Human-readable details and any required action.",
      maxLength: 32_768,
    },
  },
} as const satisfies Schema;

const node = {
  type: "object",
  description: "A node and its pod.",
  required: ["pod", "state", "ready"],
  properties: {
    pod: text("Name of the pod."),
    id: text("Node ID: a UUID stored on the node's volume."),
    zone: text("Zone of the node."),
    host: text("The Kubernetes Node that the pod runs on."),
    state: text("The state that the node reports, or the reason it is not responding."),
    ready: { type: "boolean", description: "Whether the Service routes clients to the node." },
    member: { type: "boolean", description: "Whether the node is a ring member." },
    version: text("Software version."),
    hintsPending: count("Number of hinted writes that the node holds for other nodes."),
    upToDate: {
      type: "boolean",
      description:
        "Whether the pod matches the current spec. After an update, it must also have become ready.",
    },
  },
} as const satisfies Schema;

/**
 * The default Ready condition, which the API server sets so that it is present even if no operator is
 * running. Tools treat a missing condition as healthy.
 */
export const waitingForOperator = (resourceName: string) =>
  ({
    type: "Ready",
    status: "Unknown",
    reason: "WaitingForOperator",
    message:
      `no operator has reconciled this ${resourceName} yet. Check that it is running: kubectl get pods ` +
      "--all-namespaces -l app.kubernetes.io/name=dynamokv,app.kubernetes.io/component=operator",
    lastTransitionTime: "1970-01-01T00:00:00Z",
  }) as const;

const WAITING_FOR_OPERATOR = waitingForOperator("cluster");

export const statusSchema = {
  type: "object",
  description: "Observed state of the cluster.",
  default: {
    phase: WAITING_FOR_OPERATOR.reason,
    message: WAITING_FOR_OPERATOR.message,
    conditions: [WAITING_FOR_OPERATOR],
  },
  properties: {
    observedGeneration: count("The spec generation that this status is based on."),
    readySpecDigest: text(
      "Digest of the spec that was last fully applied. A paused cluster is Ready only with this spec.",
    ),
    phase: text("One-word summary of the conditions."),
    message: text("Current state and any required action."),
    clusterId: text("Cluster ID, assigned at bootstrap."),
    size: count("Number of pods that should currently exist. Differs from spec.size while scaling."),
    readyNodes: count("Number of nodes that are ready and serving."),
    selector: text("Label selector of the pods, for the scale subresource."),
    quorum: text("N/R/W."),
    version: text("Software version of the nodes. Lists several versions during an upgrade."),
    volumeSize: {
      type: "string",
      description: "Current size of the largest volume.",
      maxLength: 32,
    },
    endpoint: text("Client endpoint within the Kubernetes cluster."),
    ring: {
      type: "object",
      description: "The active ring.",
      properties: {
        epoch: count("Ring epoch, or 0 before bootstrap."),
        hash: text("Digest of the ring document."),
        members: count("Number of members."),
      },
    },
    backup: {
      type: "object",
      description: "The latest backup that was stored.",
      required: ["completionTime", "id", "complete", "keys", "bytes"],
      properties: {
        completionTime: {
          type: "string",
          description: "Time at which the backup finished.",
          format: "date-time",
        },
        id: text("Backup ID, for dynamokv restore."),
        signedBy: text(
          "Public key of the backup's signature. Record it: a new cluster needs it in restoreFrom.signedBy.",
        ),
        complete: {
          type: "boolean",
          description: "Whether the backup contains every write that was acknowledged before it.",
        },
        keys: count("Number of keys."),
        bytes: count("Stored size, in bytes."),
        available: {
          type: "array",
          description:
            "IDs of this cluster's newest backups in the destination at that time, newest first, for a DynamoRestore.",
          maxItems: 50,
          items: { type: "string" },
          "x-kubernetes-list-type": "atomic",
        },
      },
    },
    backupsEnabledTime: {
      type: "string",
      description: "Time at which the operator first saw spec.backup.",
      format: "date-time",
    },
    backupDeadline: {
      type: "string",
      description: "Time at which the next backup is overdue: one hour after it is scheduled.",
      format: "date-time",
    },
    archive: {
      type: "object",
      description: "The archive of the change feeds. Only with spec.backup.archive.",
      required: ["enabledTime"],
      properties: {
        enabledTime: {
          type: "string",
          description: "Time at which the operator first saw spec.backup.archive.",
          format: "date-time",
        },
        newestPoint: {
          type: "string",
          description:
            "The newest restore point of the bucket that is furthest behind. Absent until each has one.",
          format: "date-time",
        },
        buckets: count("Number of buckets that have a change feed."),
        complete: {
          type: "boolean",
          description: "False if the newest points lack keys that have no intact copy.",
        },
        signedBy: text(
          "Public key of the archive's signatures. Record it: a restore into another cluster needs it in signedBy.",
        ),
      },
    },
    operation: {
      type: "object",
      description: "The operation in progress.",
      required: ["type"],
      properties: {
        type: text(
          "Bootstrap, Rollout, ScaleUp, ScaleDown, Replace, Cancel, Rejoin, VolumeResize or VolumeMigration.",
        ),
        node: text("The affected pod."),
        phase: text("Phase of the operation, for example transfer, cutover, decommission, pods or volume."),
        message: text("Progress of the operation."),
      },
    },
    progress: {
      type: "object",
      description:
        "Present while the cluster is not Ready. Stalled becomes True if it stays the same for too long.",
      required: ["digest", "time"],
      properties: {
        digest: text("Digest of what changes when the cluster makes progress."),
        time: { type: "string", description: "Time at which the digest last changed.", format: "date-time" },
      },
    },
    clientsAdmitted: {
      type: "boolean",
      description: "With spec.restoreFrom, whether the Service has been opened to clients.",
    },
    advice: {
      type: "array",
      description:
        "Choices that work, but give less than you probably expect. The most important comes first.",
      maxItems: 16,
      items: {
        type: "object",
        required: ["reason", "message"],
        properties: {
          reason: text("Machine-readable reason, in CamelCase."),
          message: text("The consequence and the remedy."),
        },
      },
      "x-kubernetes-list-type": "atomic",
    },
    nodes: {
      type: "array",
      description: "Status of each node, keyed by pod.",
      maxItems: 200,
      items: node,
      "x-kubernetes-list-type": "map",
      "x-kubernetes-list-map-keys": ["pod"],
    },
    conditions: {
      type: "array",
      description: "Conditions of the cluster.",
      maxItems: 32,
      items: condition,
      "x-kubernetes-list-type": "map",
      "x-kubernetes-list-map-keys": ["type"],
    },
  },
} as const satisfies Schema;
