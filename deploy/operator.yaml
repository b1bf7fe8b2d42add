# Generated from charts/dynamokv by deploy/render.sh; do not edit. Install it with kubectl apply --server-side.
apiVersion: v1
kind: Namespace
metadata:
  name: dynamokv
  annotations:
    argocd.argoproj.io/sync-options: Prune=false,Delete=false
    kustomize.toolkit.fluxcd.io/prune: disabled
---
apiVersion: v1
kind: ServiceAccount
metadata:
  name: "dynamokv-operator"
  namespace: "dynamokv"
  labels:
    app.kubernetes.io/name: dynamokv
    app.kubernetes.io/instance: "dynamokv"
    app.kubernetes.io/component: operator
    app.kubernetes.io/managed-by: kubectl
    app.kubernetes.io/version: "0.12.0"
---
# Generated from operator/api by `npm run crds`; do not edit.
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: dynamoclusters.dynamokv.io
  annotations:
    helm.sh/resource-policy: keep
    argocd.argoproj.io/sync-options: Prune=false,Delete=false
    kustomize.toolkit.fluxcd.io/prune: disabled
spec:
  group: dynamokv.io
  scope: Namespaced
  names:
    kind: DynamoCluster
    listKind: DynamoClusterList
    plural: dynamoclusters
    singular: dynamocluster
    shortNames:
      - dyn
    categories:
      - dynamo
  versions:
    - name: v1beta1
      served: true
      storage: true
      subresources:
        status: {}
        scale:
          specReplicasPath: .spec.size
          statusReplicasPath: .status.size
          labelSelectorPath: .status.selector
      additionalPrinterColumns:
        - name: Nodes
          type: integer
          jsonPath: .spec.size
          description: Desired number of nodes
        - name: Ready
          type: integer
          jsonPath: .status.readyNodes
          description: Number of ready nodes
        - name: Status
          type: string
          jsonPath: .status.phase
          description: Summary of the conditions
        - name: Version
          type: string
          jsonPath: .status.version
          description: Software version of the nodes
        - name: Age
          type: date
          jsonPath: .metadata.creationTimestamp
          description: Time since creation
        - name: N/R/W
          type: string
          jsonPath: .status.quorum
          description: Replication factor, read quorum and write quorum
          priority: 1
        - name: Ring
          type: integer
          jsonPath: .status.ring.epoch
          description: Ring epoch
          priority: 1
        - name: Operation
          type: string
          jsonPath: .status.operation.type
          description: Operation in progress
          priority: 1
        - name: Message
          type: string
          jsonPath: .status.message
          description: Current state and any required action
          priority: 1
      schema:
        openAPIV3Schema:
          type: object
          description: An always-writable key-value store based on Amazon's Dynamo.
          required:
            - spec
          properties:
            apiVersion:
              type: string
            kind:
              type: string
            metadata:
              type: object
              properties:
                name:
                  type: string
                  maxLength: 40
                  pattern: ^[a-z]([-a-z0-9]*[a-z0-9])?$
            spec:
              type: object
              description: Desired state of the cluster.
              properties:
                size:
                  type: integer
                  description: Number of nodes. It can be changed at any time, including with kubectl scale, without downtime.
                  default: 3
                  minimum: 1
                  maximum: 100
                replication:
                  type: object
                  description: Replication factor and default quorums.
                  default:
                    factor: 3
                    readQuorum: 2
                    writeQuorum: 2
                  properties:
                    factor:
                      type: integer
                      description: 'N: number of replicas of each key, each on a different node. Immutable.'
                      default: 3
                      minimum: 1
                      maximum: 7
                    readQuorum:
                      type: integer
                      description: 'R: number of replicas that must respond to a read, unless the request overrides it.'
                      default: 2
                      minimum: 1
                      maximum: 7
                    writeQuorum:
                      type: integer
                      description: 'W: number of replicas that must acknowledge a write, unless the request overrides it.'
                      default: 2
                      minimum: 1
                      maximum: 7
                  x-kubernetes-validations:
                    - rule: self.readQuorum <= self.factor
                      message: >-
                        replication.readQuorum must not exceed replication.factor. Lower it, or create the cluster with
                        a larger factor
                    - rule: self.writeQuorum <= self.factor
                      message: >-
                        replication.writeQuorum must not exceed replication.factor. Lower it, or create the cluster with
                        a larger factor
                    - rule: self.factor == oldSelf.factor
                      message: replication.factor is immutable. Create a new cluster and copy the data
                partitions:
                  type: integer
                  description: >-
                    Q: number of partitions in the ring, a power of two. Immutable. Choose 1024 if the cluster may grow
                    beyond 30 nodes.
                  default: 256
                  minimum: 8
                  maximum: 4096
                  x-kubernetes-validations:
                    - rule: self in [8, 16, 32, 64, 128, 256, 512, 1024, 2048, 4096]
                      message: partitions must be a power of two. If in doubt, use 256
                zones:
                  type: array
                  description: >-
                    Zones to spread nodes and replicas across, as values of the hosts' label topologyKey. After a
                    change, the new nodes join before the old ones leave. In the names of pods, a zone appears in lower
                    case, with hyphens for dots and underscores.
                  minItems: 1
                  maxItems: 9
                  items:
                    type: string
                    minLength: 1
                    maxLength: 40
                    pattern: ^[A-Za-z0-9]([-A-Za-z0-9_.]*[A-Za-z0-9])?$
                  x-kubernetes-list-type: set
                  x-kubernetes-validations:
                    - rule: >-
                        self.all(a, self.exists_one(b, a.lowerAscii().replace('_', '-').replace('.', '-') ==
                        b.lowerAscii().replace('_', '-').replace('.', '-')))
                      message: >-
                        zones must differ in more than case and punctuation, or their pods would have the same names.
                        List only one of them
                topologyKey:
                  type: string
                  description: The label that gives the zone of a host, or its rack. Defaults to topology.kubernetes.io/zone.
                  maxLength: 317
                  pattern: ^([a-z0-9]([-a-z0-9.]*[a-z0-9])?/)?[A-Za-z0-9]([-A-Za-z0-9_.]*[A-Za-z0-9])?$
                storage:
                  type: object
                  description: The persistent volume of each node.
                  default:
                    size: 10Gi
                    reclaimPolicy: Retain
                    whenScaled: Delete
                  properties:
                    size:
                      x-kubernetes-int-or-string: true
                      maxLength: 32
                      x-kubernetes-validations:
                        - rule: isQuantity(string(self))
                          message: 'invalid quantity: use a number with a unit, such as 10Gi'
                      description: >-
                        Size of each node's volume. Raising it expands the volumes. Lowering it replaces them one at a
                        time if the data fits, which requires a writeQuorum of at least 2.
                      default: 10Gi
                    className:
                      type: string
                      description: >-
                        StorageClass of the volumes. Defaults to the default StorageClass. Changing it replaces the
                        volumes one at a time, which requires a writeQuorum of at least 2. As in a PVC, an empty string
                        selects existing PersistentVolumes that have no class; a running cluster cannot move to those.
                      maxLength: 253
                      pattern: ^([a-z0-9]([-a-z0-9.]*[a-z0-9])?)?$
                    reclaimPolicy:
                      type: string
                      description: >-
                        Whether the volumes and the Secrets outlive the DynamoCluster. If they are retained, a new
                        DynamoCluster with the same name adopts them.
                      enum:
                        - Retain
                        - Delete
                      default: Retain
                    whenScaled:
                      type: string
                      description: >-
                        What happens to a node's volume after a scale-down, once the node has handed off all its data. A
                        retained volume must be deleted manually before scaling up again.
                      enum:
                        - Retain
                        - Delete
                      default: Delete
                    whenUnschedulable:
                      type: string
                      description: >-
                        What happens if pod.nodeSelector or pod.affinity excludes the host of a local volume. Wait, the
                        default, leaves the pod running and reports Stalled. Replace gives one node at a time an empty
                        volume on another host, which requires a writeQuorum of at least 2.
                      enum:
                        - Wait
                        - Replace
                    labels:
                      type: object
                      description: Labels of the PVCs that are created from now on.
                      additionalProperties:
                        type: string
                        maxLength: 63
                        pattern: ^([A-Za-z0-9]([-A-Za-z0-9_.]*[A-Za-z0-9])?)?$
                      maxProperties: 64
                    annotations:
                      type: object
                      description: Annotations of the PVCs that are created from now on.
                      additionalProperties:
                        type: string
                      maxProperties: 64
                    accessModes:
                      type: array
                      maxItems: 64
                      x-kubernetes-list-type: atomic
                      items:
                        type: string
                      description: As in a PVC, for those that are created from now on.
                    selector:
                      type: object
                      x-kubernetes-preserve-unknown-fields: true
                      description: As in a PVC, for those that are created from now on.
                    volumeAttributesClassName:
                      type: string
                      maxLength: 253
                      description: As in a PVC, for those that are created from now on.
                  x-kubernetes-validations:
                    - rule: '!isQuantity(string(self.size)) || quantity(string(self.size)).compareTo(quantity(''64Mi'')) >= 0'
                      message: storage.size must be at least 64Mi
                    - rule: >-
                        !has(self.labels) || self.labels.all(k, !(k in ['app.kubernetes.io/name',
                        'app.kubernetes.io/component', 'app.kubernetes.io/managed-by', 'app.kubernetes.io/instance']) &&
                        !k.startsWith('dynamokv.io/'))
                      message: >-
                        storage.labels must not use the prefix dynamokv.io/ or a reserved label (app.kubernetes.io/name,
                        app.kubernetes.io/component, app.kubernetes.io/managed-by, app.kubernetes.io/instance)
                    - rule: '!has(self.annotations) || self.annotations.all(k, !k.startsWith(''dynamokv.io/''))'
                      message: storage.annotations must not use the prefix dynamokv.io/, which the operator reserves
                resources:
                  type: object
                  description: >-
                    Compute resources of each node's container, as in a pod spec. Each amount overrides the same amount
                    of the default: requests of 100m CPU and 384Mi memory, and no limits. Write a fraction of a CPU as
                    500m or "0.5": the API server rejects an unquoted 0.5 in a custom resource.
                  default: {}
                  properties:
                    requests:
                      type: object
                      additionalProperties:
                        x-kubernetes-int-or-string: true
                        maxLength: 32
                        x-kubernetes-validations:
                          - rule: isQuantity(string(self))
                            message: 'invalid quantity: use a number with a unit, such as 512Mi'
                      maxProperties: 8
                    limits:
                      type: object
                      additionalProperties:
                        x-kubernetes-int-or-string: true
                        maxLength: 32
                        x-kubernetes-validations:
                          - rule: isQuantity(string(self))
                            message: 'invalid quantity: use a number with a unit, such as 512Mi'
                      maxProperties: 8
                  x-kubernetes-validations:
                    - rule: >-
                        !has(self.limits) || !('memory' in self.limits) || !isQuantity(string(self.limits['memory'])) ||
                        quantity(string(self.limits['memory'])).compareTo(quantity('384Mi')) >= 0
                      message: resources.limits.memory must be at least 384Mi, or the node would be OOM-killed under load
                    - rule: >-
                        !has(self.requests) || !('memory' in self.requests) ||
                        !isQuantity(string(self.requests['memory'])) ||
                        quantity(string(self.requests['memory'])).compareTo(quantity('256Mi')) >= 0
                      message: resources.requests.memory must be at least 256Mi
                    - rule: >-
                        (!(has(self.requests) && has(self.limits) && 'cpu' in self.requests && 'cpu' in self.limits) ||
                        !isQuantity(string(self.requests['cpu'])) || !isQuantity(string(self.limits['cpu'])) ||
                        quantity(string(self.requests['cpu'])).compareTo(quantity(string(self.limits['cpu']))) <= 0) &&
                        (!(has(self.requests) && has(self.limits) && 'memory' in self.requests && 'memory' in
                        self.limits) || !isQuantity(string(self.requests['memory'])) ||
                        !isQuantity(string(self.limits['memory'])) ||
                        quantity(string(self.requests['memory'])).compareTo(quantity(string(self.limits['memory']))) <=
                        0)
                      message: >-
                        resources.requests must not exceed resources.limits, or Kubernetes would reject the pods. Lower
                        the request or raise the limit
                image:
                  type: string
                  description: Container image of the nodes. Defaults to the operator's image.
                  minLength: 1
                  maxLength: 512
                  pattern: ^\S+$
                imagePullPolicy:
                  type: string
                  description: Image pull policy, as in a pod spec.
                  enum:
                    - Always
                    - IfNotPresent
                    - Never
                  default: IfNotPresent
                imagePullSecrets:
                  type: array
                  description: The Secrets needed to pull the image, as in a pod spec.
                  maxItems: 8
                  items:
                    type: object
                    required:
                      - name
                    properties:
                      name:
                        type: string
                        description: Name of the Secret.
                        minLength: 1
                        maxLength: 253
                        pattern: ^[a-z0-9]([-a-z0-9.]*[a-z0-9])?$
                  x-kubernetes-list-type: map
                  x-kubernetes-list-map-keys:
                    - name
                update:
                  type: object
                  description: How changes reach the pods.
                  default:
                    policy: OnSpecChange
                    canarySeconds: 120
                  properties:
                    policy:
                      type: string
                      description: >-
                        Whether an operator upgrade may restart nodes. OnSpecChange: nodes restart only after a spec
                        change. Automatic: an operator upgrade may restart them too.
                      enum:
                        - OnSpecChange
                        - Automatic
                      default: OnSpecChange
                    canarySeconds:
                      type: integer
                      description: >-
                        How long the first updated pod must run without a crash before any other pod is updated, in
                        seconds.
                      default: 120
                      minimum: 0
                      maximum: 86400
                paused:
                  type: boolean
                  description: Pauses reconciliation. The operator makes no changes but continues to report status.
                  default: false
                hibernated:
                  type: boolean
                  description: Stops all pods and suspends backups. The volumes, Services and Secrets are kept. Unset it to resume.
                disruptionBudget:
                  type: object
                  description: The PodDisruptionBudget, which allows an eviction only if it costs no quorum.
                  default:
                    enabled: true
                  properties:
                    enabled:
                      type: boolean
                      description: Whether to create it. Ignored if size or replication.factor is 1.
                      default: true
                settings:
                  type: object
                  description: Node settings. Changing them triggers a rolling restart.
                  default:
                    logLevel: Info
                  properties:
                    logLevel:
                      type: string
                      description: Log level of the nodes.
                      enum:
                        - Error
                        - Warn
                        - Info
                        - Debug
                      default: Info
                    timeoutScale:
                      type: integer
                      description: >-
                        Multiplies the timeouts of the nodes, of their probes and of the operator's requests to them.
                        Raise it if the pods' CPUs are slow or throttled. Failures then take that much longer to detect.
                      minimum: 1
                      maximum: 20
                    requestTimeoutMs:
                      type: integer
                      description: Default request timeout, in milliseconds.
                      minimum: 10
                      maximum: 60000
                    maxValueSize:
                      x-kubernetes-int-or-string: true
                      maxLength: 32
                      x-kubernetes-validations:
                        - rule: >-
                            isQuantity(string(self)) && !quantity(string(self)).isLessThan(quantity('1Ki')) &&
                            !quantity(string(self)).isGreaterThan(quantity('16Mi'))
                          message: settings.maxValueSize must be a quantity from 1Ki to 16Mi
                      description: >-
                        Maximum size of a value, from 1Ki to 16Mi. A memory limit must be at least 256Mi plus 12 times
                        this size.
                    maxSiblings:
                      type: integer
                      description: Maximum number of siblings per key. A put that would exceed it is rejected.
                      minimum: 2
                      maximum: 10000
                    readCacheSize:
                      x-kubernetes-int-or-string: true
                      maxLength: 32
                      x-kubernetes-validations:
                        - rule: >-
                            isQuantity(string(self)) && !quantity(string(self)).isLessThan(quantity('0')) &&
                            !quantity(string(self)).isGreaterThan(quantity('64Gi'))
                          message: settings.readCacheSize must be a quantity from 0 to 64Gi
                      description: Size of the read cache, up to 64Gi. 0 disables it.
                    maxRequests:
                      type: integer
                      description: Concurrency limit for client reads and, separately, for client writes.
                      minimum: 1
                      maximum: 100000
                buckets:
                  type: array
                  description: >-
                    Per-bucket quotas, change feeds, and defaults for writes that do not override them. A bucket does
                    not have to be listed. The operator removes the settings of buckets that are neither in this list
                    nor declared by a DynamoBucket.
                  maxItems: 256
                  items:
                    type: object
                    required:
                      - name
                    properties:
                      name:
                        type: string
                        description: Name of the bucket, in printable ASCII.
                        minLength: 1
                        maxLength: 255
                        pattern: ^[ -~]+$
                        x-kubernetes-validations:
                          - rule: '!self.endsWith(''*'')'
                            message: settings apply to one bucket; patterns are not supported. List each bucket
                      ttlSeconds:
                        type: integer
                        description: TTL of values, in seconds. If unset, values never expire.
                        minimum: 1
                        maximum: 315360000
                      maxAgeSeconds:
                        type: integer
                        description: >-
                          Maximum age in seconds, which no HTTP write may ask to outlive. Without a maximum age, only a
                          document can be renewed.
                        minimum: 1
                        maximum: 315360000
                      quota:
                        x-kubernetes-int-or-string: true
                        minimum: 1
                        maximum: 1125899906842624
                        maxLength: 32
                        pattern: ^([1-9]\d{0,14}|([1-9]\d{0,5}(\.\d+)?|0\.0*[1-9]\d*)(k|Ki|Mi?|Gi?)|([1-9]\d{0,2}(\.\d+)?|0\.0*[1-9]\d*)Ti?|1Pi?)$
                        description: >-
                          Approximate limit on the size of the bucket, such as 5Gi, counting one replica of each key.
                          Use the largest unit that fits: 1Gi instead of 1048576Ki.
                      quotaKeys:
                        type: integer
                        description: Approximate limit on the number of keys and items in the bucket.
                        minimum: 1
                        maximum: 9007199254740991
                      changesSeconds:
                        type: integer
                        description: >-
                          Retention of the change feed, in seconds. If unset, the bucket has no feed. Removing it, even
                          briefly, expires all cursors.
                        minimum: 60
                        maximum: 2592000
                    x-kubernetes-validations:
                      - rule: '!has(self.maxAgeSeconds) || (has(self.ttlSeconds) && self.ttlSeconds <= self.maxAgeSeconds)'
                        message: maxAgeSeconds requires ttlSeconds and must be at least ttlSeconds. Increase or remove it
                  x-kubernetes-list-type: map
                  x-kubernetes-list-map-keys:
                    - name
                backup:
                  type: object
                  description: Scheduled backups of all keys. If unset, no backups are taken.
                  required:
                    - schedule
                    - destination
                  properties:
                    schedule:
                      type: string
                      description: Backup schedule in CronJob format, in UTC. For example, `0 3 * * *` runs daily at 03:00.
                      minLength: 1
                      maxLength: 512
                      pattern: ^(@(hourly|daily|weekly|monthly)|\S+( +\S+){4})$
                    retentionCount:
                      type: integer
                      description: >-
                        Number of backups to retain, or 0 to delete none. The last backup of each of that many days is
                        retained too. Incomplete or empty backups never displace complete ones that have keys.
                      default: 14
                      minimum: 0
                      maximum: 10000
                    destination:
                      type: object
                      description: 'Where to store backups: in S3 or on a volume.'
                      properties:
                        s3:
                          type: object
                          description: A bucket in S3 or an S3-compatible store.
                          required:
                            - bucket
                          properties:
                            bucket:
                              type: string
                              description: Name of an existing bucket.
                              minLength: 1
                              maxLength: 512
                              pattern: ^[a-zA-Z0-9][a-zA-Z0-9._-]+$
                            prefix:
                              type: string
                              description: Key prefix for all backup files.
                              minLength: 1
                              maxLength: 512
                              pattern: ^[^/]
                            region:
                              type: string
                              description: >-
                                Region of the bucket. With an endpoint, the default is us-east-1. For Amazon S3, omit it
                                only if the Secret or EKS sets AWS_REGION.
                              minLength: 1
                              maxLength: 512
                              pattern: ^[a-zA-Z0-9-]+$
                            endpoint:
                              type: string
                              description: Endpoint URL. Defaults to Amazon S3.
                              minLength: 1
                              maxLength: 512
                              pattern: ^https?://\S+$
                            pathStyle:
                              type: boolean
                              description: >-
                                Set it to false if the endpoint needs the bucket in the host name. By default, it is in
                                the path.
                            caSecretName:
                              type: string
                              description: Secret whose `ca.crt` is trusted for the endpoint, in addition to the public CAs.
                              minLength: 1
                              maxLength: 253
                              pattern: ^[a-z0-9]([-a-z0-9.]*[a-z0-9])?$
                            secretName:
                              type: string
                              description: >-
                                Secret with AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY. Omit it if serviceAccountName
                                grants access to the bucket.
                              minLength: 1
                              maxLength: 253
                              pattern: ^[a-z0-9]([-a-z0-9.]*[a-z0-9])?$
                        volumeClaim:
                          type: string
                          description: An existing PersistentVolumeClaim that the Job can mount.
                          minLength: 1
                          maxLength: 253
                          pattern: ^[a-z0-9]([-a-z0-9.]*[a-z0-9])?$
                      x-kubernetes-validations:
                        - rule: has(self.s3) != has(self.volumeClaim)
                          message: backup.destination requires exactly one of s3 and volumeClaim
                    encryptionRecipients:
                      type: array
                      description: >-
                        Public keys from `dynamokv backup key`. Reading a backup requires one of the matching private
                        keys. If unset, backups are not encrypted.
                      minItems: 1
                      maxItems: 8
                      items:
                        type: string
                        description: A public key.
                        minLength: 1
                        maxLength: 512
                        pattern: ^age1[02-9ac-hj-np-z]{58}$
                      x-kubernetes-list-type: set
                    serviceAccountName:
                      type: string
                      description: >-
                        ServiceAccount of the Job, for cloud workload identity. It must have the label
                        `dynamokv.io/allow-pods=true`. Defaults to the nodes' ServiceAccount, which has no permissions.
                      minLength: 1
                      maxLength: 253
                      pattern: ^[a-z0-9]([-a-z0-9.]*[a-z0-9])?$
                    archive:
                      type: object
                      description: >-
                        Also archives the change feed of every bucket that has one, each minute, so that a DynamoRestore
                        can restore it to a point in time. `{}` turns it on. It has the backups' destination, keys and
                        ServiceAccount.
                      properties:
                        retentionDays:
                          type: integer
                          description: Number of days that a restore can go back, or 0 to delete nothing.
                          default: 7
                          minimum: 0
                          maximum: 3650
                access:
                  type: object
                  description: Client access control.
                  default:
                    anonymous: None
                    plaintext: false
                    app: true
                  properties:
                    anonymous:
                      type: string
                      description: >-
                        Permissions of clients without a password: None, Read, or Write (which includes Read). They
                        apply to anyone who can reach the cluster.
                      enum:
                        - None
                        - Read
                        - Write
                      default: None
                    plaintext:
                      type: boolean
                      description: >-
                        Whether to also serve clients without TLS on port 8080. Anyone on the network path can then read
                        passwords and values.
                      default: false
                    app:
                      type: boolean
                      description: >-
                        Whether to create the user `app` with access to all buckets. Its Secret is named after the
                        cluster, with the suffix `-app`.
                      default: true
                    grants:
                      type: array
                      description: >-
                        What DynamoUsers and DynamoBuckets in other namespaces may access. Those in the cluster's own
                        namespace need no grant.
                      maxItems: 64
                      items:
                        type: object
                        description: Permissions for some namespaces. Several grants add up.
                        required:
                          - namespaces
                          - buckets
                        properties:
                          namespaces:
                            type: array
                            description: Names of namespaces. `*` matches all of them.
                            minItems: 1
                            maxItems: 64
                            items:
                              type: string
                              maxLength: 63
                              pattern: ^([*]|[a-z0-9]([-a-z0-9]*[a-z0-9])?)$
                            x-kubernetes-list-type: set
                          buckets:
                            type: array
                            description: The most that a DynamoUser can ask for. A DynamoBucket needs Write.
                            minItems: 1
                            maxItems: 64
                            items:
                              type: object
                              description: Permissions on one bucket, or on all buckets with a common prefix.
                              required:
                                - name
                                - permissions
                              properties:
                                name:
                                  type: string
                                  description: >-
                                    A bucket name, or a prefix followed by `*`. A prefix is compared with names without
                                    `.doc` or `.lww`. `$(NAMESPACE)` stands for the name of the namespace. It must be
                                    followed by a dot, and come first or after a dot.
                                  pattern: ^(([^*$]*[.])?[$][(]NAMESPACE[)][.])?[^*$]*[*]?$
                                  minLength: 1
                                  maxLength: 255
                                  x-kubernetes-validations:
                                    - rule: size(bytes(self)) <= 255
                                      message: a bucket name must be at most 255 bytes
                                permissions:
                                  type: array
                                  description: Permissions on the matching buckets.
                                  minItems: 1
                                  maxItems: 2
                                  items:
                                    type: string
                                    enum:
                                      - Read
                                      - Write
                                  x-kubernetes-list-type: set
                            x-kubernetes-list-type: map
                            x-kubernetes-list-map-keys:
                              - name
                          quota:
                            x-kubernetes-int-or-string: true
                            minimum: 1
                            maximum: 1125899906842624
                            maxLength: 32
                            pattern: ^([1-9]\d{0,14}|([1-9]\d{0,5}(\.\d+)?|0\.0*[1-9]\d*)(k|Ki|Mi?|Gi?)|([1-9]\d{0,2}(\.\d+)?|0\.0*[1-9]\d*)Ti?|1Pi?)$
                            description: >-
                              For each namespace, the most that the quotas of its DynamoBuckets may add up to. Write
                              then applies only to buckets that are declared with a quota.
                        x-kubernetes-validations:
                          - rule: '!(''*'' in self.namespaces) || !self.buckets.exists(b, b.name.startsWith(''$(NAMESPACE)''))'
                            message: >-
                              a grant for all namespaces needs a prefix before $(NAMESPACE), or anyone could name a
                              namespace after existing buckets. Use a name such as teams.$(NAMESPACE).*, or list the
                              namespaces
                      x-kubernetes-list-type: atomic
                    passwordGraceSeconds:
                      type: integer
                      description: >-
                        How long the previous password stays valid after a password has changed, in seconds. Lowering it
                        also affects earlier changes, so 0 revokes all previous passwords. Defaults to 86400 (one day).
                      minimum: 0
                      maximum: 2592000
                redis:
                  type: object
                  description: The Redis listener, which supports strings, hashes and sets.
                  default:
                    enabled: false
                  properties:
                    enabled:
                      type: boolean
                      description: Whether to serve Redis clients on port 6379.
                      default: false
                tls:
                  type: object
                  description: TLS names and certificates of the client listener.
                  default: {}
                  properties:
                    names:
                      type: array
                      description: >-
                        Additional host names and IP addresses that clients use to reach the cluster. They are added to
                        the node certificates.
                      maxItems: 32
                      items:
                        type: string
                        maxLength: 253
                        pattern: ^([*][.])?[A-Za-z0-9]([A-Za-z0-9.-]*[A-Za-z0-9])?$|^[0-9A-Fa-f:.]+$
                      x-kubernetes-list-type: set
                    secretName:
                      type: string
                      description: >-
                        An existing Secret of type kubernetes.io/tls, for clients that connect with a name that the node
                        certificates do not cover.
                      minLength: 1
                      maxLength: 253
                      pattern: ^[a-z0-9]([-a-z0-9.]*[a-z0-9])?$
                    ca:
                      type: object
                      description: >-
                        The CA that issues the node certificates. When it changes, the operator adds the new CA to all
                        users' Secrets, switches the nodes after overlapSeconds, and then removes the old CA.
                      properties:
                        secretName:
                          type: string
                          description: >-
                            An existing Secret with your own CA in tls.crt and tls.key, and with its root in ca.crt if
                            it is an intermediate CA. Every node gets the key. If unset, the operator generates a CA.
                          minLength: 1
                          maxLength: 253
                          pattern: ^[a-z0-9]([-a-z0-9.]*[a-z0-9])?$
                        generation:
                          type: integer
                          description: Increase it to replace a generated CA with a new one. Defaults to 0.
                          minimum: 0
                          maximum: 1000000
                        overlapSeconds:
                          type: integer
                          description: >-
                            Time that applications have to load a new CA before the nodes switch to it, in seconds. The
                            kubelet needs up to two minutes to update a mounted Secret. Defaults to 86400 (one day).
                          minimum: 0
                          maximum: 7776000
                network:
                  type: object
                  description: Restricts connections to the pods. Requires a network plugin that enforces NetworkPolicies.
                  default:
                    policy: true
                  properties:
                    policy:
                      type: boolean
                      description: Whether the operator creates a NetworkPolicy for the cluster.
                      default: true
                    clients:
                      type: array
                      description: >-
                        Sources that may connect to the client ports. Defaults to the cluster's namespace and those in
                        access.grants, or to all sources if service.type is not ClusterIP. Same format as `from` in a
                        NetworkPolicy.
                      maxItems: 32
                      items:
                        type: object
                        description: A NetworkPolicy peer.
                        x-kubernetes-preserve-unknown-fields: true
                      x-kubernetes-list-type: atomic
                    metrics:
                      type: array
                      description: >-
                        Sources that may connect to the probe and metrics port, besides the operator. Defaults to the
                        cluster's namespace and the chart's monitoring.from. Same format as `from` in a NetworkPolicy.
                      maxItems: 32
                      items:
                        type: object
                        description: A NetworkPolicy peer.
                        x-kubernetes-preserve-unknown-fields: true
                      x-kubernetes-list-type: atomic
                restoreFrom:
                  type: object
                  description: >-
                    Initializes a new cluster from a backup. Clients are blocked until the restore completes, and this
                    field can be corrected until then.
                  properties:
                    s3:
                      type: object
                      description: A bucket in S3 or an S3-compatible store.
                      required:
                        - bucket
                      properties:
                        bucket:
                          type: string
                          description: Name of an existing bucket.
                          minLength: 1
                          maxLength: 512
                          pattern: ^[a-zA-Z0-9][a-zA-Z0-9._-]+$
                        prefix:
                          type: string
                          description: Key prefix for all backup files.
                          minLength: 1
                          maxLength: 512
                          pattern: ^[^/]
                        region:
                          type: string
                          description: >-
                            Region of the bucket. With an endpoint, the default is us-east-1. For Amazon S3, omit it
                            only if the Secret or EKS sets AWS_REGION.
                          minLength: 1
                          maxLength: 512
                          pattern: ^[a-zA-Z0-9-]+$
                        endpoint:
                          type: string
                          description: Endpoint URL. Defaults to Amazon S3.
                          minLength: 1
                          maxLength: 512
                          pattern: ^https?://\S+$
                        pathStyle:
                          type: boolean
                          description: >-
                            Set it to false if the endpoint needs the bucket in the host name. By default, it is in the
                            path.
                        caSecretName:
                          type: string
                          description: Secret whose `ca.crt` is trusted for the endpoint, in addition to the public CAs.
                          minLength: 1
                          maxLength: 253
                          pattern: ^[a-z0-9]([-a-z0-9.]*[a-z0-9])?$
                        secretName:
                          type: string
                          description: >-
                            Secret with AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY. Omit it if serviceAccountName
                            grants access to the bucket.
                          minLength: 1
                          maxLength: 253
                          pattern: ^[a-z0-9]([-a-z0-9.]*[a-z0-9])?$
                    volumeClaim:
                      type: string
                      description: An existing PersistentVolumeClaim that the Job can mount.
                      minLength: 1
                      maxLength: 253
                      pattern: ^[a-z0-9]([-a-z0-9.]*[a-z0-9])?$
                    backup:
                      type: string
                      description: >-
                        Backup ID, from `status.backup.available` or `dynamokv backup list`. Defaults to the latest
                        backup, if that is complete and trusted.
                      minLength: 1
                      maxLength: 512
                      pattern: ^[\w-]+$
                    signedBy:
                      type: string
                      description: >-
                        Public key that the backup must be signed with, from `status.backup.signedBy` of the cluster
                        that made it. Defaults to the keys of the target cluster's secret.
                      minLength: 1
                      maxLength: 512
                      pattern: ^MCowBQYDK2VwAyEA[A-Za-z0-9+/]{43}=$
                    unverified:
                      type: boolean
                      description: Skips the signature check. Anyone who can write to the location can then forge the backup.
                    privateKeySecretName:
                      type: string
                      description: >-
                        Secret that holds the private key of an encrypted backup under `backup.key`. Delete it after the
                        restore has finished.
                      minLength: 1
                      maxLength: 253
                      pattern: ^[a-z0-9]([-a-z0-9.]*[a-z0-9])?$
                    serviceAccountName:
                      type: string
                      description: >-
                        ServiceAccount of the Job, for cloud workload identity. It must have the label
                        `dynamokv.io/allow-pods=true`. Defaults to the nodes' ServiceAccount, which has no permissions.
                      minLength: 1
                      maxLength: 253
                      pattern: ^[a-z0-9]([-a-z0-9.]*[a-z0-9])?$
                  x-kubernetes-validations:
                    - rule: has(self.s3) != has(self.volumeClaim)
                      message: restoreFrom requires exactly one of s3 and volumeClaim
                    - rule: '!has(self.signedBy) || !has(self.unverified) || !self.unverified'
                      message: signedBy and unverified are mutually exclusive
                service:
                  type: object
                  description: The Service that clients connect to.
                  default:
                    type: ClusterIP
                  properties:
                    type:
                      type: string
                      description: >-
                        Service type. LoadBalancer and NodePort expose the cluster outside Kubernetes; add the external
                        address to tls.names.
                      enum:
                        - ClusterIP
                        - NodePort
                        - LoadBalancer
                      default: ClusterIP
                    annotations:
                      type: object
                      description: Annotations of the Service, for example for a load balancer.
                      additionalProperties:
                        type: string
                      maxProperties: 64
                    labels:
                      type: object
                      description: Labels of the Service.
                      additionalProperties:
                        type: string
                        maxLength: 63
                        pattern: ^([A-Za-z0-9]([-A-Za-z0-9_.]*[A-Za-z0-9])?)?$
                      maxProperties: 64
                    ports:
                      type: array
                      description: >-
                        Ports, as in a Service. An entry named client, plain or redis adds to that port, for example a
                        nodePort. Any other is an additional port, whose targetPort defaults to client.
                      maxItems: 8
                      items:
                        type: object
                        required:
                          - name
                        properties:
                          name:
                            type: string
                            description: Name of the port.
                            maxLength: 63
                          port:
                            type: integer
                            description: Number of the port.
                            minimum: 1
                            maximum: 65535
                          targetPort:
                            x-kubernetes-int-or-string: true
                            description: As in a Service.
                          appProtocol:
                            type: string
                            maxLength: 253
                            description: As in a Service.
                          nodePort:
                            type: integer
                            description: As in a Service.
                          protocol:
                            type: string
                            maxLength: 253
                            description: As in a Service.
                        x-kubernetes-validations:
                          - rule: >-
                              self.name in {'client': 8443, 'plain': 8080, 'redis': 6379} ? !has(self.port) || self.port
                              == {'client': 8443, 'plain': 8080, 'redis': 6379}[self.name] : has(self.port)
                            message: >-
                              the ports client, plain and redis keep their numbers, because applications are bound to
                              them. For another number, add a port with another name
                      x-kubernetes-list-type: map
                      x-kubernetes-list-map-keys:
                        - name
                    allocateLoadBalancerNodePorts:
                      type: boolean
                      description: As in a Service.
                    clusterIP:
                      type: string
                      maxLength: 253
                      description: As in a Service.
                    clusterIPs:
                      type: array
                      maxItems: 64
                      x-kubernetes-list-type: atomic
                      items:
                        type: string
                      description: As in a Service.
                    externalTrafficPolicy:
                      type: string
                      maxLength: 253
                      description: As in a Service.
                    healthCheckNodePort:
                      type: integer
                      description: As in a Service.
                    internalTrafficPolicy:
                      type: string
                      maxLength: 253
                      description: As in a Service.
                    ipFamilies:
                      type: array
                      maxItems: 64
                      x-kubernetes-list-type: atomic
                      items:
                        type: string
                      description: As in a Service.
                    ipFamilyPolicy:
                      type: string
                      maxLength: 253
                      description: As in a Service.
                    loadBalancerClass:
                      type: string
                      maxLength: 253
                      description: As in a Service.
                    loadBalancerIP:
                      type: string
                      maxLength: 253
                      description: As in a Service.
                    loadBalancerSourceRanges:
                      type: array
                      maxItems: 64
                      x-kubernetes-list-type: atomic
                      items:
                        type: string
                      description: As in a Service.
                    sessionAffinity:
                      type: string
                      maxLength: 253
                      description: As in a Service.
                    sessionAffinityConfig:
                      type: object
                      x-kubernetes-preserve-unknown-fields: true
                      description: As in a Service.
                    trafficDistribution:
                      type: string
                      maxLength: 253
                      description: As in a Service.
                  x-kubernetes-validations:
                    - rule: >-
                        !has(self.labels) || self.labels.all(k, !(k in ['app.kubernetes.io/name',
                        'app.kubernetes.io/component', 'app.kubernetes.io/managed-by', 'app.kubernetes.io/instance']) &&
                        !k.startsWith('dynamokv.io/'))
                      message: >-
                        service.labels must not use the prefix dynamokv.io/ or a reserved label (app.kubernetes.io/name,
                        app.kubernetes.io/component, app.kubernetes.io/managed-by, app.kubernetes.io/instance)
                pod:
                  type: object
                  description: Customization of the node pods. Names that the operator reserves are rejected.
                  default: {}
                  properties:
                    labels:
                      type: object
                      description: Labels added to the pods.
                      additionalProperties:
                        type: string
                        maxLength: 63
                        pattern: ^([A-Za-z0-9]([-A-Za-z0-9_.]*[A-Za-z0-9])?)?$
                      maxProperties: 64
                    annotations:
                      type: object
                      description: Annotations added to the pods.
                      additionalProperties:
                        type: string
                      maxProperties: 64
                    nodeSelector:
                      type: object
                      description: Node selector of the pods.
                      additionalProperties:
                        type: string
                        maxLength: 63
                        pattern: ^([A-Za-z0-9]([-A-Za-z0-9_.]*[A-Za-z0-9])?)?$
                      maxProperties: 64
                    dnsConfig:
                      type: object
                      x-kubernetes-preserve-unknown-fields: true
                      description: As in a pod spec.
                    dnsPolicy:
                      type: string
                      maxLength: 253
                      description: As in a pod spec.
                    hostAliases:
                      type: array
                      maxItems: 64
                      x-kubernetes-list-type: atomic
                      items:
                        type: object
                        x-kubernetes-preserve-unknown-fields: true
                      description: As in a pod spec.
                    hostUsers:
                      type: boolean
                      description: As in a pod spec.
                    os:
                      type: object
                      x-kubernetes-preserve-unknown-fields: true
                      description: As in a pod spec.
                    preemptionPolicy:
                      type: string
                      maxLength: 253
                      description: As in a pod spec.
                    priorityClassName:
                      type: string
                      maxLength: 253
                      description: As in a pod spec.
                    runtimeClassName:
                      type: string
                      maxLength: 253
                      description: As in a pod spec.
                    schedulerName:
                      type: string
                      maxLength: 253
                      description: As in a pod spec.
                    tolerations:
                      type: array
                      maxItems: 64
                      x-kubernetes-list-type: atomic
                      items:
                        type: object
                        x-kubernetes-preserve-unknown-fields: true
                      description: As in a pod spec.
                    automountServiceAccountToken:
                      type: boolean
                      description: As in a pod spec.
                    enableServiceLinks:
                      type: boolean
                      description: As in a pod spec.
                    hostIPC:
                      type: boolean
                      description: As in a pod spec.
                    hostPID:
                      type: boolean
                      description: As in a pod spec.
                    readinessGates:
                      type: array
                      maxItems: 64
                      x-kubernetes-list-type: atomic
                      items:
                        type: object
                        x-kubernetes-preserve-unknown-fields: true
                      description: As in a pod spec.
                    resourceClaims:
                      type: array
                      maxItems: 64
                      x-kubernetes-list-type: atomic
                      items:
                        type: object
                        x-kubernetes-preserve-unknown-fields: true
                      description: As in a pod spec.
                    resources:
                      type: object
                      x-kubernetes-preserve-unknown-fields: true
                      description: As in a pod spec.
                    schedulingGates:
                      type: array
                      maxItems: 64
                      x-kubernetes-list-type: atomic
                      items:
                        type: object
                        x-kubernetes-preserve-unknown-fields: true
                      description: As in a pod spec.
                    schedulingGroup:
                      type: object
                      x-kubernetes-preserve-unknown-fields: true
                      description: As in a pod spec.
                    shareProcessNamespace:
                      type: boolean
                      description: As in a pod spec.
                    serviceAccountName:
                      type: string
                      description: >-
                        ServiceAccount of the pods. It must have the label `dynamokv.io/allow-pods=true`. Defaults to
                        one without permissions.
                      minLength: 1
                      maxLength: 253
                      pattern: ^[a-z0-9]([-a-z0-9.]*[a-z0-9])?$
                    affinity:
                      type: object
                      description: >-
                        Affinity, as in a pod spec. The operator adds the zone constraint, or without zones a preference
                        for distinct ones.
                      x-kubernetes-preserve-unknown-fields: true
                    topologySpreadConstraints:
                      type: array
                      description: >-
                        As in a pod spec. Replaces the default, an even spread over the hosts that is required for pods
                        without a volume and preferred for the others. labelSelector defaults to the pods of this
                        cluster.
                      maxItems: 8
                      items:
                        type: object
                        description: As in a pod spec.
                        required:
                          - topologyKey
                        properties:
                          topologyKey:
                            type: string
                            maxLength: 512
                        x-kubernetes-preserve-unknown-fields: true
                      x-kubernetes-list-type: atomic
                    securityContext:
                      type: object
                      description: >-
                        As in a pod spec. Each field overrides the same field of the default: runAsNonRoot, the
                        RuntimeDefault seccomp profile, and fsGroup 1000.
                      x-kubernetes-preserve-unknown-fields: true
                    omitFsGroup:
                      type: boolean
                      description: Whether to omit the default fsGroup, on platforms that assign one, such as OpenShift.
                    terminationGracePeriodSeconds:
                      type: integer
                      description: Termination grace period, as in a pod spec. Defaults to 30 times `settings.timeoutScale`.
                      minimum: 10
                    env:
                      type: array
                      description: Additional environment variables of the node container.
                      maxItems: 32
                      items:
                        type: object
                        description: As in a pod spec.
                        required:
                          - name
                        properties:
                          name:
                            type: string
                            maxLength: 512
                        x-kubernetes-preserve-unknown-fields: true
                      x-kubernetes-list-type: atomic
                    volumeMounts:
                      type: array
                      description: Additional volume mounts of the node container.
                      maxItems: 32
                      items:
                        type: object
                        description: As in a pod spec.
                        required:
                          - mountPath
                        properties:
                          mountPath:
                            type: string
                            maxLength: 512
                        x-kubernetes-preserve-unknown-fields: true
                      x-kubernetes-list-type: atomic
                    volumes:
                      type: array
                      description: Additional volumes, as in a pod spec.
                      maxItems: 32
                      items:
                        type: object
                        description: As in a pod spec.
                        required:
                          - name
                        properties:
                          name:
                            type: string
                            maxLength: 512
                        x-kubernetes-preserve-unknown-fields: true
                      x-kubernetes-list-type: atomic
                    containers:
                      type: array
                      description: Sidecar containers, as in a pod spec.
                      maxItems: 32
                      items:
                        type: object
                        description: As in a pod spec.
                        required:
                          - name
                        properties:
                          name:
                            type: string
                            maxLength: 512
                        x-kubernetes-preserve-unknown-fields: true
                      x-kubernetes-list-type: atomic
                    initContainers:
                      type: array
                      description: Init containers, as in a pod spec.
                      maxItems: 32
                      items:
                        type: object
                        description: As in a pod spec.
                        required:
                          - name
                        properties:
                          name:
                            type: string
                            maxLength: 512
                        x-kubernetes-preserve-unknown-fields: true
                      x-kubernetes-list-type: atomic
                  x-kubernetes-validations:
                    - rule: >-
                        !has(self.labels) || self.labels.all(k, !(k in ['app.kubernetes.io/name',
                        'app.kubernetes.io/component', 'app.kubernetes.io/managed-by', 'app.kubernetes.io/instance']) &&
                        !k.startsWith('dynamokv.io/'))
                      message: >-
                        pod.labels must not use the prefix dynamokv.io/ or a reserved label (app.kubernetes.io/name,
                        app.kubernetes.io/component, app.kubernetes.io/managed-by, app.kubernetes.io/instance)
                    - rule: '!has(self.annotations) || self.annotations.all(k, !k.startsWith(''dynamokv.io/''))'
                      message: pod.annotations must not use the prefix dynamokv.io/, which the operator reserves
                    - rule: >-
                        !has(self.env) || self.env.all(e, !(e.name in ['POD_NAME', 'DYNAMOKV_ENDPOINTS',
                        'DYNAMOKV_ADMIN_ENDPOINTS', 'DYNAMOKV_CA_FILE', 'DYNAMOKV_MEMORY_REQUEST_BYTES',
                        'DYNAMOKV_DATA_DIR', 'DYNAMOKV_CLIENT_LISTEN', 'DYNAMOKV_ADMIN_LISTEN', 'DYNAMOKV_PEER_LISTEN',
                        'DYNAMOKV_ADVERTISE_ADDRESS', 'DYNAMOKV_ADVERTISE_CLIENT_ADDRESS', 'DYNAMOKV_SEEDS',
                        'DYNAMOKV_ZONE', 'DYNAMOKV_CLUSTER_SECRET_FILE', 'DYNAMOKV_TLS_CERTIFICATE_FILE',
                        'DYNAMOKV_TLS_KEY_FILE', 'DYNAMOKV_TLS_ISSUER_FILE', 'DYNAMOKV_TLS_NAMES',
                        'DYNAMOKV_PLAINTEXT_CLIENT_LISTEN', 'DYNAMOKV_REDIS_LISTEN', 'DYNAMOKV_PROBE_LISTEN',
                        'DYNAMOKV_CONSOLE_LISTEN', 'DYNAMOKV_ANONYMOUS', 'DYNAMOKV_READ_QUORUM',
                        'DYNAMOKV_WRITE_QUORUM', 'DYNAMOKV_LOG_LEVEL', 'DYNAMOKV_TIMEOUT_SCALE',
                        'DYNAMOKV_REQUEST_TIMEOUT_MS', 'DYNAMOKV_MAX_VALUE_BYTES', 'DYNAMOKV_MAX_SIBLINGS',
                        'DYNAMOKV_READ_CACHE_BYTES', 'DYNAMOKV_MAX_REQUESTS']))
                      message: >-
                        pod.env contains a variable that the operator sets. Use the matching field in spec.settings or
                        spec.replication if there is one; otherwise it cannot be changed
                    - rule: '!has(self.volumes) || self.volumes.all(v, !(v.name in [''data'', ''cluster-secret'']))'
                      message: pod.volumes must not use a reserved name (data, cluster-secret)
                    - rule: >-
                        !has(self.volumeMounts) || self.volumeMounts.all(m,
                        !m.mountPath.matches('^([.]?/+([.]/+)*)?(var/+([.]/+)*lib/+([.]/+)*dynamokv|etc/+([.]/+)*dynamokv)(/|$)|(^|/)[.][.](/|$)'))
                      message: >-
                        pod.volumeMounts must not use a path that contains .. or lies in a reserved directory
                        (/var/lib/dynamokv, /etc/dynamokv)
                    - rule: '!has(self.containers) || self.containers.all(c, c.name != ''node'')'
                      message: pod.containers must not use the name node, which is reserved for the DynamoKV container
                    - rule: '!has(self.initContainers) || self.initContainers.all(c, c.name != ''node'')'
                      message: pod.initContainers must not use the name node, which is reserved for the DynamoKV container
                jobPod:
                  type: object
                  description: >-
                    Customization of the backup, archive and restore pods. They inherit securityContext from `pod`, and
                    every field below except affinity, resources, volumeMounts, volumes and initContainers. Labels,
                    annotations and env are merged by name; the other fields replace the inherited value.
                  properties:
                    labels:
                      type: object
                      description: Labels added to the pods.
                      additionalProperties:
                        type: string
                        maxLength: 63
                        pattern: ^([A-Za-z0-9]([-A-Za-z0-9_.]*[A-Za-z0-9])?)?$
                      maxProperties: 64
                    annotations:
                      type: object
                      description: Annotations added to the pods.
                      additionalProperties:
                        type: string
                      maxProperties: 64
                    nodeSelector:
                      type: object
                      description: Node selector of the pods.
                      additionalProperties:
                        type: string
                        maxLength: 63
                        pattern: ^([A-Za-z0-9]([-A-Za-z0-9_.]*[A-Za-z0-9])?)?$
                      maxProperties: 64
                    dnsConfig:
                      type: object
                      x-kubernetes-preserve-unknown-fields: true
                      description: As in a pod spec.
                    dnsPolicy:
                      type: string
                      maxLength: 253
                      description: As in a pod spec.
                    hostAliases:
                      type: array
                      maxItems: 64
                      x-kubernetes-list-type: atomic
                      items:
                        type: object
                        x-kubernetes-preserve-unknown-fields: true
                      description: As in a pod spec.
                    hostUsers:
                      type: boolean
                      description: As in a pod spec.
                    os:
                      type: object
                      x-kubernetes-preserve-unknown-fields: true
                      description: As in a pod spec.
                    preemptionPolicy:
                      type: string
                      maxLength: 253
                      description: As in a pod spec.
                    priorityClassName:
                      type: string
                      maxLength: 253
                      description: As in a pod spec.
                    runtimeClassName:
                      type: string
                      maxLength: 253
                      description: As in a pod spec.
                    schedulerName:
                      type: string
                      maxLength: 253
                      description: As in a pod spec.
                    tolerations:
                      type: array
                      maxItems: 64
                      x-kubernetes-list-type: atomic
                      items:
                        type: object
                        x-kubernetes-preserve-unknown-fields: true
                      description: As in a pod spec.
                    affinity:
                      type: object
                      description: Affinity, as in a pod spec.
                      x-kubernetes-preserve-unknown-fields: true
                    resources:
                      type: object
                      description: >-
                        As in a pod spec. Each amount overrides the same amount of the default: requests of 100m CPU and
                        256Mi memory, and a memory limit of 512Mi.
                      x-kubernetes-preserve-unknown-fields: true
                    env:
                      type: array
                      description: Additional environment variables, for example for a proxy.
                      maxItems: 32
                      items:
                        type: object
                        description: As in a pod spec.
                        required:
                          - name
                        properties:
                          name:
                            type: string
                            maxLength: 512
                        x-kubernetes-preserve-unknown-fields: true
                      x-kubernetes-list-type: atomic
                    volumeMounts:
                      type: array
                      description: Additional volume mounts.
                      maxItems: 32
                      items:
                        type: object
                        description: As in a pod spec.
                        required:
                          - mountPath
                        properties:
                          mountPath:
                            type: string
                            maxLength: 512
                        x-kubernetes-preserve-unknown-fields: true
                      x-kubernetes-list-type: atomic
                    volumes:
                      type: array
                      description: Additional volumes, as in a pod spec.
                      maxItems: 32
                      items:
                        type: object
                        description: As in a pod spec.
                        required:
                          - name
                        properties:
                          name:
                            type: string
                            maxLength: 512
                        x-kubernetes-preserve-unknown-fields: true
                      x-kubernetes-list-type: atomic
                    initContainers:
                      type: array
                      description: 'Init containers, as in a pod spec. Use `restartPolicy: Always` for a sidecar.'
                      maxItems: 32
                      items:
                        type: object
                        description: As in a pod spec.
                        required:
                          - name
                        properties:
                          name:
                            type: string
                            maxLength: 512
                        x-kubernetes-preserve-unknown-fields: true
                      x-kubernetes-list-type: atomic
                  x-kubernetes-validations:
                    - rule: >-
                        !has(self.labels) || self.labels.all(k, !(k in ['app.kubernetes.io/name',
                        'app.kubernetes.io/component', 'app.kubernetes.io/managed-by', 'app.kubernetes.io/instance']) &&
                        !k.startsWith('dynamokv.io/'))
                      message: >-
                        jobPod.labels must not use the prefix dynamokv.io/ or a reserved label (app.kubernetes.io/name,
                        app.kubernetes.io/component, app.kubernetes.io/managed-by, app.kubernetes.io/instance)
                    - rule: '!has(self.annotations) || self.annotations.all(k, !k.startsWith(''dynamokv.io/''))'
                      message: jobPod.annotations must not use the prefix dynamokv.io/, which the operator reserves
                    - rule: >-
                        !has(self.env) || self.env.all(e, !(e.name in ['POD_NAME', 'DYNAMOKV_ENDPOINTS',
                        'DYNAMOKV_ADMIN_ENDPOINTS', 'DYNAMOKV_CA_FILE', 'DYNAMOKV_MEMORY_REQUEST_BYTES',
                        'DYNAMOKV_DATA_DIR', 'DYNAMOKV_CLIENT_LISTEN', 'DYNAMOKV_ADMIN_LISTEN', 'DYNAMOKV_PEER_LISTEN',
                        'DYNAMOKV_ADVERTISE_ADDRESS', 'DYNAMOKV_ADVERTISE_CLIENT_ADDRESS', 'DYNAMOKV_SEEDS',
                        'DYNAMOKV_ZONE', 'DYNAMOKV_CLUSTER_SECRET_FILE', 'DYNAMOKV_TLS_CERTIFICATE_FILE',
                        'DYNAMOKV_TLS_KEY_FILE', 'DYNAMOKV_TLS_ISSUER_FILE', 'DYNAMOKV_TLS_NAMES',
                        'DYNAMOKV_PLAINTEXT_CLIENT_LISTEN', 'DYNAMOKV_REDIS_LISTEN', 'DYNAMOKV_PROBE_LISTEN',
                        'DYNAMOKV_CONSOLE_LISTEN', 'DYNAMOKV_ANONYMOUS', 'DYNAMOKV_READ_QUORUM',
                        'DYNAMOKV_WRITE_QUORUM', 'DYNAMOKV_LOG_LEVEL', 'DYNAMOKV_TIMEOUT_SCALE',
                        'DYNAMOKV_REQUEST_TIMEOUT_MS', 'DYNAMOKV_MAX_VALUE_BYTES', 'DYNAMOKV_MAX_SIBLINGS',
                        'DYNAMOKV_READ_CACHE_BYTES', 'DYNAMOKV_MAX_REQUESTS']))
                      message: >-
                        jobPod.env contains a variable that the operator sets. Use the matching field in spec.settings
                        or spec.replication if there is one; otherwise it cannot be changed
                    - rule: '!has(self.volumes) || self.volumes.all(v, !(v.name in [''data'', ''cluster-secret'']))'
                      message: jobPod.volumes must not use a reserved name (data, cluster-secret)
                    - rule: >-
                        !has(self.volumeMounts) || self.volumeMounts.all(m,
                        !m.mountPath.matches('^([.]?/+([.]/+)*)?(var/+([.]/+)*lib/+([.]/+)*dynamokv|etc/+([.]/+)*dynamokv)(/|$)|(^|/)[.][.](/|$)'))
                      message: >-
                        jobPod.volumeMounts must not use a path that contains .. or lies in a reserved directory
                        (/var/lib/dynamokv, /etc/dynamokv)
                inheritedMetadata:
                  type: object
                  description: >-
                    Labels and annotations for every object that the operator generates in the cluster's namespace,
                    including pods, PVCs and Secrets. Changing them triggers a rolling restart.
                  properties:
                    labels:
                      type: object
                      description: Labels added to the objects.
                      additionalProperties:
                        type: string
                        maxLength: 63
                        pattern: ^([A-Za-z0-9]([-A-Za-z0-9_.]*[A-Za-z0-9])?)?$
                      maxProperties: 64
                    annotations:
                      type: object
                      description: Annotations added to the objects.
                      additionalProperties:
                        type: string
                      maxProperties: 64
                  x-kubernetes-validations:
                    - rule: >-
                        !has(self.labels) || self.labels.all(k, !(k in ['app.kubernetes.io/name',
                        'app.kubernetes.io/component', 'app.kubernetes.io/managed-by', 'app.kubernetes.io/instance']) &&
                        !k.startsWith('dynamokv.io/'))
                      message: >-
                        inheritedMetadata.labels must not use the prefix dynamokv.io/ or a reserved label
                        (app.kubernetes.io/name, app.kubernetes.io/component, app.kubernetes.io/managed-by,
                        app.kubernetes.io/instance)
                    - rule: '!has(self.annotations) || self.annotations.all(k, !k.startsWith(''dynamokv.io/''))'
                      message: inheritedMetadata.annotations must not use the prefix dynamokv.io/, which the operator reserves
              x-kubernetes-validations:
                - rule: >-
                    !has(self.service.ports) || self.service.ports.all(p, (p.name != 'plain' || self.access.plaintext)
                    && (p.name != 'redis' || self.redis.enabled))
                  message: service.ports names a port that is disabled. Remove it, or set access.plaintext or redis.enabled
                - rule: >-
                    !has(self.settings.maxValueSize) || !isQuantity(string(self.settings.maxValueSize)) ||
                    !(has(self.resources.limits) && 'memory' in self.resources.limits &&
                    isQuantity(string(self.resources.limits['memory']))) ||
                    quantity(string(self.resources.limits['memory'])).asApproximateFloat() >=
                    quantity(string(self.settings.maxValueSize)).asApproximateFloat() * 12.0 + double(256 * 1024 * 1024)
                  message: >-
                    settings.maxValueSize is too large for resources.limits.memory, so the nodes would fail to start.
                    The limit must be at least 256Mi plus 12 times maxValueSize
                - rule: self.size >= self.replication.factor
                  message: >-
                    size is less than replication.factor. Increase size, or create the cluster with replication:
                    {factor: 1, readQuorum: 1, writeQuorum: 1}
                - rule: '!has(self.zones) || self.size >= self.zones.size()'
                  message: >-
                    size is less than the number of zones, but each zone needs a node. Increase size, or list fewer
                    zones
                - rule: >-
                    !has(self.zones) || !has(oldSelf.zones) || self.zones.all(a, oldSelf.zones.all(b, a == b ||
                    a.lowerAscii().replace('_', '-').replace('.', '-') != b.lowerAscii().replace('_', '-').replace('.',
                    '-')))
                  message: >-
                    a new zone must differ from the old ones in more than case and punctuation, or their pods would have
                    the same names. Remove the old zone first, and wait until its StatefulSet is gone
                - rule: '!has(self.restoreFrom) || has(oldSelf.restoreFrom)'
                  message: >-
                    restoreFrom can only be set when the cluster is created. To restore into an existing cluster, create
                    a DynamoRestore
                - rule: self.partitions == oldSelf.partitions
                  message: partitions is immutable. Create a new cluster and copy the data
            status:
              type: object
              description: Observed state of the cluster.
              default:
                phase: WaitingForOperator
                message: >-
                  no operator has reconciled this cluster yet. Check that it is running: kubectl get pods
                  --all-namespaces -l app.kubernetes.io/name=dynamokv,app.kubernetes.io/component=operator
                conditions:
                  - type: Ready
                    status: Unknown
                    reason: WaitingForOperator
                    message: >-
                      no operator has reconciled this cluster yet. Check that it is running: kubectl get pods
                      --all-namespaces -l app.kubernetes.io/name=dynamokv,app.kubernetes.io/component=operator
                    lastTransitionTime: '1970-01-01T00:00:00Z'
              properties:
                observedGeneration:
                  type: integer
                  description: The spec generation that this status is based on.
                  minimum: 0
                readySpecDigest:
                  type: string
                  description: Digest of the spec that was last fully applied. A paused cluster is Ready only with this spec.
                phase:
                  type: string
                  description: One-word summary of the conditions.
                message:
                  type: string
                  description: Current state and any required action.
                clusterId:
                  type: string
                  description: Cluster ID, assigned at bootstrap.
                size:
                  type: integer
                  description: Number of pods that should currently exist. Differs from spec.size while scaling.
                  minimum: 0
                readyNodes:
                  type: integer
                  description: Number of nodes that are ready and serving.
                  minimum: 0
                selector:
                  type: string
                  description: Label selector of the pods, for the scale subresource.
                quorum:
                  type: string
                  description: N/R/W.
                version:
                  type: string
                  description: Software version of the nodes. Lists several versions during an upgrade.
                volumeSize:
                  type: string
                  description: Current size of the largest volume.
                  maxLength: 32
                endpoint:
                  type: string
                  description: Client endpoint within the Kubernetes cluster.
                ring:
                  type: object
                  description: The active ring.
                  properties:
                    epoch:
                      type: integer
                      description: Ring epoch, or 0 before bootstrap.
                      minimum: 0
                    hash:
                      type: string
                      description: Digest of the ring document.
                    members:
                      type: integer
                      description: Number of members.
                      minimum: 0
                backup:
                  type: object
                  description: The latest backup that was stored.
                  required:
                    - completionTime
                    - id
                    - complete
                    - keys
                    - bytes
                  properties:
                    completionTime:
                      type: string
                      description: Time at which the backup finished.
                      format: date-time
                    id:
                      type: string
                      description: Backup ID, for dynamokv restore.
                    signedBy:
                      type: string
                      description: 'Public key of the backup''s signature. Record it: a new cluster needs it in restoreFrom.signedBy.'
                    complete:
                      type: boolean
                      description: Whether the backup contains every write that was acknowledged before it.
                    keys:
                      type: integer
                      description: Number of keys.
                      minimum: 0
                    bytes:
                      type: integer
                      description: Stored size, in bytes.
                      minimum: 0
                    available:
                      type: array
                      description: >-
                        IDs of this cluster's newest backups in the destination at that time, newest first, for a
                        DynamoRestore.
                      maxItems: 50
                      items:
                        type: string
                      x-kubernetes-list-type: atomic
                backupsEnabledTime:
                  type: string
                  description: Time at which the operator first saw spec.backup.
                  format: date-time
                backupDeadline:
                  type: string
                  description: 'Time at which the next backup is overdue: one hour after it is scheduled.'
                  format: date-time
                archive:
                  type: object
                  description: The archive of the change feeds. Only with spec.backup.archive.
                  required:
                    - enabledTime
                  properties:
                    enabledTime:
                      type: string
                      description: Time at which the operator first saw spec.backup.archive.
                      format: date-time
                    newestPoint:
                      type: string
                      description: The newest restore point of the bucket that is furthest behind. Absent until each has one.
                      format: date-time
                    buckets:
                      type: integer
                      description: Number of buckets that have a change feed.
                      minimum: 0
                    complete:
                      type: boolean
                      description: False if the newest points lack keys that have no intact copy.
                    signedBy:
                      type: string
                      description: >-
                        Public key of the archive's signatures. Record it: a restore into another cluster needs it in
                        signedBy.
                operation:
                  type: object
                  description: The operation in progress.
                  required:
                    - type
                  properties:
                    type:
                      type: string
                      description: >-
                        Bootstrap, Rollout, ScaleUp, ScaleDown, Replace, Cancel, Rejoin, VolumeResize or
                        VolumeMigration.
                    node:
                      type: string
                      description: The affected pod.
                    phase:
                      type: string
                      description: Phase of the operation, for example transfer, cutover, decommission, pods or volume.
                    message:
                      type: string
                      description: Progress of the operation.
                progress:
                  type: object
                  description: Present while the cluster is not Ready. Stalled becomes True if it stays the same for too long.
                  required:
                    - digest
                    - time
                  properties:
                    digest:
                      type: string
                      description: Digest of what changes when the cluster makes progress.
                    time:
                      type: string
                      description: Time at which the digest last changed.
                      format: date-time
                clientsAdmitted:
                  type: boolean
                  description: With spec.restoreFrom, whether the Service has been opened to clients.
                advice:
                  type: array
                  description: Choices that work, but give less than you probably expect. The most important comes first.
                  maxItems: 16
                  items:
                    type: object
                    required:
                      - reason
                      - message
                    properties:
                      reason:
                        type: string
                        description: Machine-readable reason, in CamelCase.
                      message:
                        type: string
                        description: The consequence and the remedy.
                  x-kubernetes-list-type: atomic
                nodes:
                  type: array
                  description: Status of each node, keyed by pod.
                  maxItems: 200
                  items:
                    type: object
                    description: A node and its pod.
                    required:
                      - pod
                      - state
                      - ready
                    properties:
                      pod:
                        type: string
                        description: Name of the pod.
                      id:
                        type: string
                        description: 'Node ID: a UUID stored on the node''s volume.'
                      zone:
                        type: string
                        description: Zone of the node.
                      host:
                        type: string
                        description: The Kubernetes Node that the pod runs on.
                      state:
                        type: string
                        description: The state that the node reports, or the reason it is not responding.
                      ready:
                        type: boolean
                        description: Whether the Service routes clients to the node.
                      member:
                        type: boolean
                        description: Whether the node is a ring member.
                      version:
                        type: string
                        description: Software version.
                      hintsPending:
                        type: integer
                        description: Number of hinted writes that the node holds for other nodes.
                        minimum: 0
                      upToDate:
                        type: boolean
                        description: Whether the pod matches the current spec. After an update, it must also have become ready.
                  x-kubernetes-list-type: map
                  x-kubernetes-list-map-keys:
                    - pod
                conditions:
                  type: array
                  description: Conditions of the cluster.
                  maxItems: 32
                  items:
                    type: object
                    description: One aspect of the resource's current state.
                    required:
                      - type
                      - status
                      - reason
                      - message
                      - lastTransitionTime
                    properties:
                      type:
                        type: string
                        description: Type of the condition.
                        maxLength: 316
                      status:
                        type: string
                        description: Status of the condition.
                        enum:
                          - 'True'
                          - 'False'
                          - Unknown
                      observedGeneration:
                        type: integer
                        description: The spec generation that the condition is based on.
                        minimum: 0
                      lastTransitionTime:
                        type: string
                        description: Time of the last status change.
                        format: date-time
                      reason:
                        type: string
                        description: Machine-readable reason, in CamelCase.
                        maxLength: 1024
                        minLength: 1
                      message:
                        type: string
                        description: Human-readable details and any required action.
                        maxLength: 32768
                  x-kubernetes-list-type: map
                  x-kubernetes-list-map-keys:
                    - type
          x-kubernetes-validations:
            - rule: '!has(self.spec.zones) || self.spec.zones.all(zone, self.metadata.name.size() + 1 + zone.size() <= 52)'
              message: >-
                metadata.name and the longest zone name together exceed 51 characters, which is too long for a pod.
                Choose a shorter name
            - rule: >-
                !has(self.spec.tls.ca) || !has(self.spec.tls.ca.secretName) || self.spec.tls.ca.secretName !=
                self.metadata.name + '-ca'
              message: >-
                tls.ca.secretName must not be the cluster's name with the suffix -ca, because the operator manages that
                Secret. Give your CA's Secret another name
            - rule: >-
                !has(self.status) || !has(self.status.volumeSize) || self.spec.replication.factor > 1 ||
                !has(self.spec.storage.className) || (has(oldSelf.spec.storage.className) && self.spec.storage.className
                == oldSelf.spec.storage.className)
              message: >-
                storage.className cannot be changed with replication.factor 1, because no other replica could refill a
                new volume. Restore a backup into a new cluster
            - rule: >-
                !has(self.status) || !has(self.status.volumeSize) || self.spec.replication.factor > 1 ||
                !isQuantity(string(self.spec.storage.size)) || !isQuantity(string(oldSelf.spec.storage.size)) ||
                quantity(string(self.spec.storage.size)).compareTo(quantity(string(oldSelf.spec.storage.size))) >= 0 ||
                (isQuantity(self.status.volumeSize) &&
                quantity(string(self.spec.storage.size)).compareTo(quantity(self.status.volumeSize)) > 0)
              message: >-
                storage.size cannot be reduced with replication.factor 1, because no other replica could refill a new
                volume. Use a size above status.volumeSize, the current volume size
