{{- define "dynamokv.name" -}}
{{- printf "%s-operator" .Release.Name | trunc 63 | trimSuffix "-" -}}
{{- end -}}

{{- define "dynamokv.image" -}}
{{- $repository := required "image.repository is required because DynamoKV is not published to a public registry. Build the image and push it to your own registry: make image IMAGE=registry.example.com/team/dynamokv. Then add --set image.repository=registry.example.com/team/dynamokv" .Values.image.repository -}}
{{- if .Values.image.digest -}}
{{ $repository }}@{{ .Values.image.digest }}
{{- else -}}
{{ $repository }}:{{ .Values.image.tag | default .Chart.AppVersion }}
{{- end -}}
{{- end -}}

{{- define "dynamokv.selector" -}}
app.kubernetes.io/name: dynamokv
app.kubernetes.io/instance: {{ .Release.Name | quote }}
app.kubernetes.io/component: operator
{{- end -}}

{{- define "dynamokv.labels" -}}
{{ include "dynamokv.selector" . }}
app.kubernetes.io/managed-by: {{ .Release.Service }}
app.kubernetes.io/version: {{ .Chart.AppVersion | quote }}
helm.sh/chart: {{ printf "%s-%s" .Chart.Name .Chart.Version }}
{{- end -}}
