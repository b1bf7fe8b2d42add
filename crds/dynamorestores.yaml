# Made of operator/api by `npm run crds`; do not edit.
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
    - name: v1alpha1
      served: true
      storage: true
      subresources:
        status: {}
      additionalPrinterColumns:
        - name: Cluster
          type: string
          jsonPath: .spec.cluster
          description: The cluster that gets the keys
        - name: Status
          type: string
          jsonPath: .status.phase
          description: How far it is
        - name: Keys
          type: integer
          jsonPath: .status.keys
          description: Keys that it wrote
        - name: Age
          type: date
          jsonPath: .metadata.creationTimestamp
          description: Since it was created
        - name: Message
          type: string
          jsonPath: .status.message
          description: What happens now, or what to do
      schema:
        openAPIV3Schema:
          type: object
          description: Writes the keys of a backup into a living DynamoCluster, once.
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
              description: 'What to restore, and where. It cannot be changed: make another DynamoRestore.'
              required:
                - cluster
              properties:
                cluster:
                  type: string
                  description: The DynamoCluster that gets the keys. It is in the same namespace.
                  minLength: 1
                  maxLength: 40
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
                        Secret with AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY. Leave it out if serviceAccountName has
                        the rights.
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
                    Secret with the private key of an encrypted backup, in `backup.key`. Delete it when the restore has
                    ended.
                  minLength: 1
                  maxLength: 253
                serviceAccountName:
                  type: string
                  description: >-
                    ServiceAccount of the Job, for clouds that give pods rights by it. By default that of the nodes,
                    which has none.
                  minLength: 1
                  maxLength: 253
                buckets:
                  type: array
                  description: Restores only these buckets. If missing, all.
                  minItems: 1
                  maxItems: 64
                  items:
                    type: string
                    minLength: 1
                    maxLength: 256
                  x-kubernetes-list-type: set
                mode:
                  type: string
                  description: >-
                    Missing: writes only keys that the cluster does not know. Replace: also gives changed and deleted
                    keys the values of the backup.
                  enum:
                    - Missing
                    - Replace
                  default: Missing
              x-kubernetes-validations:
                - rule: '!has(self.s3) || !has(self.volumeClaim)'
                  message: spec has both s3 and volumeClaim. Name one, or none to use the place of the cluster's backups
                - rule: self == oldSelf
                  message: a restore cannot be changed. Make another DynamoRestore
            status:
              type: object
              description: What became of it.
              default:
                conditions:
                  - type: Ready
                    status: Unknown
                    reason: WaitingForOperator
                    message: >-
                      no operator has looked at this restore yet. Check that it runs: kubectl get pods --all-namespaces
                      -l app.kubernetes.io/name=dynamokv,app.kubernetes.io/component=operator
                    lastTransitionTime: '1970-01-01T00:00:00Z'
              properties:
                phase:
                  type: string
                  description: Pending, Running, Succeeded or Failed. The last two are final.
                  enum:
                    - Pending
                    - Running
                    - Succeeded
                    - Failed
                message:
                  type: string
                  description: What happens now, or what to do.
                  maxLength: 32768
                backup:
                  type: string
                  description: Id of the backup.
                keys:
                  type: integer
                  description: Keys that it wrote.
                  minimum: 0
                unchanged:
                  type: integer
                  description: Keys that stayed as they were.
                  minimum: 0
                started:
                  type: string
                  description: When its Job was made.
                  format: date-time
                ended:
                  type: string
                  description: When its Job ended.
                  format: date-time
                conditions:
                  type: array
                  description: 'Succeeded: for `kubectl wait`. Ready says the same, for Flux and Helm.'
                  maxItems: 8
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
