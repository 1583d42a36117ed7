{{/* Names, labels and addresses. */}}

{{/* The prefix of all names. It has at most 40 characters, since a StatefulSet's name may have 52. */}}
{{- define "tidemill.name" -}}
{{- $name := ternary .Release.Name (print "tidemill-" .Release.Name) (hasPrefix "tidemill" .Release.Name) -}}
{{- if or (gt (len $name) 40) (contains "." $name) -}}
{{- $name = print ($name | replace "." "-" | trunc 33) "-" (sha256sum $name | trunc 6) -}}
{{- end -}}
{{- $name -}}
{{- end -}}

{{/* Takes the root and a component, as do the next two. */}}
{{- define "tidemill.selector" -}}
tidemill/cluster: {{ include "tidemill.name" (first .) }}
app.kubernetes.io/component: {{ last . }}
{{- end -}}

{{- define "tidemill.labels" -}}
{{ include "tidemill.selector" . }}
app.kubernetes.io/name: tidemill
app.kubernetes.io/instance: {{ (first .).Release.Name | quote }}
{{- end -}}

{{- define "tidemill.secret" -}}
{{- get (first .).Values.existingSecrets (last .) | default (print (include "tidemill.name" (first .)) "-" (last .)) | quote -}}
{{- end -}}

{{/* Takes the root, a component, and the name's suffix. Ends with the labels. */}}
{{- define "tidemill.metadata" -}}
metadata:
  name: {{ include "tidemill.name" (first .) }}{{ last . }}
  namespace: {{ (first .).Release.Namespace | quote }}
  labels: {{- include "tidemill.labels" (initial .) | nindent 4 }}
{{- end -}}

{{- define "tidemill.serviceAccount" -}}
{{- .Values.serviceAccount.existingName | default (include "tidemill.name" .) | quote -}}
{{- end -}}

{{- define "tidemill.serviceHost" -}}
{{ include "tidemill.name" . }}.{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain }}
{{- end -}}

{{- define "tidemill.coordinatorDomain" -}}
{{ include "tidemill.name" . }}-coordinator.{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain }}
{{- end -}}

{{/* All coordinators' addresses. Takes the root and a port. */}}
{{- define "tidemill.coordinators" -}}
{{- $root := first . -}}
{{- range until (int $root.Values.coordinator.replicas) -}}
{{ if . }},{{ end }}{{ include "tidemill.name" $root }}-coordinator-{{ . }}.{{ include "tidemill.coordinatorDomain" $root }}:{{ last $ }}
{{- end -}}
{{- end -}}
