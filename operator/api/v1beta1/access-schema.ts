import { name } from "./backup.ts";
import { quotaSchema } from "./bucket-settings.ts";
import type { Schema } from "./schema-type.ts";

/** Schemas for the access control, Redis, TLS and network policy sections of a DynamoCluster. */

export const passwordGraceSchema = (byDefault: string) =>
  ({
    type: "integer",
    description:
      "How long the previous password stays valid after a password has changed, in seconds. Lowering it " +
      `also affects earlier changes, so 0 revokes all previous passwords. ${byDefault}`,
    minimum: 0,
    maximum: 2_592_000,
  }) as const satisfies Schema;

const BUCKET_PATTERN = {
  description:
    "A bucket name, or a prefix followed by `*`. A prefix is compared with names without `.doc` or `.lww`.",
  pattern: "^[^*]*[*]?$",
};

export const NAMESPACE_VARIABLE = "$(NAMESPACE)";

/**
 * The variable must be a whole segment between dots, which namespace names cannot contain. Otherwise `$(NAMESPACE)-*`
 * would give the namespace `shop` the buckets of `shop-eu`, and `carts.$(NAMESPACE)` would give `doc` the bucket
 * `carts.doc`.
 */
const GRANTED_PATTERN = {
  description:
    `${BUCKET_PATTERN.description} \`${NAMESPACE_VARIABLE}\` stands for the name of the namespace. It must be ` +
    "followed by a dot, and come first or after a dot.",
  pattern: "^(([^*$]*[.])?[$][(]NAMESPACE[)][.])?[^*$]*[*]?$",
};

export const bucketPermissionsSchema = (description: string, names = BUCKET_PATTERN) =>
  ({
    type: "array",
    description,
    minItems: 1,
    maxItems: 256,
    items: {
      type: "object",
      description: "Permissions on one bucket, or on all buckets with a common prefix.",
      required: ["name", "permissions"],
      properties: {
        name: {
          type: "string",
          ...names,
          minLength: 1,
          maxLength: 255,
          // `maxLength` counts characters. A name with too many bytes would make the nodes reject the ACL of all users.
          "x-kubernetes-validations": [
            {
              rule: "size(bytes(self)) <= 255",
              message: "a bucket name must be at most 255 bytes",
            },
          ],
        },
        permissions: {
          type: "array",
          description: "Permissions on the matching buckets.",
          minItems: 1,
          maxItems: 2,
          items: { type: "string", enum: ["Read", "Write"] },
          "x-kubernetes-list-type": "set",
        },
      },
    },
    "x-kubernetes-list-type": "map",
    "x-kubernetes-list-map-keys": ["name"],
  }) as const satisfies Schema;

export const accessSchema = {
  type: "object",
  description: "Client access control.",
  default: { anonymous: "None", plaintext: false, app: true },
  properties: {
    anonymous: {
      type: "string",
      description:
        "Permissions of clients without a password: None, Read, or Write (which includes Read). They " +
        "apply to anyone who can reach the cluster.",
      enum: ["None", "Read", "Write"],
      default: "None",
    },
    plaintext: {
      type: "boolean",
      description:
        "Whether to also serve clients without TLS on port 8080. Anyone on the network path can then " +
        "read passwords and values.",
      default: false,
    },
    app: {
      type: "boolean",
      description:
        "Whether to create the user `app` with access to all buckets. Its Secret is named after the " +
        "cluster, with the suffix `-app`.",
      default: true,
    },
    grants: {
      type: "array",
      description:
        "What DynamoUsers and DynamoBuckets in other namespaces may access. Those in the cluster's own namespace " +
        "need no grant.",
      maxItems: 64,
      items: {
        type: "object",
        description: "Permissions for some namespaces. Several grants add up.",
        required: ["namespaces", "buckets"],
        properties: {
          namespaces: {
            type: "array",
            description: "Names of namespaces. `*` matches all of them.",
            minItems: 1,
            maxItems: 64,
            items: { type: "string", maxLength: 63, pattern: "^([*]|[a-z0-9]([-a-z0-9]*[a-z0-9])?)$" },
            "x-kubernetes-list-type": "set",
          },
          buckets: {
            ...bucketPermissionsSchema(
              "The most that a DynamoUser can ask for. A DynamoBucket needs Write.",
              GRANTED_PATTERN,
            ),
            maxItems: 64,
          },
          quota: {
            ...quotaSchema,
            description:
              "For each namespace, the most that the quotas of its DynamoBuckets may add up to. Write then applies " +
              "only to buckets that are declared with a quota.",
          },
        },
        "x-kubernetes-validations": [
          {
            rule: `!('*' in self.namespaces) || !self.buckets.exists(b, b.name.startsWith('${NAMESPACE_VARIABLE}'))`,
            message:
              "a grant for all namespaces needs a prefix before $(NAMESPACE), or anyone could name a namespace " +
              "after existing buckets. Use a name such as teams.$(NAMESPACE).*, or list the namespaces",
          },
        ],
      },
      "x-kubernetes-list-type": "atomic",
    },
    passwordGraceSeconds: passwordGraceSchema("Defaults to 86400 (one day)."),
  },
} as const satisfies Schema;

