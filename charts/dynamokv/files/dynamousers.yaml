# Made of operator/api by `npm run crds`; do not edit.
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
    - name: v1alpha1
      served: true
      storage: true
      subresources:
        status: {}
      additionalPrinterColumns:
        - name: Cluster
          type: string
          jsonPath: .spec.cluster.name
          description: The cluster that it is for
        - name: Secret
          type: string
          jsonPath: .status.binding.name
          description: The Secret for applications
        - name: Ready
          type: string
          jsonPath: .status.conditions[?(@.type=='Ready')].status
          description: Whether it can be used
        - name: Age
          type: date
          jsonPath: .metadata.creationTimestamp
          description: Since it was created
        - name: Message
          type: string
          jsonPath: .status.conditions[?(@.type=='Ready')].message
          description: What to do
      schema:
        openAPIV3Schema:
          type: object
          description: A user of a DynamoCluster, and a Secret with its password for applications.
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
              description: What the user may do.
              required:
                - cluster
              properties:
                cluster:
                  type: object
                  description: 'The DynamoCluster that the user is for. Cannot be changed: make another DynamoUser.'
                  required:
                    - name
                  properties:
                    name:
                      type: string
                      description: Its name.
                      minLength: 1
                      maxLength: 40
                    namespace:
                      type: string
                      description: Its namespace. If missing, that of the DynamoUser.
                      minLength: 1
                      maxLength: 63
                  x-kubernetes-validations:
                    - rule: self == oldSelf
                      message: spec.cluster cannot be changed, because the Secret has its address. Make another DynamoUser
                buckets:
                  type: array
                  description: The buckets that the user may use.
                  minItems: 1
                  maxItems: 256
                  items:
                    type: object
                    description: A bucket, or several whose names begin alike.
                    required:
                      - name
                      - can
                    properties:
                      name:
                        type: string
                        description: Name of a bucket, or the beginning of names before one final `*`.
                        minLength: 1
                        maxLength: 255
                        pattern: ^[^*]*[*]?$
                        x-kubernetes-validations:
                          - rule: size(bytes(self)) <= 255
                            message: a bucket's name has at most 255 bytes. Shorten it
                      can:
                        type: array
                        description: What the user may do there.
                        minItems: 1
                        maxItems: 2
                        items:
                          type: string
                          enum:
                            - read
                            - write
                        x-kubernetes-list-type: set
                  x-kubernetes-list-type: map
                  x-kubernetes-list-map-keys:
                    - name
                redis:
                  type: object
                  description: 'Instead of `buckets`: the user is for a Redis client. The Secret then has a URL for it.'
                  required:
                    - database
                  properties:
                    database:
                      type: integer
                      description: The database that the client may use. It is the bucket `redis.N`.
                      minimum: 0
                      maximum: 15
              x-kubernetes-validations:
                - rule: has(self.buckets) != has(self.redis)
                  message: give either spec.buckets or spec.redis
                - rule: has(self.redis) == has(oldSelf.redis) && (!has(self.redis) || self.redis == oldSelf.redis)
                  message: spec.redis cannot be changed, because the Secret has it. Make another DynamoUser
            status:
              type: object
              description: What the operator reports.
              default:
                conditions:
                  - type: Ready
                    status: Unknown
                    reason: WaitingForOperator
                    message: >-
                      no operator has looked at this user yet. Check that it runs: kubectl get pods --all-namespaces -l
                      app.kubernetes.io/name=dynamokv,app.kubernetes.io/component=operator
                    lastTransitionTime: '1970-01-01T00:00:00Z'
              properties:
                observedGeneration:
                  type: integer
                  description: The generation of the spec that it is about.
                username:
                  type: string
                  description: The name with which clients sign in.
                binding:
                  type: object
                  description: As the service-binding specification has it.
                  properties:
                    name:
                      type: string
                      description: Name of the Secret for applications.
                conditions:
                  type: array
                  description: Whether applications can use the Secret.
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
