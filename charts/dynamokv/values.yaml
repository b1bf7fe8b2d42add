# The operator's image. Nodes run it too, unless a DynamoCluster names another.
image:
  # Required. `make image IMAGE=…` builds the image and pushes it there.
  repository: ""
  # If empty, the chart's appVersion is used.
  tag: ""
  # Replaces the tag: sha256:…
  digest: ""
  pullPolicy: IfNotPresent
imagePullSecrets: []

# cluster: the operator manages the DynamoClusters of all namespaces.
# namespace: it manages only those of its own namespace, and has no rights elsewhere.
scope: cluster

# Number of operators. One leads, the others wait.
replicas: 1

crds:
  # The CRD stays when you uninstall the chart. If it were deleted, Kubernetes would delete every DynamoCluster.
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

# Adds a PodMonitor, alerts and a Grafana dashboard. The first two need the Prometheus operator.
monitoring:
  enabled: false
  # For a Prometheus or Grafana that selects by labels what it reads.
  labels: {}
  # Where your people read docs/how-to/troubleshooting.md. Each alert then links to its heading.
  runbookUrl: ""
