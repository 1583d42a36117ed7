{{- /* Evictions take one pod of each role at a time, in all zones together: a job and its mirror are in different zones. */ -}}
{{- range list "coordinator" "taskmanager" }}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
{{ include "tidemill.metadata" (list $ . (print "-" .)) }}
spec:
  maxUnavailable: 1
  # Otherwise two unready pods would block the drain of their nodes.
  unhealthyPodEvictionPolicy: AlwaysAllow
  selector:
    matchLabels: {{- include "tidemill.selector" (list $ .) | nindent 6 }}
{{- end }}
