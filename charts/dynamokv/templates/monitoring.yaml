{{- if .Values.monitoring.enabled }}
{{- $labels := merge (dict) .Values.monitoring.labels (include "dynamokv.labels" . | fromYaml) }}
{{- $groups := (.Files.Get "files/alerts.yaml" | fromYaml).groups }}
{{- with .Values.monitoring.runbookUrl }}
{{- range $group := $groups }}{{ range $group.rules }}
{{- $_ := set .annotations "runbook_url" (printf "%s#%s" $.Values.monitoring.runbookUrl .labels.code) }}
{{- end }}{{ end }}
{{- end -}}
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: {{ include "dynamokv.name" . }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- toYaml $labels | nindent 4 }}
spec:
  selector:
    matchLabels:
      app.kubernetes.io/name: dynamokv
  namespaceSelector:
    {{- with include "dynamokv.watchNamespaces" . }}
    matchNames: {{ append (splitList "," .) $.Release.Namespace | uniq | toJson }}
    {{- else }}
    any: true
    {{- end }}
  podMetricsEndpoints:
    # The nodes.
    - port: probes
      relabelings:
        - sourceLabels: [__meta_kubernetes_pod_label_dynamokv_io_cluster]
          targetLabel: cluster
        # The default is the pod's IP address, which means nothing in a legend and changes with every restart.
        - sourceLabels: [__meta_kubernetes_pod_name]
          targetLabel: instance
    # The operator, whose condition metrics carry their own namespace and cluster labels.
    - port: health
      honorLabels: true
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: {{ include "dynamokv.name" . }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- toYaml $labels | nindent 4 }}
spec:
  groups: {{- toYaml $groups | nindent 4 }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "dynamokv.name" . }}-dashboard
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- toYaml (merge (dict "grafana_dashboard" "1") $labels) | nindent 4 }}
data:
  dynamokv.json: {{ .Files.Get "files/dashboard.json" | toJson }}
{{- end }}
