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
