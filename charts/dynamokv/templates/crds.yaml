{{- if .Values.crds.install }}
{{ .Files.Get "files/dynamoclusters.yaml" }}
---
{{ .Files.Get "files/dynamousers.yaml" }}
---
{{ .Files.Get "files/dynamobuckets.yaml" }}
---
{{ .Files.Get "files/dynamorestores.yaml" }}
{{- end }}
