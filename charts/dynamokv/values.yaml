# The operator's image. Nodes also use it, unless their DynamoCluster specifies a different one.
image:
  # Required. `make image IMAGE=…` builds the image and pushes it to this repository.
  repository: ""
  # Defaults to the chart's appVersion.
  tag: ""
  # An image digest (sha256:…). Takes precedence over the tag.
  digest: ""
  pullPolicy: IfNotPresent
imagePullSecrets: []

# cluster: the operator manages DynamoClusters in all namespaces.
# namespace: it manages only those in its own namespace and has no permissions elsewhere.
scope: cluster

# Number of operator replicas. One is elected leader and the others are on standby.
replicas: 1

crds:
  # The CRDs are retained when the chart is uninstalled, because deleting them would delete every DynamoCluster.
  install: true

# error, warn, info or debug
logLevel: info
resources:
  requests:
    cpu: 20m
    memory: 128Mi
  limits:
    memory: 256Mi
nodeSelector: {}
tolerations: []
affinity: {}
podAnnotations: {}

# Adds a PodMonitor, alerts and a Grafana dashboard. The first two require the Prometheus Operator.
monitoring:
  enabled: false
  # Extra labels for these objects, to match the selectors of your Prometheus or Grafana.
  labels: {}
  # The URL at which you host docs/how-to/troubleshooting.md. If set, each alert links to its section.
  runbookUrl: ""
