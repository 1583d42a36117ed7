{{- if .Values.podMonitor.secret -}}
# One scrape job for all servers, as the alert rules expect. Each server's certificate names its pod's address.
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
{{ mergeOverwrite (include "tidemill.metadata" (list . "metrics" "") | fromYaml) (dict "metadata" (pick .Values.podMonitor "labels")) | toYaml }}
spec:
  selector:
    matchLabels: {tidemill/cluster: {{ include "tidemill.name" . }}}
  podMetricsEndpoints:
    - port: admin
      path: /metrics
      scheme: https
      interval: {{ .Values.podMonitor.interval }}
      authorization:
        credentials: {name: {{ quote .Values.podMonitor.secret }}, key: token}
      tlsConfig:
        ca:
          secret: {name: {{ quote .Values.podMonitor.secret }}, key: ca.pem}
{{- end }}
