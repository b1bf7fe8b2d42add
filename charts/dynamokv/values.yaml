# The operator's image. Nodes also use it, unless their DynamoCluster specifies a different one.
image:
  # Defaults to the release's repository. In a checkout, set it to the one that `make image IMAGE=…` pushed to.
  repository: ""
  # Defaults to the release's version or, in a checkout, to the tag that `make image` last pushed.
  tag: ""
  # An image digest (sha256:…). Takes precedence over the tag.
  digest: ""
  pullPolicy: IfNotPresent
imagePullSecrets: []

# The namespaces in which the operator manages its resources, including those with only users and buckets. They must
# exist. It gets a Role in each and no cluster-wide permissions. If empty, it manages all namespaces except its own.
watchNamespaces: []

# Number of operator replicas. One is elected leader and the others are on standby.
replicas: 1

crds:
  # The CRDs are retained when the chart is uninstalled, because deleting them would delete every DynamoCluster.
  install: true

# Whether to add the DynamoKV resources to the built-in roles view, edit and admin. Defaults to crds.install.
aggregateRoles: null

serviceAccount:
  # The name of an existing ServiceAccount for the operator. If empty, the chart creates one.
  existing: ""
  # Annotations of the ServiceAccount that the chart creates.
  annotations: {}

# error, warn, info or debug
logLevel: info
# The operator uses 150 to 200 MiB with up to ten clusters.
resources:
  requests:
    cpu: 100m
    memory: 256Mi
  limits:
    memory: 384Mi
nodeSelector: {}
tolerations: []
affinity: {}
priorityClassName: ""
podLabels: {}
podAnnotations: {}
# Each field overrides the same field of the defaults, which meet the restricted Pod Security Standard.
podSecurityContext: {}
securityContext: {}
# Additional environment variables, as in a container spec.
extraEnv: []

# Adds a PodMonitor, alerts and a Grafana dashboard. The first two require the Prometheus Operator.
monitoring:
  enabled: false
  # Extra labels for these objects, to match the selectors of your Prometheus or Grafana.
  labels: {}
  # NetworkPolicy peers that may scrape the nodes, in addition to each cluster's own namespace. If this is empty and
  # monitoring is enabled, pods with the label app.kubernetes.io/name=prometheus in any namespace may.
  from: []
  # The URL at which you host docs/how-to/troubleshooting.md. If set, each alert links to its section.
  runbookUrl: ""
