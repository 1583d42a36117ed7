{{- /*
The Job that creates the keys and initializes the cluster.
It is no hook: with --wait, a post-install hook would wait for coordinators that wait for the hook.
*/ -}}
{{- define "tidemill.setupContainer" -}}
{{- include "tidemill.containerBasics" (list (first .) "") }}
resources: {requests: {cpu: 50m, memory: 64Mi}, limits: {cpu: "1", memory: 256Mi}}
args:
  - bash
  - -c
  {{- /* Kubernetes expands $(NAME) in arguments, and turns $$ into $. */}}
  - | {{- (first .).Files.Get (last .) | replace "$" "$$" | trim | nindent 4 }}
{{- end -}}

{{- define "tidemill.setupPod" -}}
{{- $name := include "tidemill.name" . -}}
metadata:
  labels: {{- include "tidemill.labels" (list . "setup") | nindent 4 }}
  {{- with .Values.coordinator.podAnnotations }}
  annotations: {{ toJson . }}
  {{- end }}
spec:
  {{- include "tidemill.podBasics" . | nindent 2 }}
  {{- pick .Values.coordinator "nodeSelector" "tolerations" | merge (dict "restartPolicy" "Never") | toYaml | nindent 2 }}
  {{- if .Values.existingSecrets.admin }}
  serviceAccountName: {{ include "tidemill.serviceAccount" . }}
  automountServiceAccountToken: false
  {{- else }}
  serviceAccountName: {{ $name }}-setup
  initContainers:
    - name: create-keys
      {{- include "tidemill.setupContainer" (list . "files/create-keys.sh") | nindent 6 }}
      env:
        - {name: NAME, value: {{ $name }}}
        - {name: ADDRESS, value: "{{ include "tidemill.serviceHost" . }}:6123"}
      volumeMounts: [{name: tmp, mountPath: /tmp}]
  volumes: [{name: tmp, emptyDir: {medium: Memory}}]
  {{- end }}
  containers:
    - name: init-cluster
      {{- include "tidemill.setupContainer" (list . "files/init-cluster.sh") | nindent 6 }}
      env:
        - {name: TIDEMILL_COORDINATORS, value: {{ include "tidemill.coordinators" (list . 6123) | quote }}}
        - name: TIDEMILL_TOKEN
          valueFrom: {secretKeyRef: {name: {{ include "tidemill.secret" (list . "admin") }}, key: admin.token}}
{{- end -}}

{{- $pod := include "tidemill.setupPod" . -}}
apiVersion: batch/v1
kind: Job
{{- /* A Job's pod is immutable, so a changed pod needs a new name. */}}
{{ include "tidemill.metadata" (list . "setup" (print "-setup-" (sha256sum $pod | trunc 8))) }}
spec:
  backoffLimit: 20
  template: {{- $pod | nindent 4 }}
