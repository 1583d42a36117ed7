{{- /* Refuses values that the schema cannot judge, or cannot explain. */ -}}
{{- if not (has (values .Values.existingSecrets | compact | len) (list 0 3)) -}}
{{- fail "cannot use existingSecrets: some are missing; name coordinator, taskmanager and admin" -}}
{{- end -}}

{{- if and .Values.shared.size .Values.shared.existingClaim -}}
{{- fail "cannot use both shared.size and shared.existingClaim; remove one" -}}
{{- end -}}

{{- $zones := include "tidemill.zones" . | fromJson -}}
{{- $seen := dict -}}
{{- range $zones.names -}}
{{- $suffix := include "tidemill.zoneSuffix" . -}}
{{- if hasKey $seen $suffix -}}
{{- fail (printf "cannot use both zones %s and %s: their Deployments would have one name; remove one" (get $seen $suffix) .) -}}
{{- end -}}
{{- $_ := set $seen $suffix . -}}
{{- end -}}

{{- if $zones.names -}}
{{- range list "coordinator" "taskmanager" -}}
{{- if hasKey ((get $.Values .).nodeSelector | default dict) $zones.topologyKey -}}
{{- fail (printf "cannot use %s in %s.nodeSelector: zones.names chooses the zones; remove it" $zones.topologyKey .) -}}
{{- end -}}
{{- end -}}
{{- range .Values.coordinator.topologySpreadConstraints -}}
{{- if and (eq .topologyKey $zones.topologyKey) (eq .whenUnsatisfiable "DoNotSchedule") -}}
{{- fail (printf "cannot use %s in coordinator.topologySpreadConstraints: zones.names spreads the coordinators; remove it" .topologyKey) -}}
{{- end -}}
{{- end -}}
{{- end -}}

{{- with lookup "apps/v1" "StatefulSet" .Release.Namespace (print (include "tidemill.name" .) "-coordinator") -}}
{{- $annotations := (first .spec.volumeClaimTemplates).metadata.annotations -}}
{{- /* Kubernetes would refuse these changes too, but only after Helm has rolled the task managers. */ -}}
{{- if ne (get $annotations "tidemill/storage") (toJson $.Values.coordinator.storage) -}}
{{- fail "cannot change coordinator.storage: the StatefulSet exists; see \"Enlarge the volumes\" in docs/kubernetes.md" -}}
{{- end -}}
{{- $members := get $annotations "tidemill/members" -}}
{{- if ne $members (include "tidemill.coordinators" (list $ 6124)) -}}
{{- fail (printf "cannot change coordinator.replicas or clusterDomain: the %d members could lose their quorum; see \"Scale the coordinators\" in docs/kubernetes.md" (splitList "," $members | len)) -}}
{{- end -}}
{{- end -}}

{{- $next := print "data-" (include "tidemill.name" .) "-coordinator-" (int .Values.coordinator.replicas) -}}
{{- if and .Release.IsInstall (lookup "v1" "PersistentVolumeClaim" .Release.Namespace $next) -}}
{{- fail (print "cannot install with so few coordinators: the claim " $next " belongs to a further member; raise coordinator.replicas") -}}
{{- end -}}
