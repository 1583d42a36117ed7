{{- /* The coordinators. A token from enrol-coordinator.sh takes the place of the Secret's keys. */ -}}
{{- $own := .Values.coordinator -}}
{{- $start := `join=/var/lib/tidemill/join.token
[ -s $join ] || join=/keys/coordinator.join
exec tidemill-coordinator -Dsecurity.join-file=$join "$@"` -}}
{{- $zoned := dict -}}
{{- if (include "tidemill.zones" . | fromJson).names -}}
{{- $own = include "tidemill.spreadCoordinators" . | fromJson -}}
{{- $start = print "read -r zone </tmp/zone || exit\n" $start " -Dcoordinator.zone=$zone" -}}
{{- $_ := set $zoned "initContainer" (include "tidemill.zoneReader" . | fromYaml) -}}
{{- $_ := set $zoned "volumes" (list (include "tidemill.zoneReaderVolume" . | fromYaml)) -}}
{{- end -}}
apiVersion: apps/v1
kind: StatefulSet
{{ include "tidemill.metadata" (list . "coordinator" "-coordinator") }}
spec:
  replicas: {{ int $own.replicas }}
  serviceName: {{ include "tidemill.name" . }}-coordinator
  # No coordinator is ready before a majority runs.
  podManagementPolicy: Parallel
  selector:
    matchLabels: {{- include "tidemill.selector" (list . "coordinator") | nindent 6 }}
  template:
    {{- include "tidemill.serverPod" (dict
      "root" .
      "role" "coordinator"
      "own" $own
      "initContainer" $zoned.initContainer
      "volumes" $zoned.volumes
      "command" (list "sh" "-c" $start "sh")
      "ports" (dict "client" 6123 "raft" 6124 "admin" 8081)
      "graceSeconds" 60
      "antiAffinity" $own.antiAffinity
      "env" (list (dict "name" "POD_HOST" "value" (print "$(POD_NAME)." (include "tidemill.coordinatorDomain" .))))
    ) | nindent 4 }}
  volumeClaimTemplates:
    - apiVersion: v1
      kind: PersistentVolumeClaim
      metadata:
        name: data
        annotations:
          # Claim templates are immutable, so Kubernetes refuses other members even without Helm's check.
          tidemill/members: {{ include "tidemill.coordinators" (list . 6124) | quote }}
          tidemill/storage: {{ toJson $own.storage | quote }}
      spec:
        accessModes: [ReadWriteOnce]
        resources: {requests: {storage: {{ $own.storage.size }}}}
        {{- with $own.storage.className }}
        storageClassName: {{ quote . }}
        {{- end }}
