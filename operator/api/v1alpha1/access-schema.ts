import type { Schema } from "./schema-type.ts";

/** Schemas for the access control, Redis, TLS and network policy sections of a DynamoCluster. */

export const accessSchema = {
  type: "object",
  description: "Who may read and write.",
  default: { anonymous: "none", plaintext: false, app: true },
  properties: {
    anonymous: {
      type: "string",
      description:
        "What clients without a password may do: nothing, read, or write too. Everyone who reaches the cluster is such a client.",
      enum: ["none", "read", "write"],
      default: "none",
    },
    plaintext: {
      type: "boolean",
      description:
        "Whether port 8080 serves clients without TLS too. Everyone on the way can then read passwords and values.",
      default: false,
    },
    app: {
      type: "boolean",
      description:
        "Whether there is a user `app` for all buckets. Its Secret has the name of the cluster, and `-app`.",
      default: true,
    },
    namespaces: {
      type: "array",
      description:
        "Namespaces whose DynamoUsers count. `*` stands for all. If missing, only the cluster's own.",
      maxItems: 64,
      items: { type: "string", maxLength: 63, pattern: "^([*]|[a-z0-9]([-a-z0-9]*[a-z0-9])?)$" },
      "x-kubernetes-list-type": "set",
    },
  },
} as const satisfies Schema;

export const redisSchema = {
  type: "object",
  description: "The port for Redis clients, which serves strings with expiry.",
  default: { enabled: false },
  properties: {
    enabled: { type: "boolean", description: "Whether port 6379 serves Redis clients.", default: false },
  },
} as const satisfies Schema;

export const tlsSchema = {
  type: "object",
  description: "Names and certificates of the port for clients.",
  default: {},
  properties: {
    names: {
      type: "array",
      description:
        "More host names and IP addresses by which clients reach the cluster. The nodes' certificates then have them too.",
      maxItems: 32,
      items: {
        type: "string",
        maxLength: 253,
        pattern: "^([*][.])?[A-Za-z0-9]([A-Za-z0-9.-]*[A-Za-z0-9])?$|^[0-9A-Fa-f:.]+$",
      },
      "x-kubernetes-list-type": "set",
    },
    secretName: {
      type: "string",
      description:
        "Secret of type kubernetes.io/tls, for clients that use other names than the nodes' own certificates have. It must exist.",
      minLength: 1,
      maxLength: 253,
    },
  },
} as const satisfies Schema;

const peers = (description: string) =>
  ({
    type: "array",
    description: `${description} As \`from\` in a NetworkPolicy. If missing, from anywhere.`,
    maxItems: 32,
    items: {
      type: "object",
      description: "As in a NetworkPolicy.",
      "x-kubernetes-preserve-unknown-fields": true,
    },
    "x-kubernetes-list-type": "atomic",
  }) as const satisfies Schema;

export const networkSchema = {
  type: "object",
  description: "Who may connect to the pods. It needs a network plugin that enforces NetworkPolicies.",
  default: { policy: true },
  properties: {
    policy: {
      type: "boolean",
      description: "Whether the operator makes a NetworkPolicy for the cluster.",
      default: true,
    },
    clients: peers("Who may connect to the ports for clients."),
    metrics: peers("Who may connect to the port of probes and metrics."),
  },
} as const satisfies Schema;
