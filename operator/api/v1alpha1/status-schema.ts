import type { Schema } from "./schema-type.ts";

/** Schema of a DynamoCluster's status, which every reconcile rebuilds from the nodes and the ring. */

const text = (description: string) => ({ type: "string", description }) as const satisfies Schema;
export const count = (description: string) =>
  ({ type: "integer", description, minimum: 0 }) as const satisfies Schema;

export const condition = {
  type: "object",
  description: "One aspect of the cluster's state.",
  required: ["type", "status", "reason", "message", "lastTransitionTime"],
  properties: {
    type: { type: "string", description: "Which aspect.", maxLength: 316 },
    status: { type: "string", description: "Whether it holds.", enum: ["True", "False", "Unknown"] },
    observedGeneration: count("The generation of the spec that it is about."),
    lastTransitionTime: { type: "string", description: "When the status changed last.", format: "date-time" },
    reason: { type: "string", description: "Why, as one word.", maxLength: 1_024, minLength: 1 },
    message: { type: "string", description: "What is wrong, and what to do.", maxLength: 32_768 },
  },
} as const satisfies Schema;

const node = {
  type: "object",
  description: "One node and its pod.",
  required: ["pod", "state", "ready"],
  properties: {
    pod: text("Name of its pod."),
    id: text("Its id: a UUID kept on its volume."),
    zone: text("Its zone."),
    host: text("The Kubernetes host that its pod runs on."),
    state: text("What the node says about itself, or why it does not answer."),
    ready: { type: "boolean", description: "Whether the Service sends clients to it." },
    member: { type: "boolean", description: "Whether it is a member of the ring." },
    version: text("Software version."),
    hintsPending: count("Writes that it keeps for other nodes, which missed them."),
    upToDate: { type: "boolean", description: "Whether its pod is as the spec asks." },
  },
} as const satisfies Schema;

/**
 * The default Ready condition, which the API server sets so that it is present even if no operator is
 * running. Tools treat a missing condition as healthy.
 */
export const unattended = (what: string) =>
  ({
    type: "Ready",
    status: "Unknown",
    reason: "WaitingForOperator",
    message: `no operator has looked at this ${what} yet. Check that it runs: kubectl get pods --all-namespaces -l app.kubernetes.io/name=dynamokv,app.kubernetes.io/component=operator`,
    lastTransitionTime: "1970-01-01T00:00:00Z",
  }) as const;

const UNATTENDED = unattended("cluster");

export const statusSchema = {
  type: "object",
  description: "What the cluster is.",
  default: { phase: UNATTENDED.reason, message: UNATTENDED.message, conditions: [UNATTENDED] },
  properties: {
    observedGeneration: count("The generation of the spec that this is about."),
    phase: text("The conditions in one word."),
    message: text("What happens now, and what to do."),
    clusterId: text("Identity of the ring; fixed at formation."),
    size: count("Pods that must exist now. While the size changes, it differs from spec.size."),
    readyNodes: count("Nodes that serve."),
    selector: text("Label selector of the pods, for the scale subresource."),
    quorum: text("N/R/W."),
    version: text("Software version of the nodes. During an update there are several."),
    volumeSize: {
      type: "string",
      description: "Size of the largest volume now.",
      maxLength: 32,
    },
    endpoint: text("Where clients inside the cluster connect."),
    ring: {
      type: "object",
      description: "The ring that the nodes serve.",
      properties: {
        epoch: count("Its number. 0 if there is no ring yet."),
        hash: text("Digest of the ring document."),
        members: count("Its members."),
      },
    },
    backup: {
      type: "object",
      description: "The latest backup that succeeded.",
      required: ["last", "id", "complete", "keys", "bytes"],
      properties: {
        last: { type: "string", description: "When it ended.", format: "date-time" },
        id: text("Its name, for dynamokv restore."),
        complete: {
          type: "boolean",
          description: "Whether it has every write that was acknowledged before.",
        },
        keys: count("Its keys."),
        bytes: { ...count("Its size as stored."), format: "int64" },
      },
    },
    operation: {
      type: "object",
      description: "What the operator does now.",
      required: ["type"],
      properties: {
        type: text("Formation, Rollout, ScaleUp, ScaleDown, Replace, Cancel, Return or VolumeResize."),
        node: text("The pod that it is about."),
        phase: text("Its phase, for example transfer, flipped, handover, pods or volume."),
        message: text("Its progress."),
      },
    },
    nodes: {
      type: "array",
      description: "The nodes, by pod.",
      maxItems: 200,
      items: node,
      "x-kubernetes-list-type": "map",
      "x-kubernetes-list-map-keys": ["pod"],
    },
    conditions: {
      type: "array",
      description: "The aspects of the cluster's state.",
      maxItems: 32,
      items: condition,
      "x-kubernetes-list-type": "map",
      "x-kubernetes-list-map-keys": ["type"],
    },
  },
} as const satisfies Schema;
