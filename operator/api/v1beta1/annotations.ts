/** Labels and annotations that the operator reads or writes. */

/** The cluster's name. Set on every object of a cluster, including those that outlive it. */
export const CLUSTER_LABEL = "dynamokv.io/cluster";
/** Digest of the pod template. Set on the template and its pods. */
export const TEMPLATE_HASH = "dynamokv.io/template-hash";
/** Digest of the spec fields that the pod template was built from. Set on StatefulSets. */
export const SPEC_HASH = "dynamokv.io/spec-hash";
/** Digest of the requested storage class and size. Set on the PVC template and its PVCs. */
export const STORAGE_HASH = "dynamokv.io/storage-hash";
/** Set on the PVC template and its PVCs. The value is the largest `storage.size` that the PVC was meant to have. */
export const SPEC_SIZE = "dynamokv.io/spec-size";
/** Set by a user on a DynamoCluster. "true" is equivalent to spec.paused. */
export const PAUSED_ANNOTATION = "dynamokv.io/paused";
/** Set on the pods and StatefulSets of a cluster with zones. */
export const ZONE_LABEL = "dynamokv.io/zone";
/** Set on a PVC once its node has left the ring and handed off all its data. The value is the node ID. */
export const DECOMMISSIONED_ANNOTATION = "dynamokv.io/decommissioned";
/** Set to "true" by an administrator on a PVC whose volume is permanently lost, so that it is replaced. */
export const LOST_ANNOTATION = "dynamokv.io/lost";
/** Set to "true" by an administrator on a ServiceAccount that node, backup, archive and restore pods may run as. */
export const ALLOW_PODS_LABEL = "dynamokv.io/allow-pods";
/** The name of the DynamoUser, or `app`. Set on Secrets that hold a password. */
export const USER_LABEL = "dynamokv.io/user";
/** The time of the last `kubectl rollout restart`, which sets it on the pod template. */
export const RESTARTED_AT = "kubectl.kubernetes.io/restartedAt";
/** Added to the client Service's selector while a new cluster is being restored. No pod has this label. */
export const RESTORING_LABEL = "dynamokv.io/restoring";
/** Set on the StatefulSets of a hibernated cluster. The value is the number of pods to start again. */
export const HIBERNATED_PODS = "dynamokv.io/hibernated-pods";
/** The keys of `spec.inheritedMetadata` that a PVC or Secret has received, so that they can be removed again. */
export const INHERITED_KEYS = "dynamokv.io/inherited-keys";
/** Pod templates as JSON: on the ConfigMap the last ones that are known to work, and on a pod its own. */
export const PROVEN_TEMPLATES = "dynamokv.io/proven-templates";
/** Set on a pod template, and so on its pods, while they must spread. The value is the least number of hosts. */
export const SPREAD_REQUIRED = "dynamokv.io/spread-required";
/** Set on a StatefulSet, followed by a pod's ordinal. The value is the time since when the spread has blocked it. */
export const BLOCKED_SINCE_PREFIX = "dynamokv.io/blocked-since-";
/** Set by the scheduler on a PVC, once it has chosen the host for which the volume is to be provisioned. */
export const SELECTED_HOST = "volume.kubernetes.io/selected-node";
/** The label with the name of a host. */
export const HOST_NAME_LABEL = "kubernetes.io/hostname";
/** Set on a PVC once its node has a ring. The value lists the immutable fields of the spec. */
export const LAYOUT_ANNOTATION = "dynamokv.io/layout";
/** The zone of a host, as Kubernetes labels it, and the default of `topologyKey`. */
export const TOPOLOGY_ZONE_LABEL = "topology.kubernetes.io/zone";
