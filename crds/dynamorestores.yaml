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
