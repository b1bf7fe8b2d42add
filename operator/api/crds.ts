import { writeFileSync } from "node:fs";
import { dump } from "js-yaml";
import { restoreSpecSchema, restoreStatusSchema } from "./v1alpha1/backup.ts";
import { API_GROUP, API_VERSION, clusterRules, KIND, PLURAL, specSchema } from "./v1alpha1/cluster.ts";
import { RESTORE_KIND, RESTORE_PLURAL } from "./v1alpha1/restore.ts";
import { statusSchema } from "./v1alpha1/status-schema.ts";
import { USER_KIND, USER_PLURAL, userSpecSchema, userStatusSchema } from "./v1alpha1/user.ts";

/**
 * Builds the CRD manifests from the same schemas that define the TypeScript types. `npm run crds` writes them
 * to disk, and a test checks that the files are up to date.
 */


/** The parts that differ between the project's CRDs. */
export interface DefinedKind {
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
const KEPT = {
  "helm.sh/resource-policy": "keep",
  "argocd.argoproj.io/sync-options": "Prune=false,Delete=false",
  "kustomize.toolkit.fluxcd.io/prune": "disabled",
};

function definitionOf({ kind, plural, shortNames, scale, columns, rules, ...defined }: DefinedKind) {
  return {
    apiVersion: "apiextensions.k8s.io/v1",
    kind: "CustomResourceDefinition",
    metadata: { name: `${plural}.${API_GROUP}`, annotations: KEPT },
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
              description: defined.description,
              required: ["spec"],
              properties: {
                apiVersion: { type: "string" },
                kind: { type: "string" },
                metadata: { type: "object", properties: { name: { type: "string", ...defined.name } } },
                spec: defined.spec,
                status: defined.status,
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

const customResourceDefinition = definitionOf({
  kind: KIND,
  plural: PLURAL,
  shortNames: ["dyn"],
  scale: {
    specReplicasPath: ".spec.size",
    statusReplicasPath: ".status.size",
    labelSelectorPath: ".status.selector",
  },
  columns: [
    column("Nodes", "integer", ".spec.size", "Nodes that you want"),
    column("Ready", "integer", ".status.readyNodes", "Nodes that serve"),
    column("Status", "string", ".status.phase", "Summary of the conditions"),
    column("Version", "string", ".status.version", "Software version of the nodes"),
    column("Age", "date", ".metadata.creationTimestamp", "Since it was created"),
    wideColumn("N/R/W", "string", ".status.quorum", "Copies, and how many must answer a read and a write"),
    wideColumn("Ring", "integer", ".status.ring.epoch", "Epoch of the ring"),
    wideColumn("Operation", "string", ".status.operation.type", "What the operator does now"),
    wideColumn("Message", "string", ".status.message", "What happens now, and what to do"),
  ],
  description: "An always-writable key-value store after Amazon's Dynamo.",
  name: { maxLength: 40, pattern: "^[a-z]([-a-z0-9]*[a-z0-9])?$" },
  spec: specSchema,
  status: statusSchema,
  rules: clusterRules,
});

const READY = ".status.conditions[?(@.type=='Ready')]";

/** A separate kind, so that teams can create users in their own namespaces without access to the cluster. */
const userDefinition = definitionOf({
  kind: USER_KIND,
  plural: USER_PLURAL,
  columns: [
    column("Cluster", "string", ".spec.cluster.name", "The cluster that it is for"),
    column("Secret", "string", ".status.binding.name", "The Secret for applications"),
    column("Ready", "string", `${READY}.status`, "Whether it can be used"),
    column("Age", "date", ".metadata.creationTimestamp", "Since it was created"),
    column("Message", "string", `${READY}.message`, "What to do"),
  ],
  description: "A user of a DynamoCluster, and a Secret with its password for applications.",
  // The name is used as a label value on the Secret.
  name: { maxLength: 63 },
  spec: userSpecSchema,
  status: userStatusSchema,
});

/** A separate kind, so that RBAC can grant restores independently of changes to clusters. */
const restoreDefinition = definitionOf({
  kind: RESTORE_KIND,
  plural: RESTORE_PLURAL,
  columns: [
    column("Cluster", "string", ".spec.cluster", "The cluster that gets the keys"),
    column("Status", "string", ".status.phase", "How far it is"),
    column("Keys", "integer", ".status.keys", "Keys that it wrote"),
    column("Age", "date", ".metadata.creationTimestamp", "Since it was created"),
    column("Message", "string", ".status.message", "What happens now, or what to do"),
  ],
  description: "Writes the keys of a backup into a living DynamoCluster, once.",
  // The Job has the same name, which is used as a label value on its pods.
  name: { maxLength: 52 },
  spec: restoreSpecSchema,
  status: restoreStatusSchema,
});

const HEADER = "# Made of operator/api by `npm run crds`; do not edit.\n";

export const CRDS = [customResourceDefinition, userDefinition, restoreDefinition] as const;
type Definition = (typeof CRDS)[number];

export function crdFiles({ spec }: Definition): readonly string[] {
  return [`crds/${spec.names.plural}.yaml`, `charts/dynamokv/files/${spec.names.plural}.yaml`];
}

export function crdText(definition: Definition): string {
  return HEADER + dump(definition, { lineWidth: 120, noRefs: true });
}

export function writeCrds(root: URL): void {
  for (const definition of CRDS)
    for (const file of crdFiles(definition)) writeFileSync(new URL(file, root), crdText(definition));
}
