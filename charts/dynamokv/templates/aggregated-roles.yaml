{{- if ternary .Values.aggregateRoles .Values.crds.install (kindIs "bool" .Values.aggregateRoles) }}
# Kubernetes adds these rules to its built-in roles.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: {{ include "dynamokv.name" . }}-view
  labels: {{- include "dynamokv.labels" . | nindent 4 }}
    rbac.authorization.k8s.io/aggregate-to-view: "true"
    rbac.authorization.k8s.io/aggregate-to-edit: "true"
    rbac.authorization.k8s.io/aggregate-to-admin: "true"
rules:
  - apiGroups: [dynamokv.io]
    resources: [dynamoclusters, dynamousers, dynamobuckets, dynamorestores]
    verbs: [get, list, watch]
  - apiGroups: [dynamokv.io]
    resources: [dynamoclusters/scale, dynamoclusters/status, dynamousers/status, dynamobuckets/status, dynamorestores/status]
    verbs: [get]
---
# Creating these resources is equivalent to creating pods, which the roles edit and admin already allow.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: {{ include "dynamokv.name" . }}-edit
  labels: {{- include "dynamokv.labels" . | nindent 4 }}
    rbac.authorization.k8s.io/aggregate-to-edit: "true"
    rbac.authorization.k8s.io/aggregate-to-admin: "true"
rules:
  - apiGroups: [dynamokv.io]
    resources: [dynamoclusters, dynamousers, dynamobuckets, dynamorestores]
    verbs: [create, update, patch, delete, deletecollection]
  - apiGroups: [dynamokv.io]
    resources: [dynamoclusters/scale]
    verbs: [update, patch]
{{- end }}
