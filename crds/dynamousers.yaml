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
