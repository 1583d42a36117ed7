{{- /* The task managers: one Deployment, or one for each zone. Each task manager drains itself at SIGTERM. */ -}}
{{- $zones := include "tidemill.zones" . | fromJson -}}
{{- range $zone := $zones.names | default (list "") }}
{{- $own := deepCopy $.Values.taskmanager }}
{{- $suffix := "-taskmanager" }}
{{- if $zone }}
{{- $suffix = print $suffix (include "tidemill.zoneSuffix" $zone) }}
{{- $_ := set $own "podLabels" (set ($own.podLabels | default dict) "tidemill/zone" $zone) }}
{{- $_ := set $own "nodeSelector" (set ($own.nodeSelector | default dict) $zones.topologyKey $zone) }}
{{- end }}
---
apiVersion: apps/v1
kind: Deployment
{{ include "tidemill.metadata" (list $ "taskmanager" $suffix) }}
    {{- with $zone }}
    tidemill/zone: {{ quote . }}
    {{- end }}
spec:
  {{- if not $own.autoscaled }}
  replicas: {{ int $own.replicas }}
  {{- end }}
  # A new pod registers before an old pod stops, so jobs always have slots to move to.
  strategy: {type: RollingUpdate, rollingUpdate: {maxSurge: 1, maxUnavailable: 0}}
  minReadySeconds: 5
  selector:
    matchLabels: {{- include "tidemill.selector" (list $ "taskmanager") | nindent 6 }}
      {{- with $zone }}
      tidemill/zone: {{ quote . }}
      {{- end }}
  template:
    {{- include "tidemill.serverPod" (dict
      "root" $
      "role" "taskmanager"
      "own" $own
      "zone" $zone
      "command" (list "tidemill-taskmanager")
      "ports" (dict "data" 6121 "admin" 8082)
      "graceSeconds" (add $own.drainSeconds 60)
      "antiAffinity" "preferred"
      "volumes" (list (set ($own.dataVolume | default (dict "emptyDir" dict) | deepCopy) "name" "data"))
    ) | nindent 4 }}
{{- end }}
