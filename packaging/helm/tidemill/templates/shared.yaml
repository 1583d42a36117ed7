{{- if .Values.shared.size -}}
# The volume for checkpoints, which outlives the release.
apiVersion: v1
kind: PersistentVolumeClaim
{{ include "tidemill.metadata" (list . "shared" "-shared") }}
  annotations: {helm.sh/resource-policy: keep}
spec:
  accessModes: [ReadWriteMany]
  resources: {requests: {storage: {{ .Values.shared.size }}}}
  {{- with .Values.shared.className }}
  storageClassName: {{ quote . }}
  {{- end }}
{{- end }}
