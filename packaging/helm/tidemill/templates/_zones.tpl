{{/* The placement of pods in zones. */}}

{{/* The value `zones` as JSON. With --reuse-values, a release of an earlier chart lacks its defaults. */}}
{{- define "tidemill.zones" -}}
{{- $defaults := dict "names" list "topologyKey" "topology.kubernetes.io/zone" "createClusterRole" true -}}
{{- range $key, $value := .Values.zones }}{{ $_ := set $defaults $key $value }}{{ end -}}
{{- toJson $defaults -}}
{{- end -}}

{{/* Takes a zone, and returns its part of an object's name. */}}
{{- define "tidemill.zoneSuffix" -}}
-{{ lower . | replace "_" "-" | replace "." "-" }}
{{- end -}}

{{/* The value `coordinator` as JSON, with the rules that keep the pods in the zones and apart. */}}
{{- define "tidemill.spreadCoordinators" -}}
{{- $zones := include "tidemill.zones" . | fromJson -}}
{{- $own := deepCopy .Values.coordinator -}}

{{- /* A node needs to match only one term, so each term gets the condition. */ -}}
{{- $required := "requiredDuringSchedulingIgnoredDuringExecution" -}}
{{- $affinity := $own.affinity | default dict -}}
{{- $nodes := $affinity.nodeAffinity | default dict -}}
{{- $terms := dig $required "nodeSelectorTerms" (list dict) $nodes -}}
{{- $inZones := dict "key" $zones.topologyKey "operator" "In" "values" $zones.names -}}
{{- range $terms }}{{ $_ := set . "matchExpressions" (append (.matchExpressions | default list) $inZones) }}{{ end -}}
{{- $_ := set $nodes $required (dict "nodeSelectorTerms" $terms) -}}
{{- $_ := set $own "affinity" (set $affinity "nodeAffinity" $nodes) -}}

{{- /*
With fewer zones than minDomains, maxSkew is the most pods that a zone may have.
A plain skew would depend on the emptiest zone, so a lost zone would keep pods from returning to the others.
*/ -}}
{{- $count := len $zones.names -}}
{{- $limit := dict
  "topologyKey" $zones.topologyKey
  "maxSkew" (div (add $own.replicas $count -1) $count)
  "minDomains" (add1 $count)
  "whenUnsatisfiable" "DoNotSchedule"
  "labelSelector" (dict "matchLabels" (include "tidemill.selector" (list . "coordinator") | fromYaml)) -}}
{{- $_ := set $own "topologySpreadConstraints" (append ($own.topologySpreadConstraints | default list) $limit) -}}
{{- toJson $own -}}
{{- end -}}

{{/* The init container that writes its node's zone to /tmp/zone. No other container gets the account's token. */}}
{{- define "tidemill.zoneReader" -}}
name: read-zone
{{ include "tidemill.containerBasics" (list . "") }}
{{- /* Other resources could lower the pod's class of service. */}}
resources: {{ .Values.coordinator.resources | default dict | toJson }}
args: [bash, -c, {{ .Files.Get "files/read-zone.sh" | replace "$" "$$" | toJson }}]
env:
  - {name: NODE, valueFrom: {fieldRef: {fieldPath: spec.nodeName}}}
  - {name: LABEL, value: {{ (include "tidemill.zones" . | fromJson).topologyKey | quote }}}
volumeMounts:
  - {name: tmp, mountPath: /tmp}
  - {name: zone-reader, mountPath: /var/run/secrets/kubernetes.io/serviceaccount, readOnly: true}
{{- end -}}

{{- define "tidemill.zoneReaderVolume" -}}
name: zone-reader
projected:
  sources:
    - serviceAccountToken: {path: token}
    - configMap: {name: kube-root-ca.crt, items: [{key: ca.crt, path: ca.crt}]}
{{- end -}}
