{{- /*
`helm upgrade --reuse-values` replaces values.yaml with the values of the previous release. Templates must therefore
work without the values that were added since, and contain the defaults of those themselves.
*/ -}}

{{- define "dynamokv.name" -}}
{{- printf "%s-operator" .Release.Name | trunc 63 | trimSuffix "-" -}}
{{- end -}}

{{- define "dynamokv.serviceAccount" -}}
{{- .Values.serviceAccount.existing | default (include "dynamokv.name" .) -}}
{{- end -}}

{{- /* A comma-separated list, or nothing for all namespaces. */ -}}
{{- define "dynamokv.watchNamespaces" -}}
{{ join "," .Values.watchNamespaces }}
{{- end -}}

{{- /*
The default image is in a file, written by `make release` or `make image`. As a value, it would be kept by
`helm upgrade --reuse-values`, and the upgrade would change nothing.
*/ -}}
{{- define "dynamokv.image" -}}
{{- $released := .Files.Get "release-repository" | trim -}}
{{- $repository := required "image.repository is required because this chart is not from a release. Build the image and push it to your own registry: make image IMAGE=registry.example.com/team/dynamokv. Then add --set image.repository=registry.example.com/team/dynamokv" (.Values.image.repository | default $released) -}}
{{- if .Values.image.digest -}}
{{ $repository }}@{{ .Values.image.digest }}
{{- else -}}
{{- $pushed := .Files.Get "last-image" | trim -}}
{{- $prefix := printf "%s:" $repository -}}
{{- $tag := .Values.image.tag | default (ternary (trimPrefix $prefix $pushed) "" (hasPrefix $prefix $pushed)) | default (and $released .Chart.AppVersion) -}}
{{ $prefix }}{{ required (printf "image.tag or image.digest is required. Run make image IMAGE=%s, or add --set-string image.tag=TAG with the tag that it printed" $repository) $tag }}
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
{{- end -}}
