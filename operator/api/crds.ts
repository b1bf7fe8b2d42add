import { writeFileSync } from "node:fs";
import { dump } from "js-yaml";
import { restoreSpecSchema, restoreStatusSchema } from "./v1beta1/backup.ts";
import { BUCKET_KIND, BUCKET_PLURAL, bucketSpecSchema, bucketStatusSchema } from "./v1beta1/bucket.ts";
import { API_GROUP, API_VERSION, clusterRules, KIND, PLURAL, specSchema } from "./v1beta1/cluster.ts";
import { RESTORE_KIND, RESTORE_PLURAL } from "./v1beta1/restore.ts";
import { statusSchema } from "./v1beta1/status-schema.ts";
import { USER_KIND, USER_PLURAL, userSpecSchema, userStatusSchema } from "./v1beta1/user.ts";

/**
 * Builds the CRD manifests from the same schemas that define the TypeScript types. `npm run crds` writes them
 * to disk, and a test checks that the files are up to date.
 */

/** The parts that differ between the project's CRDs. */
export interface CrdOptions {
  readonly kind: string;
  readonly plural: string;
  readonly shortNames?: readonly string[];
  /** The scale subresource, if the kind supports `kubectl scale`. */
  readonly scale?: object;
  readonly columns: readonly object[];
  readonly description: string;
  /** Validation of `metadata.name`. */
  readonly name: object;
  readonly spec: object;
  readonly status: object;
  /** Validation rules that span several fields. */
  readonly rules?: readonly object[];
}

const column = (name: string, type: string, jsonPath: string, description: string) => ({
  name,
  type,
  jsonPath,
  description,
});

/**
 * Deleting a CRD deletes every object of its kind. These annotations make Helm, Argo CD and Flux retain the
 * CRD when they uninstall the operator.
 */
const RETAIN_ANNOTATIONS = {
  "helm.sh/resource-policy": "keep",
  "argocd.argoproj.io/sync-options": "Prune=false,Delete=false",
  "kustomize.toolkit.fluxcd.io/prune": "disabled",
};

function buildCrd({ kind, plural, shortNames, scale, columns, rules, ...schemas }: CrdOptions) {
  return {
    apiVersion: "apiextensions.k8s.io/v1",
    kind: "CustomResourceDefinition",
    metadata: { name: `${plural}.${API_GROUP}`, annotations: RETAIN_ANNOTATIONS },
    spec: {
      group: API_GROUP,
      scope: "Namespaced",
      names: {
        kind,
        listKind: `${kind}List`,
        plural,
        singular: kind.toLowerCase(),
        ...(shortNames && { shortNames }),
        categories: ["dynamo"],
      },
      versions: [
        {
          name: API_VERSION,
          served: true,
          storage: true,
          subresources: { status: {}, ...(scale && { scale }) },
          additionalPrinterColumns: columns,
          schema: {
            openAPIV3Schema: {
              type: "object",
              description: schemas.description,
              required: ["spec"],
              properties: {
                apiVersion: { type: "string" },
                kind: { type: "string" },
                metadata: { type: "object", properties: { name: { type: "string", ...schemas.name } } },
                spec: schemas.spec,
                status: schemas.status,
              },
              ...(rules && { "x-kubernetes-validations": rules }),
            },
          },
        },
      ],
    },
  };
}

/**
 * A column that appears only with `--output wide`. Other columns omit `priority` because the API server drops
 * a value of 0, which would make the live CRD differ permanently from the one in Git.
 */
const wideColumn = (...[name, type, jsonPath, description]: Parameters<typeof column>) => ({
  ...column(name, type, jsonPath, description),
  priority: 1,
});

const clusterDefinition = buildCrd({
  kind: KIND,
  plural: PLURAL,
  shortNames: ["dyn"],
  scale: {
    specReplicasPath: ".spec.size",
    statusReplicasPath: ".status.size",
    labelSelectorPath: ".status.selector",
  },
  columns: [
    column("Nodes", "integer", ".spec.size", "Desired number of nodes"),
    column("Ready", "integer", ".status.readyNodes", "Number of ready nodes"),
    column("Status", "string", ".status.phase", "Summary of the conditions"),
    column("Version", "string", ".status.version", "Software version of the nodes"),
    column("Age", "date", ".metadata.creationTimestamp", "Time since creation"),
    wideColumn("N/R/W", "string", ".status.quorum", "Replication factor, read quorum and write quorum"),
    wideColumn("Ring", "integer", ".status.ring.epoch", "Ring epoch"),
    wideColumn("Operation", "string", ".status.operation.type", "Operation in progress"),
    wideColumn("Message", "string", ".status.message", "Current state and any required action"),
  ],
  description: "An always-writable key-value store based on Amazon's Dynamo.",
  name: { maxLength: 40, pattern: "^[a-z]([-a-z0-9]*[a-z0-9])?$" },
  spec: specSchema,
  status: statusSchema,
  rules: clusterRules,
});

