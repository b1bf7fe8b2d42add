# Made of operator/api by `npm run crds`; do not edit.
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
    - name: v1alpha1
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
          description: Nodes that you want
        - name: Ready
          type: integer
          jsonPath: .status.readyNodes
          description: Nodes that serve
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
          description: Since it was created
        - name: N/R/W
          type: string
          jsonPath: .status.quorum
          description: Copies, and how many must answer a read and a write
          priority: 1
        - name: Ring
          type: integer
          jsonPath: .status.ring.epoch
          description: Epoch of the ring
          priority: 1
        - name: Operation
          type: string
          jsonPath: .status.operation.type
          description: What the operator does now
          priority: 1
        - name: Message
          type: string
          jsonPath: .status.message
          description: What happens now, and what to do
          priority: 1
      schema:
        openAPIV3Schema:
          type: object
          description: An always-writable key-value store after Amazon's Dynamo.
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
              description: What you want the cluster to be.
              required:
                - size
              properties:
                size:
                  type: integer
                  description: Number of nodes. Change it at any time, also with kubectl scale. The cluster serves meanwhile.
                  minimum: 1
                  maximum: 100
                replication:
                  type: object
                  description: How many copies each key has, and how many must answer.
                  default:
                    factor: 3
                    readQuorum: 2
                    writeQuorum: 2
                  properties:
                    factor:
                      type: integer
                      description: 'N: copies of each key, on different nodes. Cannot be changed later.'
                      default: 3
                      minimum: 1
                      maximum: 7
                    readQuorum:
                      type: integer
                      description: 'R: copies that must answer a read, if the request sets no other number.'
                      default: 2
                      minimum: 1
                      maximum: 7
                    writeQuorum:
                      type: integer
                      description: 'W: copies that must store a write, if the request sets no other number.'
                      default: 2
                      minimum: 1
                      maximum: 7
                  x-kubernetes-validations:
                    - rule: self.readQuorum <= self.factor
                      message: >-
                        replication.readQuorum is larger than replication.factor, the number of copies. Lower it, or
                        create the cluster with a larger factor
                    - rule: self.writeQuorum <= self.factor
                      message: >-
                        replication.writeQuorum is larger than replication.factor, the number of copies. Lower it, or
                        create the cluster with a larger factor
                    - rule: self.factor == oldSelf.factor
                      message: replication.factor cannot be changed. Create a new cluster, and copy the data
                partitions:
                  type: integer
                  description: 'Q: slices of the ring, a power of two. Cannot be changed later.'
                  default: 256
                  minimum: 8
                  maximum: 4096
                  x-kubernetes-validations:
                    - rule: self in [8, 16, 32, 64, 128, 256, 512, 1024, 2048, 4096]
                      message: partitions is not a power of two. If in doubt, use 256
                zones:
                  type: array
                  description: >-
                    Zones for nodes and copies: values of the label topology.kubernetes.io/zone. Cannot be changed
                    later.
                  minItems: 1
                  maxItems: 9
                  items:
                    type: string
                    minLength: 1
                    maxLength: 40
                    pattern: ^[a-z0-9]([-a-z0-9]*[a-z0-9])?$
                  x-kubernetes-list-type: set
                storage:
                  type: object
                  description: The volume of each node.
                  default:
                    size: 10Gi
                    reclaimPolicy: Retain
                    whenScaled: Delete
                  properties:
                    size:
                      type: string
                      description: >-
                        Size of each node's volume. You can raise it. If no volume has reached it, you can lower it
                        again.
                      maxLength: 32
                      x-kubernetes-validations:
                        - rule: isQuantity(self)
                          message: 'not a quantity: use a number with a unit, such as 10Gi'
                      default: 10Gi
                    className:
                      type: string
                      description: >-
                        StorageClass of the volumes. If missing, Kubernetes uses its default class. Cannot be changed
                        once there is a volume.
                      minLength: 1
                      maxLength: 253
                    reclaimPolicy:
                      type: string
                      description: >-
                        Whether the volumes and the Secret outlive the DynamoCluster. A new one of the same name then
                        takes them over.
                      enum:
                        - Retain
                        - Delete
                      default: Retain
                    whenScaled:
                      type: string
                      description: >-
                        What happens to a node's volume after you have lowered size and the node has delivered all its
                        data. Delete a retained volume yourself before you raise size again.
                      enum:
                        - Retain
                        - Delete
                      default: Delete
                  x-kubernetes-validations:
                    - rule: '!isQuantity(self.size) || quantity(self.size).compareTo(quantity(''64Mi'')) >= 0'
                      message: storage.size is below 64Mi, which is too little for a node. Use at least 64Mi
                resources:
                  type: object
                  description: CPU and memory of each node's container, as in a pod.
                  default:
                    requests:
                      cpu: 100m
                      memory: 384Mi
                  properties:
                    requests:
                      type: object
                      additionalProperties:
                        x-kubernetes-int-or-string: true
                        maxLength: 32
                        x-kubernetes-validations:
                          - rule: isQuantity(string(self))
                            message: 'not a quantity: use a number with a unit, such as 512Mi'
                      maxProperties: 8
                    limits:
                      type: object
                      additionalProperties:
                        x-kubernetes-int-or-string: true
                        maxLength: 32
                        x-kubernetes-validations:
                          - rule: isQuantity(string(self))
                            message: 'not a quantity: use a number with a unit, such as 512Mi'
                      maxProperties: 8
                  x-kubernetes-validations:
                    - rule: >-
                        !has(self.limits) || !('memory' in self.limits) || !isQuantity(string(self.limits['memory'])) ||
                        quantity(string(self.limits['memory'])).compareTo(quantity('384Mi')) >= 0
                      message: >-
                        resources.limits.memory is below 384Mi, so the node would be killed under load. Use at least
                        384Mi
                    - rule: >-
                        !has(self.requests) || !('memory' in self.requests) ||
                        !isQuantity(string(self.requests['memory'])) ||
                        quantity(string(self.requests['memory'])).compareTo(quantity('256Mi')) >= 0
                      message: resources.requests.memory is below 256Mi, which is too little for a node. Use at least 256Mi
                    - rule: >-
                        !has(self.requests) || !has(self.limits) || self.requests.all(name, !(name in self.limits) ||
                        !isQuantity(string(self.requests[name])) || !isQuantity(string(self.limits[name])) ||
                        quantity(string(self.requests[name])).compareTo(quantity(string(self.limits[name]))) <= 0)
                      message: >-
                        resources.requests has more than resources.limits, so Kubernetes would make no pod. Lower the
                        request, or raise the limit
                image:
                  type: string
                  description: Image of the nodes. If missing, they use the image of the operator.
                  minLength: 1
                  maxLength: 512
                  pattern: ^\S+$
                imagePullPolicy:
                  type: string
                  description: As in a pod.
                  enum:
                    - Always
                    - IfNotPresent
                    - Never
                  default: IfNotPresent
                imagePullSecrets:
                  type: array
                  description: Names of the Secrets that are needed to pull the image.
                  maxItems: 8
                  items:
                    type: string
                    minLength: 1
                    maxLength: 253
                  x-kubernetes-list-type: set
                updatePolicy:
                  type: string
                  description: >-
                    Whether an upgrade of the operator may restart nodes. OnSpecChange: no, only a change of the spec.
                    Automatic: yes.
                  enum:
                    - OnSpecChange
                    - Automatic
                  default: OnSpecChange
                paused:
                  type: boolean
                  description: If true, the operator changes nothing. It still reports the status.
                  default: false
                disruptionBudget:
                  type: boolean
                  description: >-
                    Whether drains take at most one node at a time. Without effect if there is only one node or one
                    copy.
                  default: true
                settings:
                  type: object
                  description: Settings of the nodes. A change restarts them one after the other.
                  default:
                    logLevel: info
                  properties:
                    logLevel:
                      type: string
                      description: How much the nodes log.
                      enum:
                        - error
                        - warn
                        - info
                        - debug
                      default: info
                    requestTimeoutMs:
                      type: integer
                      description: Timeout in milliseconds of requests that set none.
                      minimum: 10
                      maximum: 60000
                    maxValueBytes:
                      type: integer
                      description: Length of the longest value, in bytes.
                      minimum: 1024
                      maximum: 16777216
                    maxSiblings:
                      type: integer
                      description: If a put would leave more siblings, it is refused.
                      minimum: 2
                      maximum: 10000
                    readCacheBytes:
                      type: integer
                      description: Memory for recently read records, in bytes. 0 turns it off.
                      minimum: 0
                      maximum: 68719476736
                    maxRequests:
                      type: integer
                      description: Concurrency limit for client reads, and for writes.
                      minimum: 1
                      maximum: 100000
                buckets:
                  type: array
                  description: >-
                    Settings of buckets, for writes that say nothing themselves. A bucket needs none. The operator
                    removes settings that are not in this list.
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
                      ttlSeconds:
                        type: integer
                        description: How long values live, in seconds. If missing, they live for ever.
                        minimum: 1
                        maximum: 315360000
                      maxAgeSeconds:
                        type: integer
                        description: How long renewals can make values live, in seconds. If missing, it is ttlSeconds.
                        minimum: 1
                        maximum: 315360000
                      conflicts:
                        type: string
                        description: >-
                          latest: readers see only the latest of values that were written concurrently. An acknowledged
                          value can vanish. If missing, readers see all of them.
                        enum:
                          - latest
                    x-kubernetes-validations:
                      - rule: '!has(self.maxAgeSeconds) || (has(self.ttlSeconds) && self.ttlSeconds <= self.maxAgeSeconds)'
                        message: maxAgeSeconds needs a ttlSeconds beside it, and must not be less. Raise it, or leave it out
                  x-kubernetes-list-type: map
                  x-kubernetes-list-map-keys:
                    - name
                backup:
                  type: object
                  description: Regular backups of all keys. If missing, there are none.
                  required:
                    - schedule
                    - to
                  properties:
                    schedule:
                      type: string
                      description: 'When to make a backup, as in a CronJob, in UTC. For example `0 3 * * *`: every night at three.'
                      minLength: 1
                      maxLength: 512
                      pattern: ^(@(hourly|daily|weekly|monthly)|\S+( +\S+){4})$
                    keep:
                      type: integer
                      description: How many backups to keep. The latest complete one always stays.
                      default: 14
                      minimum: 1
                      maximum: 10000
                    to:
                      type: object
                      description: 'Where backups go: to s3, or to a volume.'
                      properties:
                        s3:
                          type: object
                          description: A bucket of S3, or of a server that speaks the same.
                          required:
                            - bucket
                          properties:
                            bucket:
                              type: string
                              description: Name of the bucket. It must exist.
                              minLength: 1
                              maxLength: 512
                              pattern: ^[a-zA-Z0-9][a-zA-Z0-9._-]+$
                            prefix:
                              type: string
                              description: What the names of all files begin with.
                              minLength: 1
                              maxLength: 512
                              pattern: ^[^/]
                            region:
                              type: string
                              description: Region of the bucket.
                              minLength: 1
                              maxLength: 512
                              pattern: ^[a-zA-Z0-9-]+$
                              default: us-east-1
                            endpoint:
                              type: string
                              description: URL of the server. If missing, it is Amazon's.
                              minLength: 1
                              maxLength: 512
                              pattern: ^https?://\S+$
                            secretName:
                              type: string
                              description: >-
                                Secret with AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY. Leave it out if
                                serviceAccountName has the rights.
                              minLength: 1
                              maxLength: 253
                        volumeClaim:
                          type: string
                          description: A PersistentVolumeClaim. It must exist, and the Job must be able to mount it.
                          minLength: 1
                          maxLength: 253
                      x-kubernetes-validations:
                        - rule: has(self.s3) != has(self.volumeClaim)
                          message: backup.to needs either s3 or volumeClaim. Name one of them
                    encryptTo:
                      type: array
                      description: >-
                        Public keys from `dynamokv backup key`. Only who has one of the private keys can read the
                        backups. If missing, they are not encrypted.
                      minItems: 1
                      maxItems: 8
                      items:
                        type: string
                        description: A public key.
                        minLength: 1
                        maxLength: 512
                        pattern: ^MCowBQYDK2VuAyEA[A-Za-z0-9+/]{43}=$
                      x-kubernetes-list-type: set
                    serviceAccountName:
                      type: string
                      description: >-
                        ServiceAccount of the Job, for clouds that give pods rights by it. By default that of the nodes,
                        which has none.
                      minLength: 1
                      maxLength: 253
                access:
                  type: object
                  description: Who may read and write.
                  default:
                    anonymous: none
                    plaintext: false
                    app: true
                  properties:
                    anonymous:
                      type: string
                      description: >-
                        What clients without a password may do: nothing, read, or write too. Everyone who reaches the
                        cluster is such a client.
                      enum:
                        - none
                        - read
                        - write
                      default: none
                    plaintext:
                      type: boolean
                      description: >-
                        Whether port 8080 serves clients without TLS too. Everyone on the way can then read passwords
                        and values.
                      default: false
                    app:
                      type: boolean
                      description: >-
                        Whether there is a user `app` for all buckets. Its Secret has the name of the cluster, and
                        `-app`.
                      default: true
                    namespaces:
                      type: array
                      description: Namespaces whose DynamoUsers count. `*` stands for all. If missing, only the cluster's own.
                      maxItems: 64
                      items:
                        type: string
                        maxLength: 63
                        pattern: ^([*]|[a-z0-9]([-a-z0-9]*[a-z0-9])?)$
                      x-kubernetes-list-type: set
                redis:
                  type: object
                  description: The port for Redis clients, which serves strings with expiry.
                  default:
                    enabled: false
                  properties:
                    enabled:
                      type: boolean
                      description: Whether port 6379 serves Redis clients.
                      default: false
                tls:
                  type: object
                  description: Names and certificates of the port for clients.
                  default: {}
                  properties:
                    names:
                      type: array
                      description: >-
                        More host names and IP addresses by which clients reach the cluster. The nodes' certificates
                        then have them too.
                      maxItems: 32
                      items:
                        type: string
                        maxLength: 253
                        pattern: ^([*][.])?[A-Za-z0-9]([A-Za-z0-9.-]*[A-Za-z0-9])?$|^[0-9A-Fa-f:.]+$
                      x-kubernetes-list-type: set
                    secretName:
                      type: string
                      description: >-
                        Secret of type kubernetes.io/tls, for clients that use other names than the nodes' own
                        certificates have. It must exist.
                      minLength: 1
                      maxLength: 253
                network:
                  type: object
                  description: Who may connect to the pods. It needs a network plugin that enforces NetworkPolicies.
                  default:
                    policy: true
                  properties:
                    policy:
                      type: boolean
                      description: Whether the operator makes a NetworkPolicy for the cluster.
                      default: true
                    clients:
                      type: array
                      description: >-
                        Who may connect to the ports for clients. As `from` in a NetworkPolicy. If missing, from
                        anywhere.
                      maxItems: 32
                      items:
                        type: object
                        description: As in a NetworkPolicy.
                        x-kubernetes-preserve-unknown-fields: true
                      x-kubernetes-list-type: atomic
                    metrics:
                      type: array
                      description: >-
                        Who may connect to the port of probes and metrics. As `from` in a NetworkPolicy. If missing,
                        from anywhere.
                      maxItems: 32
                      items:
                        type: object
                        description: As in a NetworkPolicy.
                        x-kubernetes-preserve-unknown-fields: true
                      x-kubernetes-list-type: atomic
                restoreFrom:
                  type: object
                  description: A backup for a new cluster. Clients are admitted when it is restored. You can correct it until then.
                  properties:
                    s3:
                      type: object
                      description: A bucket of S3, or of a server that speaks the same.
                      required:
                        - bucket
                      properties:
                        bucket:
                          type: string
                          description: Name of the bucket. It must exist.
                          minLength: 1
                          maxLength: 512
                          pattern: ^[a-zA-Z0-9][a-zA-Z0-9._-]+$
                        prefix:
                          type: string
                          description: What the names of all files begin with.
                          minLength: 1
                          maxLength: 512
                          pattern: ^[^/]
                        region:
                          type: string
                          description: Region of the bucket.
                          minLength: 1
                          maxLength: 512
                          pattern: ^[a-zA-Z0-9-]+$
                          default: us-east-1
                        endpoint:
                          type: string
                          description: URL of the server. If missing, it is Amazon's.
                          minLength: 1
                          maxLength: 512
                          pattern: ^https?://\S+$
                        secretName:
                          type: string
                          description: >-
                            Secret with AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY. Leave it out if serviceAccountName
                            has the rights.
                          minLength: 1
                          maxLength: 253
                    volumeClaim:
                      type: string
                      description: A PersistentVolumeClaim. It must exist, and the Job must be able to mount it.
                      minLength: 1
                      maxLength: 253
                    backup:
                      type: string
                      description: Its id, from `dynamokv backup list`. If missing, the latest complete one.
                      minLength: 1
                      maxLength: 512
                      pattern: ^[\w-]+$
                    privateKeySecretName:
                      type: string
                      description: >-
                        Secret with the private key of an encrypted backup, in `backup.key`. Delete it when the restore
                        has ended.
                      minLength: 1
                      maxLength: 253
                    serviceAccountName:
                      type: string
                      description: >-
                        ServiceAccount of the Job, for clouds that give pods rights by it. By default that of the nodes,
                        which has none.
                      minLength: 1
                      maxLength: 253
                  x-kubernetes-validations:
                    - rule: has(self.s3) != has(self.volumeClaim)
                      message: restoreFrom needs either s3 or volumeClaim. Name one of them
                service:
                  type: object
                  description: The Service that clients connect to.
                  default:
                    type: ClusterIP
                  properties:
                    type:
                      type: string
                      description: >-
                        As in a Service. With LoadBalancer and NodePort, clients outside of Kubernetes reach it. Name
                        the address in tls.names.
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
                        maxLength: 1024
                      maxProperties: 64
                pod:
                  type: object
                  description: Additions to the nodes' pods. Names that the operator uses itself are refused.
                  default:
                    terminationGracePeriodSeconds: 30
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
                        maxLength: 1024
                      maxProperties: 64
                    nodeSelector:
                      type: object
                      description: Hosts that the pods may run on.
                      additionalProperties:
                        type: string
                        maxLength: 63
                        pattern: ^([A-Za-z0-9]([-A-Za-z0-9_.]*[A-Za-z0-9])?)?$
                      maxProperties: 64
                    tolerations:
                      type: array
                      description: As in a pod.
                      maxItems: 32
                      items:
                        type: object
                        description: As in a pod.
                        x-kubernetes-preserve-unknown-fields: true
                      x-kubernetes-list-type: atomic
                    affinity:
                      type: object
                      description: As in a pod. The operator adds the zones.
                      x-kubernetes-preserve-unknown-fields: true
                    topologySpreadConstraints:
                      type: array
                      description: >-
                        As in a pod. They replace the default, which prefers distinct hosts. Without labelSelector, the
                        pods of this cluster count.
                      maxItems: 8
                      items:
                        type: object
                        description: As in a pod.
                        required:
                          - topologyKey
                        properties:
                          topologyKey:
                            type: string
                            maxLength: 512
                        x-kubernetes-preserve-unknown-fields: true
                      x-kubernetes-list-type: atomic
                    priorityClassName:
                      type: string
                      description: As in a pod.
                      maxLength: 253
                    securityContext:
                      type: object
                      description: >-
                        As in a pod, in place of the operator's own, which sets fsGroup. Without fsGroup, the platform
                        must give the nodes a group that can read their Secret, as OpenShift does.
                      x-kubernetes-preserve-unknown-fields: true
                    terminationGracePeriodSeconds:
                      type: integer
                      description: As in a pod.
                      default: 30
                      minimum: 10
                      maximum: 600
                    env:
                      type: array
                      description: Environment variables added to the nodes' containers, as in a container.
                      maxItems: 32
                      items:
                        type: object
                        description: As in a pod.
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
                      description: Added to the nodes' containers, as in a container.
                      maxItems: 32
                      items:
                        type: object
                        description: As in a pod.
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
                      description: Added to the pods, as in a pod.
                      maxItems: 32
                      items:
                        type: object
                        description: As in a pod.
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
                      description: Run beside the node in each pod, as in a pod.
                      maxItems: 32
                      items:
                        type: object
                        description: As in a pod.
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
                      description: Run before the node in each pod, as in a pod.
                      maxItems: 32
                      items:
                        type: object
                        description: As in a pod.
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
                        !has(self.labels) || self.labels.all(k, !k.startsWith('app.kubernetes.io/') &&
                        !k.startsWith('dynamokv.io/'))
                      message: >-
                        pod.labels must not begin with app.kubernetes.io/ or dynamokv.io/. The operator finds its pods
                        by these labels. Choose other names
                    - rule: '!has(self.annotations) || self.annotations.all(k, !k.startsWith(''dynamokv.io/''))'
                      message: >-
                        pod.annotations must not begin with dynamokv.io/. The operator uses these annotations. Choose
                        other names
                    - rule: >-
                        !has(self.env) || self.env.all(e, !(e.name in ['POD_NAME', 'MALLOC_MMAP_THRESHOLD_',
                        'DYNAMOKV_ENDPOINTS', 'DYNAMOKV_ADMIN_ENDPOINTS', 'DYNAMOKV_CA_FILE', 'DYNAMOKV_DATA_DIR',
                        'DYNAMOKV_CLIENT_LISTEN', 'DYNAMOKV_ADMIN_LISTEN', 'DYNAMOKV_PEER_LISTEN',
                        'DYNAMOKV_ADVERTISE_ADDRESS', 'DYNAMOKV_ADVERTISE_CLIENT_ADDRESS', 'DYNAMOKV_SEEDS',
                        'DYNAMOKV_ZONE', 'DYNAMOKV_CLUSTER_SECRET_FILE', 'DYNAMOKV_TLS_CERTIFICATE_FILE',
                        'DYNAMOKV_TLS_KEY_FILE', 'DYNAMOKV_TLS_ISSUER_FILE', 'DYNAMOKV_TLS_NAMES',
                        'DYNAMOKV_PLAINTEXT_CLIENT_LISTEN', 'DYNAMOKV_REDIS_LISTEN', 'DYNAMOKV_PROBE_LISTEN',
                        'DYNAMOKV_CONSOLE_LISTEN', 'DYNAMOKV_ANONYMOUS', 'DYNAMOKV_READ_QUORUM',
                        'DYNAMOKV_WRITE_QUORUM', 'DYNAMOKV_LOG_LEVEL', 'DYNAMOKV_REQUEST_TIMEOUT_MS',
                        'DYNAMOKV_MAX_VALUE_BYTES', 'DYNAMOKV_MAX_SIBLINGS', 'DYNAMOKV_READ_CACHE_BYTES',
                        'DYNAMOKV_MAX_REQUESTS']))
                      message: >-
                        pod.env has a variable that the operator sets. If spec.settings or spec.replication has a field
                        for it, use that. Else it cannot be changed
                    - rule: '!has(self.containers) || self.containers.all(c, c.name != ''node'')'
                      message: pod.containers has the name node, which is DynamoKV's own container. Choose another name
                    - rule: '!has(self.initContainers) || self.initContainers.all(c, c.name != ''node'')'
                      message: pod.initContainers has the name node, which is DynamoKV's own container. Choose another name
                    - rule: '!has(self.volumes) || self.volumes.all(v, !(v.name in [''data'', ''cluster-secret'', ''tmp'']))'
                      message: pod.volumes has a name that the operator uses (data, cluster-secret, tmp). Choose another name
                    - rule: >-
                        !has(self.volumeMounts) || self.volumeMounts.all(m,
                        !m.mountPath.matches('^([.]?/+([.]/+)*)?(var/+([.]/+)*lib/+([.]/+)*dynamokv|etc/+([.]/+)*dynamokv|tmp)(/|$)|(^|/)[.][.](/|$)'))
                      message: >-
                        pod.volumeMounts has a path with .. in it, or one that the operator uses (/var/lib/dynamokv,
                        /etc/dynamokv, /tmp). Choose another path
              x-kubernetes-validations:
                - rule: >-
                    !has(self.settings.maxValueBytes) || !(has(self.resources.limits) && 'memory' in
                    self.resources.limits && isQuantity(string(self.resources.limits['memory']))) ||
                    quantity(string(self.resources.limits['memory'])).asApproximateFloat() >=
                    double(self.settings.maxValueBytes * 12 + 256 * 1024 * 1024)
                  message: >-
                    settings.maxValueBytes is too large for resources.limits.memory, so no node would start. The limit
                    must be at least 256Mi, plus 12 times maxValueBytes
                - rule: self.size >= self.replication.factor
                  message: >-
                    size is less than replication.factor, the number of copies. Raise size, or create the cluster with
                    replication: {factor: 1, readQuorum: 1, writeQuorum: 1}
                - rule: '!has(self.zones) || self.size >= self.zones.size()'
                  message: >-
                    size is less than the number of zones, but each zone needs a node. Raise size, or create the cluster
                    with fewer zones
                - rule: has(self.zones) == has(oldSelf.zones) && (!has(self.zones) || self.zones == oldSelf.zones)
                  message: zones cannot be changed, because nodes cannot move between zones. Create a new cluster
                - rule: '!has(self.restoreFrom) || has(oldSelf.restoreFrom)'
                  message: >-
                    restoreFrom is for a new cluster, and cannot be added later. To restore into this one, make a
                    DynamoRestore
                - rule: self.partitions == oldSelf.partitions
                  message: partitions cannot be changed. Create a new cluster, and copy the data
            status:
              type: object
              description: What the cluster is.
              default:
                phase: WaitingForOperator
                message: >-
                  no operator has looked at this cluster yet. Check that it runs: kubectl get pods --all-namespaces -l
                  app.kubernetes.io/name=dynamokv,app.kubernetes.io/component=operator
                conditions:
                  - type: Ready
                    status: Unknown
                    reason: WaitingForOperator
                    message: >-
                      no operator has looked at this cluster yet. Check that it runs: kubectl get pods --all-namespaces
                      -l app.kubernetes.io/name=dynamokv,app.kubernetes.io/component=operator
                    lastTransitionTime: '1970-01-01T00:00:00Z'
              properties:
                observedGeneration:
                  type: integer
                  description: The generation of the spec that this is about.
                  minimum: 0
                phase:
                  type: string
                  description: The conditions in one word.
                message:
                  type: string
                  description: What happens now, and what to do.
                clusterId:
                  type: string
                  description: Identity of the ring; fixed at formation.
                size:
                  type: integer
                  description: Pods that must exist now. While the size changes, it differs from spec.size.
                  minimum: 0
                readyNodes:
                  type: integer
                  description: Nodes that serve.
                  minimum: 0
                selector:
                  type: string
                  description: Label selector of the pods, for the scale subresource.
                quorum:
                  type: string
                  description: N/R/W.
                version:
                  type: string
                  description: Software version of the nodes. During an update there are several.
                volumeSize:
                  type: string
                  description: Size of the largest volume now.
                  maxLength: 32
                endpoint:
                  type: string
                  description: Where clients inside the cluster connect.
                ring:
                  type: object
                  description: The ring that the nodes serve.
                  properties:
                    epoch:
                      type: integer
                      description: Its number. 0 if there is no ring yet.
                      minimum: 0
                    hash:
                      type: string
                      description: Digest of the ring document.
                    members:
                      type: integer
                      description: Its members.
                      minimum: 0
                backup:
                  type: object
                  description: The latest backup that succeeded.
                  required:
                    - last
                    - id
                    - complete
                    - keys
                    - bytes
                  properties:
                    last:
                      type: string
                      description: When it ended.
                      format: date-time
                    id:
                      type: string
                      description: Its name, for dynamokv restore.
                    complete:
                      type: boolean
                      description: Whether it has every write that was acknowledged before.
                    keys:
                      type: integer
                      description: Its keys.
                      minimum: 0
                    bytes:
                      type: integer
                      description: Its size as stored.
                      minimum: 0
                      format: int64
                operation:
                  type: object
                  description: What the operator does now.
                  required:
                    - type
                  properties:
                    type:
                      type: string
                      description: Formation, Rollout, ScaleUp, ScaleDown, Replace, Cancel, Return or VolumeResize.
                    node:
                      type: string
                      description: The pod that it is about.
                    phase:
                      type: string
                      description: Its phase, for example transfer, flipped, handover, pods or volume.
                    message:
                      type: string
                      description: Its progress.
                nodes:
                  type: array
                  description: The nodes, by pod.
                  maxItems: 200
                  items:
                    type: object
                    description: One node and its pod.
                    required:
                      - pod
                      - state
                      - ready
                    properties:
                      pod:
                        type: string
                        description: Name of its pod.
                      id:
                        type: string
                        description: 'Its id: a UUID kept on its volume.'
                      zone:
                        type: string
                        description: Its zone.
                      host:
                        type: string
                        description: The Kubernetes host that its pod runs on.
                      state:
                        type: string
                        description: What the node says about itself, or why it does not answer.
                      ready:
                        type: boolean
                        description: Whether the Service sends clients to it.
                      member:
                        type: boolean
                        description: Whether it is a member of the ring.
                      version:
                        type: string
                        description: Software version.
                      hintsPending:
                        type: integer
                        description: Writes that it keeps for other nodes, which missed them.
                        minimum: 0
                      upToDate:
                        type: boolean
                        description: Whether its pod is as the spec asks.
                  x-kubernetes-list-type: map
                  x-kubernetes-list-map-keys:
                    - pod
                conditions:
                  type: array
                  description: The aspects of the cluster's state.
                  maxItems: 32
                  items:
                    type: object
                    description: One aspect of the cluster's state.
                    required:
                      - type
                      - status
                      - reason
                      - message
                      - lastTransitionTime
                    properties:
                      type:
                        type: string
                        description: Which aspect.
                        maxLength: 316
                      status:
                        type: string
                        description: Whether it holds.
                        enum:
                          - 'True'
                          - 'False'
                          - Unknown
                      observedGeneration:
                        type: integer
                        description: The generation of the spec that it is about.
                        minimum: 0
                      lastTransitionTime:
                        type: string
                        description: When the status changed last.
                        format: date-time
                      reason:
                        type: string
                        description: Why, as one word.
                        maxLength: 1024
                        minLength: 1
                      message:
                        type: string
                        description: What is wrong, and what to do.
                        maxLength: 32768
                  x-kubernetes-list-type: map
                  x-kubernetes-list-map-keys:
                    - type
          x-kubernetes-validations:
            - rule: '!has(self.spec.zones) || self.spec.zones.all(zone, self.metadata.name.size() + 1 + zone.size() <= 52)'
              message: >-
                metadata.name and the longest zone have more than 51 characters together, which is too long for a pod.
                Choose a shorter name
            - rule: >-
                !has(self.status) || !has(self.status.volumeSize) || (has(self.spec.storage.className) ==
                has(oldSelf.spec.storage.className) && (!has(self.spec.storage.className) || self.spec.storage.className
                == oldSelf.spec.storage.className))
              message: storage.className cannot be changed, because volumes cannot move to another class. Create a new cluster
            - rule: >-
                !has(self.status) || !has(self.status.volumeSize) || !isQuantity(self.spec.storage.size) ||
                !isQuantity(oldSelf.spec.storage.size) ||
                quantity(self.spec.storage.size).compareTo(quantity(oldSelf.spec.storage.size)) >= 0 ||
                (isQuantity(self.status.volumeSize) &&
                quantity(self.spec.storage.size).compareTo(quantity(self.status.volumeSize)) > 0)
              message: >-
                storage.size cannot shrink, because volumes only grow. Use a size above status.volumeSize, which the
                volumes have now