---
# Generated from operator/api by `npm run crds`; do not edit.
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: dynamousers.dynamokv.io
  annotations:
    helm.sh/resource-policy: keep
    argocd.argoproj.io/sync-options: Prune=false,Delete=false
    kustomize.toolkit.fluxcd.io/prune: disabled
spec:
  group: dynamokv.io
  scope: Namespaced
  names:
    kind: DynamoUser
    listKind: DynamoUserList
    plural: dynamousers
    singular: dynamouser
    categories:
      - dynamo
  versions:
    - name: v1beta1
      served: true
      storage: true
      subresources:
        status: {}
      additionalPrinterColumns:
        - name: Cluster
          type: string
          jsonPath: .spec.cluster.name
          description: Target DynamoCluster
        - name: Secret
          type: string
          jsonPath: .status.binding.name
          description: Secret that holds the credentials
        - name: Ready
          type: string
          jsonPath: .status.conditions[?(@.type=='Ready')].status
          description: Whether the credentials can be used
        - name: Age
          type: date
          jsonPath: .metadata.creationTimestamp
          description: Time since creation
        - name: Message
          type: string
          jsonPath: .status.conditions[?(@.type=='Ready')].message
          description: Current state and any required action
      schema:
        openAPIV3Schema:
          type: object
          description: A user of a DynamoCluster. The operator stores its credentials in a Secret for applications.
          required:
            - spec
          properties:
            apiVersion:
              type: string
            kind:
              type: string
            metadata:
              type: object
              properties:
                name:
                  type: string
                  maxLength: 63
            spec:
              type: object
              description: The user's cluster and permissions.
              required:
                - cluster
              properties:
                cluster:
                  type: object
                  description: 'The DynamoCluster. Immutable: create a new DynamoUser instead.'
                  required:
                    - name
                  properties:
                    name:
                      type: string
                      description: Name of the cluster.
                      minLength: 1
                      maxLength: 40
                    namespace:
                      type: string
                      description: Namespace of the cluster. Defaults to the namespace of the DynamoUser.
                      minLength: 1
                      maxLength: 63
                  x-kubernetes-validations:
                    - rule: self == oldSelf
                      message: >-
                        spec.cluster is immutable because the Secret contains the cluster's address. Create a new
                        DynamoUser
                buckets:
                  type: array
                  description: Buckets that the user can access.
                  minItems: 1
                  maxItems: 256
                  items:
                    type: object
                    description: Permissions on one bucket, or on all buckets with a common prefix.
                    required:
                      - name
                      - permissions
                    properties:
                      name:
                        type: string
                        description: >-
                          A bucket name, or a prefix followed by `*`. A prefix is compared with names without `.doc` or
                          `.lww`.
                        pattern: ^[^*]*[*]?$
                        minLength: 1
                        maxLength: 255
                        x-kubernetes-validations:
                          - rule: size(bytes(self)) <= 255
                            message: a bucket name must be at most 255 bytes
                      permissions:
                        type: array
                        description: Permissions on the matching buckets.
                        minItems: 1
                        maxItems: 2
                        items:
                          type: string
                          enum:
                            - Read
                            - Write
                        x-kubernetes-list-type: set
                  x-kubernetes-list-type: map
                  x-kubernetes-list-map-keys:
                    - name
                admin:
                  type: string
                  description: >-
                    Makes the user an administrator, who can inspect (Read) or also change (Write) the cluster. Allowed
                    only in the cluster's own namespace. Access to stored values depends on `buckets` alone.
                  enum:
                    - None
                    - Read
                    - Write
                  default: None
                passwordGraceSeconds:
                  type: integer
                  description: >-
                    How long the previous password stays valid after a password has changed, in seconds. Lowering it
                    also affects earlier changes, so 0 revokes all previous passwords. It defaults to, and cannot
                    exceed, the cluster's access.passwordGraceSeconds.
                  minimum: 0
                  maximum: 2592000
                redis:
                  type: object
                  description: Alternative to `buckets` for Redis clients. The Secret then contains a Redis URL.
                  required:
                    - database
                  properties:
                    database:
                      type: integer
                      description: The database that the client can access. Database N is the bucket `redis.N`.
                      minimum: 0
                      maximum: 15
              x-kubernetes-validations:
                - rule: (has(self.buckets) || self.admin != 'None') != has(self.redis)
                  message: either spec.redis, or at least one of spec.buckets and spec.admin, is required
                - rule: has(self.redis) == has(oldSelf.redis) && (!has(self.redis) || self.redis == oldSelf.redis)
                  message: spec.redis is immutable because it is stored in the Secret. Create a new DynamoUser
            status:
              type: object
              description: Observed state of the user.
              default:
                conditions:
                  - type: Ready
                    status: Unknown
                    reason: WaitingForOperator
                    message: >-
                      no operator has reconciled this user yet. Check that it is running: kubectl get pods
                      --all-namespaces -l app.kubernetes.io/name=dynamokv,app.kubernetes.io/component=operator
                    lastTransitionTime: '1970-01-01T00:00:00Z'
              properties:
                observedGeneration:
                  type: integer
                  description: The spec generation that this status is based on.
                username:
                  type: string
                  description: The username that clients authenticate with.
                binding:
                  type: object
                  description: The binding, as defined by the Service Binding specification.
                  properties:
                    name:
                      type: string
                      description: Name of the Secret that holds the credentials.
                conditions:
                  type: array
                  description: Whether applications can use the Secret.
                  items:
                    type: object
                    description: One aspect of the resource's current state.
                    required:
                      - type
                      - status
                      - reason
                      - message
                      - lastTransitionTime
                    properties:
                      type:
                        type: string
                        description: Type of the condition.
                        maxLength: 316
                      status:
                        type: string
                        description: Status of the condition.
                        enum:
                          - 'True'
                          - 'False'
                          - Unknown
                      observedGeneration:
                        type: integer
                        description: The spec generation that the condition is based on.
                        minimum: 0
                      lastTransitionTime:
                        type: string
                        description: Time of the last status change.
                        format: date-time
                      reason:
                        type: string
                        description: Machine-readable reason, in CamelCase.
                        maxLength: 1024
                        minLength: 1
                      message:
                        type: string
                        description: Human-readable details and any required action.
                        maxLength: 32768
                  x-kubernetes-list-type: map
                  x-kubernetes-list-map-keys:
                    - type