const READY = ".status.conditions[?(@.type=='Ready')]";

/** A separate kind, so that teams can create users in their own namespaces without access to the cluster. */
const userDefinition = buildCrd({
  kind: USER_KIND,
  plural: USER_PLURAL,
  columns: [
    column("Cluster", "string", ".spec.cluster.name", "Target DynamoCluster"),
    column("Secret", "string", ".status.binding.name", "Secret that holds the credentials"),
    column("Ready", "string", `${READY}.status`, "Whether the credentials can be used"),
    column("Age", "date", ".metadata.creationTimestamp", "Time since creation"),
    column("Message", "string", `${READY}.message`, "Current state and any required action"),
  ],
  description: "A user of a DynamoCluster. The operator stores its credentials in a Secret for applications.",
  // The name is used as a label value on the Secret.
  name: { maxLength: 63 },
  spec: userSpecSchema,
  status: userStatusSchema,
});

const bucketDefinition = buildCrd({
  kind: BUCKET_KIND,
  plural: BUCKET_PLURAL,
  columns: [
    column("Bucket", "string", ".spec.name", "Name of the bucket"),
    column("Kind", "string", ".status.kind", "Kind of bucket"),
    column("Used", "string", ".status.used", "Approximate size"),
    column("Quota", "string", ".spec.quota", "Limit on the size"),
    column("Ready", "string", `${READY}.status`, "Whether the nodes have the settings"),
    column("Age", "date", ".metadata.creationTimestamp", "Time since creation"),
    column("Message", "string", `${READY}.message`, "Current state and any required action"),
    wideColumn("Cluster", "string", ".spec.cluster.name", "Target DynamoCluster"),
    wideColumn("Keys", "integer", ".status.keys", "Approximate number of keys and items"),
  ],
  description: "The settings of a bucket in a DynamoCluster. Deleting it removes the settings, but no keys.",
  name: { maxLength: 253 },
  spec: bucketSpecSchema,
  status: bucketStatusSchema,
});

/** A separate kind, so that RBAC can grant restores independently of changes to clusters. */
const restoreDefinition = buildCrd({
  kind: RESTORE_KIND,
  plural: RESTORE_PLURAL,
  columns: [
    column("Cluster", "string", ".spec.cluster.name", "Target DynamoCluster"),
    column("Status", "string", ".status.phase", "Phase of the restore"),
    column("Keys", "integer", ".status.keys", "Number of keys written"),
    column("Age", "date", ".metadata.creationTimestamp", "Time since creation"),
    column("Message", "string", ".status.message", "Current state and any required action"),
    column("Progress", "string", ".status.progress", "How far the running Job has come"),
  ],
  description:
    "A one-time restore of a backup, or of a bucket to a point in time, into a running DynamoCluster.",
  // The Job has the same name, which is used as a label value on its pods.
  name: { maxLength: 52 },
  spec: restoreSpecSchema,
  status: restoreStatusSchema,
});

const HEADER = "# Generated from operator/api by `npm run crds`; do not edit.\n";

export const CRDS = [clusterDefinition, userDefinition, bucketDefinition, restoreDefinition] as const;
type Definition = (typeof CRDS)[number];

/** The chart needs its own copy because it cannot read files outside its directory. */
export function crdFiles({ spec }: Definition): readonly string[] {
  return [`crds/${spec.names.plural}.yaml`, `charts/dynamokv/files/${spec.names.plural}.yaml`];
}

export function renderCrd(definition: Definition): string {
  return HEADER + dump(definition, { lineWidth: 120, noRefs: true });
}

export function writeCrds(root: URL): void {
  for (const definition of CRDS)
    for (const file of crdFiles(definition)) writeFileSync(new URL(file, root), renderCrd(definition));
}
