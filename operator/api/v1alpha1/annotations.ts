/** Labels and annotations that the operator writes on objects or reads from them. */

/** On every object of a cluster, also on those that outlive it: the cluster's name. */
export const CLUSTER_LABEL = "dynamokv.io/cluster";
/** On a pod and on its template: digest of the template and of the nodes' settings. */
export const TEMPLATE_HASH = "dynamokv.io/template-hash";
/** On a StatefulSet: digest of the parts of the spec that its template was made from. */
export const SPEC_HASH = "dynamokv.io/spec-hash";
/** On a claim and on its template: digest of the class and the size that it asks for. */
export const STORAGE_HASH = "dynamokv.io/storage-hash";
/** On a DynamoCluster, by a user: "true" has the same effect as spec.paused. */
export const PAUSED_ANNOTATION = "dynamokv.io/paused";
/** On pods and StatefulSets of a cluster with zones. */
export const ZONE_LABEL = "dynamokv.io/zone";
/** On the claim of a pod whose node has left the ring and handed over all its data: the id of that node. */
export const LEFT_CLAIM = "dynamokv.io/decommissioned";
/** On a claim, by a person: "true" says that its volume is lost for good. The operator then replaces it. */
export const LOST_CLAIM = "dynamokv.io/lost";
/**
 * On a DynamoUser or a DynamoCluster, by a person: look at the Secrets of the users now. Any new value
 * counts.
 */
export const ROTATE_ANNOTATION = "dynamokv.io/rotate";
/** On a Secret with a password: the name of the DynamoUser, or `app`. */
export const USER_LABEL = "dynamokv.io/user";
/** On a pod template, by `kubectl rollout restart`: the time of the restart. */
export const RESTARTED_AT = "kubectl.kubernetes.io/restartedAt";
/** In the selector of the clients' Service while a new cluster is restored. No pod has it. */
export const HELD_LABEL = "dynamokv.io/restoring";