---
# Generated from operator/api by `npm run crds`; do not edit.
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: dynamobuckets.dynamokv.io
  annotations:
    helm.sh/resource-policy: keep
    argocd.argoproj.io/sync-options: Prune=false,Delete=false
    kustomize.toolkit.fluxcd.io/prune: disabled
spec:
  group: dynamokv.io
  scope: Namespaced
  names:
    kind: DynamoBucket
    listKind: DynamoBucketList
    plural: dynamobuckets
    singular: dynamobucket
    categories:
      - dynamo
  versions:
    - name: v1beta1
      served: true
      storage: true
      subresources:
        status: {}
      additionalPrinterColumns:
        - name: Bucket
          type: string
          jsonPath: .spec.name
          description: Name of the bucket
        - name: Kind
          type: string
          jsonPath: .status.kind
          description: Kind of bucket
        - name: Used
          type: string
          jsonPath: .status.used
          description: Approximate size
        - name: Quota
          type: string
          jsonPath: .spec.quota
          description: Limit on the size
        - name: Ready
          type: string
          jsonPath: .status.conditions[?(@.type=='Ready')].status
          description: Whether the nodes have the settings
        - name: Age
          type: date
          jsonPath: .metadata.creationTimestamp
          description: Time since creation
        - name: Message
          type: string
          jsonPath: .status.conditions[?(@.type=='Ready')].message
          description: Current state and any required action
        - name: Cluster
          type: string
          jsonPath: .spec.cluster.name
          description: Target DynamoCluster
          priority: 1
        - name: Keys
          type: integer
          jsonPath: .status.keys
          description: Approximate number of keys and items
          priority: 1
      schema:
        openAPIV3Schema:
          type: object
          description: The settings of a bucket in a DynamoCluster. Deleting it removes the settings, but no keys.
          required:
            - spec
          properties:
            apiVersion:
              type: string
            kind:
              type: string
            metadata:
              type: object
              properties:
                name:
                  type: string
                  maxLength: 253
            spec:
              type: object
              description: The bucket, its quotas, its change feed, and its defaults for writes that do not override them.
              required:
                - cluster
                - name
              properties:
                cluster:
                  type: object
                  description: 'The DynamoCluster. Immutable: create a new DynamoBucket instead.'
                  required:
                    - name
                  properties:
                    name:
                      type: string
                      description: Name of the cluster.
                      minLength: 1
                      maxLength: 40
                    namespace:
                      type: string
                      description: Namespace of the cluster. Defaults to the namespace of the DynamoBucket.
                      minLength: 1
                      maxLength: 63
                  x-kubernetes-validations:
                    - rule: self == oldSelf
                      message: >-
                        spec.cluster is immutable because the oldest DynamoBucket for a bucket takes precedence. Create
                        a new DynamoBucket
                name:
                  type: string
                  description: Name of the bucket, in printable ASCII.
                  minLength: 1
                  maxLength: 255
                  pattern: ^[ -~]+$
                  x-kubernetes-validations:
                    - rule: '!self.endsWith(''*'')'
                      message: settings apply to one bucket; patterns are not supported. List each bucket
                ttlSeconds:
                  type: integer
                  description: TTL of values, in seconds. If unset, values never expire.
                  minimum: 1
                  maximum: 315360000
                maxAgeSeconds:
                  type: integer
                  description: >-
                    Maximum age in seconds, which no HTTP write may ask to outlive. Without a maximum age, only a
                    document can be renewed.
                  minimum: 1
                  maximum: 315360000
                quota:
                  x-kubernetes-int-or-string: true
                  maxLength: 32
                  x-kubernetes-validations:
                    - rule: >-
                        isQuantity(string(self)) && !quantity(string(self)).isLessThan(quantity('1')) &&
                        !quantity(string(self)).isGreaterThan(quantity('1Pi'))
                      message: quota must be a quantity from 1 to 1Pi
                  description: >-
                    Approximate limit on the size of the bucket, such as 5Gi, counting one replica of each key. Use the
                    largest unit that fits: 1Gi instead of 1048576Ki.
                quotaKeys:
                  type: integer
                  description: Approximate limit on the number of keys and items in the bucket.
                  minimum: 1
                  maximum: 9007199254740991
                changesSeconds:
                  type: integer
                  description: >-
                    Retention of the change feed, in seconds. If unset, the bucket has no feed. Removing it, even
                    briefly, expires all cursors.
                  minimum: 60
                  maximum: 2592000
              x-kubernetes-validations:
                - rule: '!has(self.maxAgeSeconds) || (has(self.ttlSeconds) && self.ttlSeconds <= self.maxAgeSeconds)'
                  message: maxAgeSeconds requires ttlSeconds and must be at least ttlSeconds. Increase or remove it
                - rule: self.name == oldSelf.name
                  message: >-
                    spec.name is immutable because the oldest DynamoBucket for a bucket takes precedence. Create a new
                    DynamoBucket
            status:
              type: object
              description: Observed state of the bucket.
              default:
                conditions:
                  - type: Ready
                    status: Unknown
                    reason: WaitingForOperator
                    message: >-
                      no operator has reconciled this bucket yet. Check that it is running: kubectl get pods
                      --all-namespaces -l app.kubernetes.io/name=dynamokv,app.kubernetes.io/component=operator
                    lastTransitionTime: '1970-01-01T00:00:00Z'
              properties:
                observedGeneration:
                  type: integer
                  description: The spec generation that this status is based on.
                  minimum: 0
                kind:
                  type: string
                  description: 'The kind of bucket, which follows from its name: values, last-write-wins or documents.'
                used:
                  type: string
                  description: Approximate size, counting one replica of each key. Absent until it has been measured.
                keys:
                  type: integer
                  description: Approximate number of keys and items. Absent until it has been measured.
                  minimum: 0
                conditions:
                  type: array
                  description: Whether the nodes have the settings.
                  items:
                    type: object
                    description: One aspect of the resource's current state.
                    required:
                      - type
                      - status
                      - reason
                      - message
                      - lastTransitionTime
                    properties:
                      type:
                        type: string
                        description: Type of the condition.
                        maxLength: 316
                      status:
                        type: string
                        description: Status of the condition.
                        enum:
                          - 'True'
                          - 'False'
                          - Unknown
                      observedGeneration:
                        type: integer
                        description: The spec generation that the condition is based on.
                        minimum: 0
                      lastTransitionTime:
                        type: string
                        description: Time of the last status change.
                        format: date-time
                      reason:
                        type: string
                        description: Machine-readable reason, in CamelCase.
                        maxLength: 1024
                        minLength: 1
                      message:
                        type: string
                        description: Human-readable details and any required action.
                        maxLength: 32768
                  x-kubernetes-list-type: map
                  x-kubernetes-list-map-keys:
                    - type