export const redisSchema = {
  type: "object",
  description: "The Redis listener, which supports strings, hashes and sets.",
  default: { enabled: false },
  properties: {
    enabled: { type: "boolean", description: "Whether to serve Redis clients on port 6379.", default: false },
  },
} as const satisfies Schema;

export const tlsSchema = {
  type: "object",
  description: "TLS names and certificates of the client listener.",
  default: {},
  properties: {
    names: {
      type: "array",
      description:
        "Additional host names and IP addresses that clients use to reach the cluster. They are added " +
        "to the node certificates.",
      maxItems: 32,
      items: {
        type: "string",
        maxLength: 253,
        pattern: "^([*][.])?[A-Za-z0-9]([A-Za-z0-9.-]*[A-Za-z0-9])?$|^[0-9A-Fa-f:.]+$",
      },
      "x-kubernetes-list-type": "set",
    },
    secretName: name(
      "An existing Secret of type kubernetes.io/tls, for clients that connect with a name that the " +
        "node certificates do not cover.",
    ),
    ca: {
      type: "object",
      description:
        "The CA that issues the node certificates. When it changes, the operator adds the new CA to all " +
        "users' Secrets, switches the nodes after overlapSeconds, and then removes the old CA.",
      properties: {
        secretName: name(
          "An existing Secret with your own CA in tls.crt and tls.key, and with its root in ca.crt if it " +
            "is an intermediate CA. Every node gets the key. If unset, the operator generates a CA.",
        ),
        generation: {
          type: "integer",
          description: "Increase it to replace a generated CA with a new one. Defaults to 0.",
          minimum: 0,
          maximum: 1_000_000,
        },
        overlapSeconds: {
          type: "integer",
          description:
            "Time that applications have to load a new CA before the nodes switch to it, in seconds. The " +
            "kubelet needs up to two minutes to update a mounted Secret. Defaults to 86400 (one day).",
          minimum: 0,
          maximum: 7_776_000,
        },
      },
    },
  },
} as const satisfies Schema;

const peers = (description: string) =>
  ({
    type: "array",
    description: `${description} Same format as \`from\` in a NetworkPolicy.`,
    maxItems: 32,
    items: {
      type: "object",
      description: "A NetworkPolicy peer.",
      "x-kubernetes-preserve-unknown-fields": true,
    },
    "x-kubernetes-list-type": "atomic",
  }) as const satisfies Schema;

export const networkSchema = {
  type: "object",
  description: "Restricts connections to the pods. Requires a network plugin that enforces NetworkPolicies.",
  default: { policy: true },
  properties: {
    policy: {
      type: "boolean",
      description: "Whether the operator creates a NetworkPolicy for the cluster.",
      default: true,
    },
    clients: peers(
      "Sources that may connect to the client ports. Defaults to the cluster's namespace and those in " +
        "access.grants, or to all sources if service.type is not ClusterIP.",
    ),
    metrics: peers(
      "Sources that may connect to the probe and metrics port, besides the operator. Defaults to the cluster's namespace and the " +
        "chart's monitoring.from.",
    ),
  },
} as const satisfies Schema;
