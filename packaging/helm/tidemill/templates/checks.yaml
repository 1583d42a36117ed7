{{- /* Refuses values that the schema cannot judge, or cannot explain. */ -}}
{{- if not (has (values .Values.existingSecrets | compact | len) (list 0 3)) -}}
{{- fail "cannot use existingSecrets: some are missing; name coordinator, taskmanager and admin" -}}
{{- end -}}

{{- if and .Values.shared.size .Values.shared.existingClaim -}}
{{- fail "cannot use both shared.size and shared.existingClaim; remove one" -}}
{{- end -}}

{{- with lookup "apps/v1" "StatefulSet" .Release.Namespace (print (include "tidemill.name" .) "-coordinator") -}}
{{- $members := get (first .spec.volumeClaimTemplates).metadata.annotations "tidemill/members" -}}
{{- if ne $members (include "tidemill.coordinators" (list $ 6124)) -}}
{{- fail (printf "cannot change coordinator.replicas or clusterDomain: the %d members could lose their quorum; see \"Scale the coordinators\" in docs/kubernetes.md" (splitList "," $members | len)) -}}
{{- end -}}
{{- end -}}