---
# Generated from operator/api by `npm run crds`; do not edit.
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: dynamorestores.dynamokv.io
  annotations:
    helm.sh/resource-policy: keep
    argocd.argoproj.io/sync-options: Prune=false,Delete=false
    kustomize.toolkit.fluxcd.io/prune: disabled
spec:
  group: dynamokv.io
  scope: Namespaced
  names:
    kind: DynamoRestore
    listKind: DynamoRestoreList
    plural: dynamorestores
    singular: dynamorestore
    categories:
      - dynamo
  versions:
    - name: v1beta1
      served: true
      storage: true
      subresources:
        status: {}
      additionalPrinterColumns:
        - name: Cluster
          type: string
          jsonPath: .spec.cluster.name
          description: Target DynamoCluster
        - name: Status
          type: string
          jsonPath: .status.phase
          description: Phase of the restore
        - name: Keys
          type: integer
          jsonPath: .status.keys
          description: Number of keys written
        - name: Age
          type: date
          jsonPath: .metadata.creationTimestamp
          description: Time since creation
        - name: Message
          type: string
          jsonPath: .status.message
          description: Current state and any required action
        - name: Progress
          type: string
          jsonPath: .status.progress
          description: How far the running Job has come
      schema:
        openAPIV3Schema:
          type: object
          description: A one-time restore of a backup, or of a bucket to a point in time, into a running DynamoCluster.
          required:
            - spec
          properties:
            apiVersion:
              type: string
            kind:
              type: string
            metadata:
              type: object
              properties:
                name:
                  type: string
                  maxLength: 52
            spec:
              type: object
              description: 'The backup to restore and the target cluster. Immutable: create a new DynamoRestore instead.'
              required:
                - cluster
              properties:
                cluster:
                  type: object
                  description: The target DynamoCluster, in the same namespace.
                  required:
                    - name
                  properties:
                    name:
                      type: string
                      description: Name of the cluster.
                      minLength: 1
                      maxLength: 40
                clusterId:
                  type: string
                  description: >-
                    The target's `status.clusterId`. The restore fails on any other cluster, such as one that was
                    rebuilt under the same name. Required with the modes Undelete and Replace.
                  minLength: 1
                  maxLength: 512
                  pattern: ^[a-z0-9-]+$
                s3:
                  type: object
                  description: A bucket in S3 or an S3-compatible store.
                  required:
                    - bucket
                  properties:
                    bucket:
                      type: string
                      description: Name of an existing bucket.
                      minLength: 1
                      maxLength: 512
                      pattern: ^[a-zA-Z0-9][a-zA-Z0-9._-]+$
                    prefix:
                      type: string
                      description: Key prefix for all backup files.
                      minLength: 1
                      maxLength: 512
                      pattern: ^[^/]
                    region:
                      type: string
                      description: >-
                        Region of the bucket. With an endpoint, the default is us-east-1. For Amazon S3, omit it only if
                        the Secret or EKS sets AWS_REGION.
                      minLength: 1
                      maxLength: 512
                      pattern: ^[a-zA-Z0-9-]+$
                    endpoint:
                      type: string
                      description: Endpoint URL. Defaults to Amazon S3.
                      minLength: 1
                      maxLength: 512
                      pattern: ^https?://\S+$
                    pathStyle:
                      type: boolean
                      description: >-
                        Set it to false if the endpoint needs the bucket in the host name. By default, it is in the
                        path.
                    caSecretName:
                      type: string
                      description: Secret whose `ca.crt` is trusted for the endpoint, in addition to the public CAs.
                      minLength: 1
                      maxLength: 253
                      pattern: ^[a-z0-9]([-a-z0-9.]*[a-z0-9])?$
                    secretName:
                      type: string
                      description: >-
                        Secret with AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY. Omit it if serviceAccountName grants
                        access to the bucket.
                      minLength: 1
                      maxLength: 253
                      pattern: ^[a-z0-9]([-a-z0-9.]*[a-z0-9])?$
                volumeClaim:
                  type: string
                  description: An existing PersistentVolumeClaim that the Job can mount.
                  minLength: 1
                  maxLength: 253
                  pattern: ^[a-z0-9]([-a-z0-9.]*[a-z0-9])?$
                backup:
                  type: string
                  description: >-
                    Backup ID, from `status.backup.available` or `dynamokv backup list`. Defaults to the latest backup,
                    if that is complete and trusted.
                  minLength: 1
                  maxLength: 512
                  pattern: ^[\w-]+$
                signedBy:
                  type: string
                  description: >-
                    Public key that the backup must be signed with, from `status.backup.signedBy` of the cluster that
                    made it. Defaults to the keys of the target cluster's secret.
                  minLength: 1
                  maxLength: 512
                  pattern: ^MCowBQYDK2VwAyEA[A-Za-z0-9+/]{43}=$
                unverified:
                  type: boolean
                  description: Skips the signature check. Anyone who can write to the location can then forge the backup.
                privateKeySecretName:
                  type: string
                  description: >-
                    Secret that holds the private key of an encrypted backup under `backup.key`. Delete it after the
                    restore has finished.
                  minLength: 1
                  maxLength: 253
                  pattern: ^[a-z0-9]([-a-z0-9.]*[a-z0-9])?$
                serviceAccountName:
                  type: string
                  description: >-
                    ServiceAccount of the Job, for cloud workload identity. It must have the label
                    `dynamokv.io/allow-pods=true`. Defaults to the nodes' ServiceAccount, which has no permissions.
                  minLength: 1
                  maxLength: 253
                  pattern: ^[a-z0-9]([-a-z0-9.]*[a-z0-9])?$
                buckets:
                  type: array
                  description: Buckets to restore. Defaults to all buckets.
                  minItems: 1
                  maxItems: 64
                  items:
                    type: string
                    minLength: 1
                    maxLength: 256
                  x-kubernetes-list-type: set
                at:
                  type: string
                  description: >-
                    Restores one bucket from the archive instead of a backup, to the last restore point before this
                    time. In RFC 3339 format, such as 2030-01-31T10:00:00Z.
                  minLength: 1
                  maxLength: 512
                  pattern: ^\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d(\.\d+)?(Z|[+-]\d\d:\d\d)$
                sourceClusterId:
                  type: string
                  description: With `at`, the ID of the cluster that wrote the archive. Defaults to the target's.
                  minLength: 1
                  maxLength: 512
                  pattern: ^[a-z0-9-]+$
                into:
                  type: string
                  description: Writes the keys of the one bucket in `buckets` to this bucket, which must be of the same kind.
                  minLength: 1
                  maxLength: 256
                mode:
                  type: string
                  description: >-
                    Missing: write only keys that the cluster has no record of. Undelete: also bring back deleted keys.
                    Replace: also overwrite changed and deleted keys with the values from the backup. Lost: like
                    Missing, but only the keys without an intact copy and those of the partitions that have lost all
                    their owners, as the cluster's condition DataIntact reports, and by default from the last backup
                    before that loss.
                  enum:
                    - Missing
                    - Undelete
                    - Replace
                    - Lost
                  default: Missing
              x-kubernetes-validations:
                - rule: '!has(self.s3) || !has(self.volumeClaim)'
                  message: >-
                    s3 and volumeClaim are mutually exclusive. Set one, or neither to use the cluster's backup
                    destination
                - rule: '!has(self.signedBy) || !has(self.unverified) || !self.unverified'
                  message: signedBy and unverified are mutually exclusive
                - rule: '!(self.mode in [''Undelete'', ''Replace'']) || has(self.clusterId)'
                  message: >-
                    mode Replace requires clusterId, as does Undelete, so that this manifest can never overwrite the
                    data of a later cluster with the same name. Copy it from status.clusterId of the DynamoCluster
                - rule: >-
                    !has(self.at) && !has(self.into) || has(self.buckets) && size(self.buckets) == 1 && self.mode !=
                    'Lost'
                  message: at and into require exactly one bucket in buckets, and a mode other than Lost
                - rule: '!has(self.at) || !has(self.backup)'
                  message: at and backup are mutually exclusive
                - rule: has(self.at) || !has(self.sourceClusterId)
                  message: sourceClusterId requires at
                - rule: self == oldSelf
                  message: spec is immutable. Create a new DynamoRestore
            status:
              type: object
              description: Observed state of the restore.
              default:
                conditions:
                  - type: Ready
                    status: Unknown
                    reason: WaitingForOperator
                    message: >-
                      no operator has reconciled this restore yet. Check that it is running: kubectl get pods
                      --all-namespaces -l app.kubernetes.io/name=dynamokv,app.kubernetes.io/component=operator
                    lastTransitionTime: '1970-01-01T00:00:00Z'
              properties:
                phase:
                  type: string
                  description: Pending, Running, Succeeded or Failed. Succeeded and Failed are terminal.
                  enum:
                    - Pending
                    - Running
                    - Succeeded
                    - Failed
                message:
                  type: string
                  description: Current state and any required action.
                  maxLength: 32768
                progress:
                  type: string
                  description: How far the running Job has come, in steps of 10 %.
                backup:
                  type: string
                  description: ID of the backup or restore point.
                point:
                  type: string
                  description: With `at`, the time of the restore point.
                  format: date-time
                keys:
                  type: integer
                  description: Number of keys written.
                  minimum: 0
                unchanged:
                  type: integer
                  description: Number of keys left unchanged.
                  minimum: 0
                startTime:
                  type: string
                  description: Time at which the Job was created.
                  format: date-time
                completionTime:
                  type: string
                  description: Time at which the Job finished.
                  format: date-time
                conditions:
                  type: array
                  description: >-
                    The Succeeded condition, for `kubectl wait`, and for GitOps tools an identical Ready condition and,
                    after a failure, Stalled.
                  maxItems: 8
                  items:
                    type: object
                    description: One aspect of the resource's current state.
                    required:
                      - type
                      - status
                      - reason
                      - message
                      - lastTransitionTime
                    properties:
                      type:
                        type: string
                        description: Type of the condition.
                        maxLength: 316
                      status:
                        type: string
                        description: Status of the condition.
                        enum:
                          - 'True'
                          - 'False'
                          - Unknown
                      observedGeneration:
                        type: integer
                        description: The spec generation that the condition is based on.
                        minimum: 0
                      lastTransitionTime:
                        type: string
                        description: Time of the last status change.
                        format: date-time
                      reason:
                        type: string
                        description: Machine-readable reason, in CamelCase.
                        maxLength: 1024
                        minLength: 1
                      message:
                        type: string
                        description: Human-readable details and any required action.
                        maxLength: 32768
                  x-kubernetes-list-type: map
                  x-kubernetes-list-map-keys:
                    - type
