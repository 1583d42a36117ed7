# The address for clients and the dashboard.
apiVersion: v1
kind: Service
{{ include "tidemill.metadata" (list . "coordinator" "") }}
  {{- with .Values.service.annotations }}
  annotations: {{ toJson . }}
  {{- end }}
spec:
  type: {{ .Values.service.type }}
  selector: {{- include "tidemill.selector" (list . "coordinator") | nindent 4 }}
  ports:
    - {name: client, port: 6123}
    - {name: https, port: 8081}
---
# The coordinators' own names. Coordinators must find each other before they can be ready.
apiVersion: v1
kind: Service
{{ include "tidemill.metadata" (list . "coordinator" "-coordinator") }}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {{- include "tidemill.selector" (list . "coordinator") | nindent 4 }}
  ports:
    - {name: client, port: 6123}
    - {name: raft, port: 6124}
