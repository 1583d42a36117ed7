{{- /* The task managers. Each drains itself at SIGTERM. */ -}}
{{- $own := .Values.taskmanager -}}
apiVersion: apps/v1
kind: Deployment
{{ include "tidemill.metadata" (list . "taskmanager" "-taskmanager") }}
spec:
  {{- if not $own.autoscaled }}
  replicas: {{ int $own.replicas }}
  {{- end }}
  # A new pod registers before an old pod stops, so jobs always have slots to move to.
  strategy: {type: RollingUpdate, rollingUpdate: {maxSurge: 1, maxUnavailable: 0}}
  minReadySeconds: 5
  selector:
    matchLabels: {{- include "tidemill.selector" (list . "taskmanager") | nindent 6 }}
  template:
    {{- include "tidemill.serverPod" (dict
      "root" .
      "role" "taskmanager"
      "command" (list "tidemill-taskmanager")
      "ports" (dict "data" 6121 "admin" 8082)
      "graceSeconds" (add $own.drainSeconds 60)
      "antiAffinity" "preferred"
      "volumes" (list (set ($own.dataVolume | default (dict "emptyDir" dict) | deepCopy) "name" "data"))
    ) | nindent 4 }}