---
# Kubernetes adds these rules to its built-in roles.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: dynamokv-operator-view
  labels:
    app.kubernetes.io/name: dynamokv
    app.kubernetes.io/instance: "dynamokv"
    app.kubernetes.io/component: operator
    app.kubernetes.io/managed-by: kubectl
    app.kubernetes.io/version: "0.12.0"
    rbac.authorization.k8s.io/aggregate-to-view: "true"
    rbac.authorization.k8s.io/aggregate-to-edit: "true"
    rbac.authorization.k8s.io/aggregate-to-admin: "true"
rules:
  - apiGroups: [dynamokv.io]
    resources: [dynamoclusters, dynamousers, dynamobuckets, dynamorestores]
    verbs: [get, list, watch]
  - apiGroups: [dynamokv.io]
    resources: [dynamoclusters/scale, dynamoclusters/status, dynamousers/status, dynamobuckets/status, dynamorestores/status]
    verbs: [get]
---
# Creating these resources is equivalent to creating pods, which the roles edit and admin already allow.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: dynamokv-operator-edit
  labels:
    app.kubernetes.io/name: dynamokv
    app.kubernetes.io/instance: "dynamokv"
    app.kubernetes.io/component: operator
    app.kubernetes.io/managed-by: kubectl
    app.kubernetes.io/version: "0.12.0"
    rbac.authorization.k8s.io/aggregate-to-edit: "true"
    rbac.authorization.k8s.io/aggregate-to-admin: "true"
