{{/*
A server's options as arguments. Takes the root, a task manager's zone if there is one, and a role.
Unlike a ConfigMap, arguments belong to one revision of a pod. A wrong option thus reaches only the first pod of a roll.
*/}}
{{- define "tidemill.options" -}}
{{- $root := first . -}}
{{- $role := last . -}}
{{- $values := $root.Values -}}
{{- $name := include "tidemill.name" $root -}}
{{- $inNamespace := print $name "." $root.Release.Namespace -}}
{{- $names := list $name $inNamespace (print $inNamespace ".svc") (include "tidemill.serviceHost" $root) "localhost" "$(POD_IP)" -}}
{{- $fixed := dict
  "coordinator" (dict
    "coordinator.name" "$(POD_NAME)"
    "coordinator.host" "$(POD_HOST)"
    "coordinator.alternative-names" (concat $names ($values.service.alternativeNames | default list) | join ",")
    "coordinator.dir" "/var/lib/tidemill/coordinator"
    "coordinator.join" (include "tidemill.coordinators" (list $root 6124)))
  "taskmanager" (dict
    "taskmanager.resource-id" "$(POD_NAME)"
    "taskmanager.host" "$(POD_IP)"
    "taskmanager.dir" "/var/lib/tidemill/taskmanager"
    "taskmanager.numberOfTaskSlots" $values.taskmanager.slots
    "taskmanager.drain-timeout" (print (int $values.taskmanager.drainSeconds) " s")
    "coordinator.addresses" (include "tidemill.coordinators" (list $root 6123))
    "security.join-file" "/keys/taskmanager.join") -}}
{{- if (include "tidemill.zones" $root | fromJson).names -}}
{{- /* A coordinator learns its zone only when its pod has a node. */ -}}
{{- $_ := set $fixed.coordinator "coordinator.zone" nil -}}
{{- $_ := set $fixed.taskmanager "taskmanager.zone" (index . 1) -}}
{{- end -}}

{{- $options := dict (print $role ".bind-host") "0.0.0.0" -}}
{{- if and (eq $role "coordinator") (or $values.shared.size $values.shared.existingClaim) -}}
{{- $_ := set $options "execution.checkpointing.dir" "/shared/checkpoints" -}}
{{- $_ := set $options "execution.checkpointing.savepoint-dir" "/shared/savepoints" -}}
{{- $_ := set $options "execution.checkpointing.interval" "10 s" -}}
{{- end -}}
{{- /* Jobs run as the task manager's user. */ -}}
{{- if eq $role "taskmanager" }}{{ $_ := set $options "security.trust-own-user" false }}{{ end -}}
{{- range list $values.options (get $values $role).options -}}
{{- range $key, $value := . -}}
{{- if or (hasKey $fixed.coordinator $key) (hasKey $fixed.taskmanager $key) (hasSuffix ".port" $key) -}}
{{- fail (print "cannot set the option " $key ": the chart sets it; remove it, and see values.yaml") -}}
{{- end -}}
{{- $_ := set $options $key $value -}}
{{- end -}}
{{- end -}}

{{- $arguments := list -}}
{{- range list (get $fixed $role) $options -}}
{{- range $key, $value := . -}}
{{- if not (kindIs "invalid" $value) -}}
{{- /* Unlike print, toJson writes a million without an exponent. */ -}}
{{- $arguments = append $arguments (printf "-D%s=%s" $key (ternary $value (toJson $value) (kindIs "string" $value))) -}}
{{- end -}}
{{- end -}}
{{- end -}}
{{- toYaml $arguments -}}
{{- end -}}
