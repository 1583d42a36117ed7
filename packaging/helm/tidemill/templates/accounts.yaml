{{- /* The service accounts of the servers and of the setup Job. */ -}}
{{- $name := include "tidemill.name" . -}}
{{- if not .Values.serviceAccount.existingName }}
apiVersion: v1
kind: ServiceAccount
{{ include "tidemill.metadata" (list . "servers" "") }}
  {{- with .Values.serviceAccount.annotations }}
  annotations: {{ toJson . }}
  {{- end }}
{{- end }}
{{- if not .Values.existingSecrets.admin }}
{{- $metadata := include "tidemill.metadata" (list . "setup" "-setup") }}
---
apiVersion: v1
kind: ServiceAccount
{{ $metadata }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
{{ $metadata }}
rules:
  # Kubernetes cannot restrict creation to names.
  - {apiGroups: [""], resources: [secrets], verbs: [create]}
  - {apiGroups: [""], resources: [secrets], verbs: [get, patch], resourceNames: [{{ $name }}-coordinator]}
  - {apiGroups: [""], resources: [secrets], verbs: [get], resourceNames: [{{ $name }}-taskmanager, {{ $name }}-admin]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
{{ $metadata }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ $name }}-setup}
subjects: [{kind: ServiceAccount, name: {{ $name }}-setup, namespace: {{ .Release.Namespace | quote }}}]
{{- end }}
{{- $zones := include "tidemill.zones" . | fromJson }}
{{- if and $zones.names $zones.createClusterRole }}
{{- /* These names are shared by all namespaces. */}}
{{- $reader := print $name ":" .Release.Namespace ":read-zone" }}
{{- $metadata := dict "name" $reader "labels" (include "tidemill.labels" (list . "coordinator") | fromYaml) }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata: {{ toJson $metadata }}
rules: [{apiGroups: [""], resources: [nodes], verbs: [get]}]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata: {{ toJson $metadata }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: {{ quote $reader }}}
subjects: [{kind: ServiceAccount, name: {{ include "tidemill.serviceAccount" . }}, namespace: {{ .Release.Namespace | quote }}}]
{{- end }}