rules:
  - apiGroups: [dynamokv.io]
    resources: [dynamoclusters, dynamousers, dynamobuckets, dynamorestores]
    verbs: [create, update, patch, delete, deletecollection]
  - apiGroups: [dynamokv.io]
    resources: [dynamoclusters/scale]
    verbs: [update, patch]
---
# Permissions to manage clusters. docs/security.md#the-operator describes what they amount to.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: "dynamokv-operator"
  labels:
    app.kubernetes.io/name: dynamokv
    app.kubernetes.io/instance: "dynamokv"
    app.kubernetes.io/component: operator
    app.kubernetes.io/managed-by: kubectl
    app.kubernetes.io/version: "0.12.0"
rules:
  - apiGroups: [dynamokv.io]
    resources: [dynamoclusters, dynamousers, dynamobuckets]
    verbs: [get, list, watch]
  - apiGroups: [dynamokv.io]
    # The operator creates one for a new cluster with `restoreFrom`, and recreates it if that field is corrected.
    resources: [dynamorestores]
    verbs: [get, list, watch, create, delete]
  - apiGroups: [dynamokv.io]
    resources: [dynamoclusters/status, dynamousers/status, dynamobuckets/status, dynamorestores/status]
    verbs: [patch]
  - apiGroups: [dynamokv.io]
    # Required to set blockOwnerDeletion if the OwnerReferencesPermissionEnforcement admission plugin is enabled.
    resources: [dynamoclusters/finalizers, dynamousers/finalizers, dynamorestores/finalizers]
    verbs: [update]
  - apiGroups: [apps]
    resources: [statefulsets]
    verbs: [get, list, watch, create, patch, delete]
  - apiGroups: [""]
    resources: [pods]
    verbs: [get, list, watch, delete]
  - apiGroups: [""]
    # For the progress of restores.
    resources: [pods/log]
    verbs: [get]
  - apiGroups: [""]
    resources: [pods/eviction]
    verbs: [create]
  - apiGroups: [""]
    resources: [persistentvolumeclaims]
    verbs: [get, list, watch, patch, delete]
  - apiGroups: [""]
    # Used to detect that the host of a lost volume has been permanently removed.
    resources: [persistentvolumes]
    verbs: [get]
  - apiGroups: [""]
    resources: [nodes]
    verbs: [list]
  - apiGroups: [storage.k8s.io]
    # Used to check that a class exists before a volume is replaced with one of that class.
    resources: [storageclasses]
    verbs: [get]
  - apiGroups: [""]
    resources: [services, configmaps, serviceaccounts]
    verbs: [get, list, watch, create, patch]
  - apiGroups: [""]
    # No list or watch, which would reveal every Secret. Patch distributes a new CA.
    resources: [secrets]
    verbs: [get, create, patch]
  - apiGroups: [policy]
    resources: [poddisruptionbudgets]
    verbs: [get, list, watch, create, patch, delete]
  - apiGroups: [batch]
    resources: [cronjobs]
    verbs: [get, list, watch, create, patch, delete]
  - apiGroups: [networking.k8s.io]
    resources: [networkpolicies]
    verbs: [get, list, watch, create, patch, delete]
  - apiGroups: [batch]
    # For restores.
    resources: [jobs]
    verbs: [get, list, watch, create]
  - apiGroups: [events.k8s.io]
    resources: [events]
    verbs: [list, create]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: "dynamokv-operator"
  labels:
    app.kubernetes.io/name: dynamokv
    app.kubernetes.io/instance: "dynamokv"
    app.kubernetes.io/component: operator
    app.kubernetes.io/managed-by: kubectl
    app.kubernetes.io/version: "0.12.0"
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: "dynamokv-operator"
subjects:
  - kind: ServiceAccount
    name: "dynamokv-operator"
    namespace: "dynamokv"
