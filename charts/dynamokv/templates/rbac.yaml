{{- $name := include "dynamokv.name" . }}
{{- $account := include "dynamokv.serviceAccount" . }}
{{- range $namespace := include "dynamokv.watchNamespaces" . | splitList "," }}
{{- $clusterScoped := eq $namespace "" }}
---
# Permissions to manage clusters. docs/security.md#the-operator describes what they amount to.
apiVersion: rbac.authorization.k8s.io/v1
kind: {{ ternary "ClusterRole" "Role" $clusterScoped }}
metadata:
  name: {{ $name | quote }}
  {{- if not $clusterScoped }}
  namespace: {{ quote $namespace }}
  {{- end }}
  labels: {{- include "dynamokv.labels" $ | nindent 4 }}
rules:
  - apiGroups: [dynamokv.io]
    resources: [dynamoclusters, dynamousers, dynamobuckets]
    verbs: [get, list, watch]
  - apiGroups: [dynamokv.io]
    # The operator creates one for a new cluster with `restoreFrom`, and recreates it if that field is corrected.
    resources: [dynamorestores]
    verbs: [get, list, watch, create, delete]
  - apiGroups: [dynamokv.io]
    resources: [dynamoclusters/status, dynamousers/status, dynamobuckets/status, dynamorestores/status]
    verbs: [patch]
  - apiGroups: [dynamokv.io]
    # Required to set blockOwnerDeletion if the OwnerReferencesPermissionEnforcement admission plugin is enabled.
    resources: [dynamoclusters/finalizers, dynamousers/finalizers, dynamorestores/finalizers]
    verbs: [update]
  - apiGroups: [apps]
    resources: [statefulsets]
    verbs: [get, list, watch, create, patch, delete]
  - apiGroups: [""]
    resources: [pods]
    verbs: [get, list, watch, delete]
  - apiGroups: [""]
    # For the progress of restores.
    resources: [pods/log]
    verbs: [get]
  - apiGroups: [""]
    resources: [pods/eviction]
    verbs: [create]
  - apiGroups: [""]
    resources: [persistentvolumeclaims]
    verbs: [get, list, watch, patch, delete]
  {{- if $clusterScoped }}
  - apiGroups: [""]
    # Used to detect that the host of a lost volume has been permanently removed.
    resources: [persistentvolumes]
    verbs: [get]
  - apiGroups: [""]
    resources: [nodes]
    verbs: [list]
  - apiGroups: [storage.k8s.io]
    # Used to check that a class exists before a volume is replaced with one of that class.
    resources: [storageclasses]
    verbs: [get]
  {{- end }}
  - apiGroups: [""]
    resources: [services, configmaps, serviceaccounts]
    verbs: [get, list, watch, create, patch]
  - apiGroups: [""]
    # No list or watch, which would reveal every Secret. Patch distributes a new CA.
    resources: [secrets]
    verbs: [get, create, patch]
  - apiGroups: [policy]
    resources: [poddisruptionbudgets]
    verbs: [get, list, watch, create, patch, delete]
  - apiGroups: [batch]
    resources: [cronjobs]
    verbs: [get, list, watch, create, patch, delete]
  - apiGroups: [networking.k8s.io]
    resources: [networkpolicies]
    verbs: [get, list, watch, create, patch, delete]
  - apiGroups: [batch]
    # For restores.
    resources: [jobs]
    verbs: [get, list, watch, create]
  - apiGroups: [events.k8s.io]
    resources: [events]
    verbs: [list, create]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: {{ ternary "ClusterRoleBinding" "RoleBinding" $clusterScoped }}
metadata:
  name: {{ $name | quote }}
  {{- if not $clusterScoped }}
  namespace: {{ quote $namespace }}
  {{- end }}
  labels: {{- include "dynamokv.labels" $ | nindent 4 }}
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: {{ ternary "ClusterRole" "Role" $clusterScoped }}
  name: {{ $name | quote }}
subjects:
  - kind: ServiceAccount
    name: {{ $account | quote }}
    namespace: {{ $.Release.Namespace | quote }}
{{- end }}
---
# Permissions for leader election.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: {{ $name }}-lease
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "dynamokv.labels" . | nindent 4 }}
rules:
  - apiGroups: [coordination.k8s.io]
    resources: [leases]
    verbs: [create]
  - apiGroups: [coordination.k8s.io]
    resources: [leases]
    resourceNames: [dynamokv-operator]
    verbs: [get, update]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: {{ $name }}-lease
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "dynamokv.labels" . | nindent 4 }}
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: {{ $name }}-lease
subjects:
  - kind: ServiceAccount
    name: {{ $account | quote }}
    namespace: {{ .Release.Namespace | quote }}