---
# Permissions for leader election.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: dynamokv-operator-lease
  namespace: "dynamokv"
  labels:
    app.kubernetes.io/name: dynamokv
    app.kubernetes.io/instance: "dynamokv"
    app.kubernetes.io/component: operator
    app.kubernetes.io/managed-by: kubectl
    app.kubernetes.io/version: "0.12.0"
rules:
  - apiGroups: [coordination.k8s.io]
    resources: [leases]
    verbs: [create]
  - apiGroups: [coordination.k8s.io]
    resources: [leases]
    resourceNames: [dynamokv-operator]
    verbs: [get, update]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: dynamokv-operator-lease
  namespace: "dynamokv"
  labels:
    app.kubernetes.io/name: dynamokv
    app.kubernetes.io/instance: "dynamokv"
    app.kubernetes.io/component: operator
    app.kubernetes.io/managed-by: kubectl
    app.kubernetes.io/version: "0.12.0"
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: dynamokv-operator-lease
subjects:
  - kind: ServiceAccount
    name: "dynamokv-operator"
    namespace: "dynamokv"
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: "dynamokv-operator"
  namespace: "dynamokv"
  labels:
    app.kubernetes.io/name: dynamokv
    app.kubernetes.io/instance: "dynamokv"
    app.kubernetes.io/component: operator
    app.kubernetes.io/managed-by: kubectl
    app.kubernetes.io/version: "0.12.0"
spec:
  replicas: 1
  selector:
    matchLabels:
      app.kubernetes.io/name: dynamokv
      app.kubernetes.io/instance: "dynamokv"
      app.kubernetes.io/component: operator
  template:
    metadata:
      labels:
        app.kubernetes.io/component: operator
        app.kubernetes.io/instance: dynamokv
        app.kubernetes.io/managed-by: kubectl
        app.kubernetes.io/name: dynamokv
        app.kubernetes.io/version: 0.12.0
    spec:
      serviceAccountName: "dynamokv-operator"
      # An existing ServiceAccount may turn this off.
      automountServiceAccountToken: true
      securityContext:
        runAsNonRoot: true
        seccompProfile:
          type: RuntimeDefault
      containers:
        - name: operator
          image: dynamokv:TAG
          imagePullPolicy: IfNotPresent
          args: [operator]
          env:
            - name: DYNAMOKV_OPERATOR_NAMESPACE
              valueFrom:
                fieldRef:
                  fieldPath: metadata.namespace
            - name: DYNAMOKV_OPERATOR_POD
              valueFrom:
                fieldRef:
                  fieldPath: metadata.name
            - name: DYNAMOKV_OPERATOR_ACCOUNT
              valueFrom:
                fieldRef:
                  fieldPath: spec.serviceAccountName
            - name: DYNAMOKV_OPERATOR_IMAGE
              value: dynamokv:TAG
            - name: DYNAMOKV_WATCH_NAMESPACE
              value: ""
            - name: DYNAMOKV_METRICS_PEERS
              value: "[]"
            - name: DYNAMOKV_LOG_LEVEL
              value: info
          ports:
            - name: health
              containerPort: 8081
          livenessProbe:
            httpGet:
              path: /livez
              port: health
            periodSeconds: 20
            timeoutSeconds: 5
            failureThreshold: 6
          readinessProbe:
            httpGet:
              path: /readyz
              port: health
            periodSeconds: 5
            timeoutSeconds: 5
          resources:
            limits:
              memory: 384Mi
            requests:
              cpu: 100m
              memory: 256Mi
          securityContext:
            allowPrivilegeEscalation: false
            capabilities:
              drop:
              - ALL
            readOnlyRootFilesystem: true
