{{/* Short enough for the labels that a StatefulSet derives from its name. */}}
{{- define "ringmain.name" -}}
{{- $default := ternary .Release.Name (printf "%s-ringmain" .Release.Name) (contains "ringmain" .Release.Name) -}}
{{- $name := .Values.fullnameOverride | default $default -}}
{{- if gt (len $name) 40 -}}
{{- $name = printf "%s-%s" (trunc 33 $name) (sha256sum $name | trunc 6) -}}
{{- end -}}
{{- if not (regexMatch "^[a-z][a-z0-9-]*$" $name) -}}
{{- fail (printf "%s cannot be the name of a service; set fullnameOverride" $name) -}}
{{- end -}}
{{- $name -}}
{{- end }}

{{- define "ringmain.nodesDomain" -}}
{{ include "ringmain.name" . }}-nodes.{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain }}
{{- end }}

{{- define "ringmain.image" -}}
{{ .Values.image.repository }}:{{ .Values.image.tag | default .Chart.AppVersion }}
{{- end }}

{{- define "ringmain.selector" -}}
app.kubernetes.io/name: ringmain
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end }}

{{- define "ringmain.labels" -}}
{{ include "ringmain.selector" . }}
app.kubernetes.io/version: {{ .Chart.AppVersion | quote }}
app.kubernetes.io/managed-by: {{ .Release.Service }}
helm.sh/chart: {{ .Chart.Name }}-{{ .Chart.Version }}
{{- end }}

{{/* A map of labels or annotations, whose values must be strings. */}}
{{- define "ringmain.strings" -}}
{{- range $key, $value := . }}
{{ $key | quote }}: {{ $value | toString | quote }}
{{- end }}
{{- end }}

{{/* What differs between the StatefulSets, by component. */}}
{{- define "ringmain.components" -}}
{{- $name := include "ringmain.name" . }}
broker:
  name: {{ $name }}
  values: brokers
  firstNodeId: 0
  listeners: [CLIENT:9092, CONTROLLER:9093, INTERNAL:9094{{ if .Values.external.enabled }}, EXTERNAL:9095{{ end }}]
{{- if .Values.controllers.enabled }}
controller:
  name: {{ $name }}-controller
  values: controllers
  firstNodeId: 1000
  listeners: [CONTROLLER:9093]
{{- end }}
{{- end }}

{{- define "ringmain.voterComponent" -}}
{{ ternary "controller" "broker" .Values.controllers.enabled }}
{{- end }}

{{/* Their names, separated by spaces. */}}
{{- define "ringmain.extraDisks" -}}
{{ range $index, $disk := .Values.brokers.storage.extraDisks }}{{ if $index }} {{ end }}{{ $disk.name }}{{ end }}
{{- end }}

{{/* controller.quorum.voters */}}
{{- define "ringmain.voters" -}}
{{- $components := include "ringmain.components" . | fromYaml -}}
{{- $set := $components.controller | default $components.broker -}}
{{- $count := ternary .Values.controllers.replicas (min 3 .Values.brokers.replicas) .Values.controllers.enabled -}}
{{- $voters := list -}}
{{- range until (int $count) -}}
{{- $voters = append $voters (printf "%d@%s-%d.%s:9093" (add $set.firstNodeId .) $set.name . (include "ringmain.nodesDomain" $)) -}}
{{- end -}}
{{- join "," $voters -}}
{{- end }}

{{- define "ringmain.protocol" -}}
{{- if .Values.sasl.secretName }}SASL_{{ end }}{{ if .Values.tls.secretName }}SSL{{ else }}PLAINTEXT{{ end -}}
{{- end }}

{{/* Empty if it is off. `helm upgrade --reuse-values` lacks the value after an earlier chart. */}}
{{- define "ringmain.registryPort" -}}
{{- if (.Values.schemaRegistry | default dict).enabled }}8081{{ end -}}
{{- end }}

{{/* The brokers' ringmain.admin.security.listener, or empty. Without SASL, only INTERNAL always requires a certificate. */}}
{{- define "ringmain.adminListener" -}}
{{- if (.Values.admin | default dict).secured }}{{ if .Values.sasl.secretName }}CLIENT{{ else }}INTERNAL{{ end }}{{ end -}}
{{- end }}

{{/* Refuses values that the schema cannot. */}}
{{- define "ringmain.validate" -}}
{{- $brokers := int .Values.brokers.replicas -}}
{{- $external := .Values.external -}}
{{- if and (eq $brokers 2) (not .Values.controllers.enabled) -}}
{{- fail "brokers.replicas=2 gives two voters, which tolerate no failure; use 1 or at least 3, or set controllers.enabled" -}}
{{- end -}}
{{- if and (eq .Values.tls.clientAuth "required") (not .Values.tls.secretName) -}}
{{- fail "tls.clientAuth=required needs tls.secretName" -}}
{{- end -}}
{{- if and .Values.sasl.superUsers (not .Values.sasl.secretName) -}}
{{- fail "sasl.superUsers needs sasl.secretName" -}}
{{- end -}}
{{- if include "ringmain.adminListener" . -}}
{{- if not (or .Values.tls.secretName .Values.sasl.secretName) -}}
{{- fail "admin.secured needs tls.secretName or sasl.secretName" -}}
{{- end -}}
{{- if and .Values.serviceMonitor.enabled (not .Values.serviceMonitor.secretName) -}}
{{- fail "with admin.secured, Prometheus needs a log-in; set serviceMonitor.secretName" -}}
{{- end -}}
{{- end -}}
{{- if and .Values.brokers.rackRequired (not .Values.brokers.rackLabel) -}}
{{- fail "brokers.rackRequired needs brokers.rackLabel" -}}
{{- end -}}
{{- include "ringmain.validateDisks" . -}}
{{- include "ringmain.validateRollout" . -}}
{{- if $external.enabled -}}
{{- if and $external.hosts $external.domain -}}
{{- fail "set only one of external.hosts and external.domain" -}}
{{- end -}}
{{- if and $external.hosts (lt (len $external.hosts) $brokers) -}}
{{- fail (printf "external.hosts needs a host for each of the %d brokers" $brokers) -}}
{{- end -}}
{{- if and (eq $external.type "LoadBalancer") (not $external.hosts) (not $external.domain) -}}
{{- fail "external.type=LoadBalancer needs external.hosts or external.domain, which the brokers advertise" -}}
{{- end -}}
{{- end -}}
{{- $installed := lookup "v1" "ConfigMap" .Release.Namespace (include "ringmain.name" .) -}}
{{- $before := dig "data" "voters" "" $installed -}}
{{- $after := include "ringmain.voters" . -}}
{{- $growsFromOne := and (not .Values.controllers.enabled) (hasPrefix (printf "%s," $before) $after) -}}
{{- if and $before (ne $before $after) (not $growsFromOne) -}}
{{- fail (printf "these values would change the voters from %s to %s; keep controllers.enabled, controllers.replicas and the first three brokers" $before $after) -}}
{{- end -}}
{{- end }}

{{- define "ringmain.validateDisks" -}}
{{- $name := include "ringmain.name" . -}}
{{- $disks := include "ringmain.extraDisks" . | splitList " " | compact -}}
{{- $drained := .Values.brokers.storage.drainedDisks | default list -}}
{{- if ne (len $disks) (len (uniq $disks)) -}}
{{- fail "brokers.storage.extraDisks has a name twice" -}}
{{- end -}}
{{- $wanted := list "data" -}}
{{- range $disks -}}
{{- if has . $drained -}}
{{- fail (printf "disk %s is in both extraDisks and drainedDisks of brokers.storage" .) -}}
{{- end -}}
{{- $wanted = append $wanted (printf "disk-%s" .) -}}
{{- end -}}
{{- /* The ConfigMap remains while the StatefulSet is deleted for a change of its claims. */ -}}
{{- range lookup "v1" "ConfigMap" .Release.Namespace $name | dig "data" "extra-disks" "" | splitList " " | compact -}}
{{- if not (has . (concat $disks $drained)) -}}
{{- fail (printf "these values would drop disk %s, which may hold data; keep it in brokers.storage.extraDisks, or run `ringmain disk drain /var/lib/ringmain-%s/data --node N` for each broker and name it in brokers.storage.drainedDisks" . .) -}}
{{- end -}}
{{- end -}}
{{- $claims := list -}}
{{- range lookup "apps/v1" "StatefulSet" .Release.Namespace $name | dig "spec" "volumeClaimTemplates" list -}}
{{- $claims = append $claims .metadata.name -}}
{{- end -}}
{{- if and $claims (not (deepEqual $claims $wanted)) -}}
{{- fail (printf "the claims of a StatefulSet cannot change from %v to %v; run `kubectl --namespace %s delete statefulset %s --cascade=orphan`, which keeps the pods, and upgrade again; after adding a disk, delete the pods one at a time, from pod 0 upwards" $claims $wanted .Release.Namespace $name) -}}
{{- end -}}
{{- end }}

{{/* A pod keeps the hook's arguments and the grace period that it was created with. Chart 0.2.0 gave one argument. */}}
{{- define "ringmain.validateRollout" -}}
{{- $set := get (include "ringmain.components" . | fromYaml) (include "ringmain.voterComponent" .) -}}
{{- $replicas := int (get .Values $set.values).replicas -}}
{{- $installed := lookup "apps/v1" "StatefulSet" .Release.Namespace $set.name -}}
{{- $replicas = dig "spec" "replicas" $replicas $installed | int -}}
{{- $ready := 0 -}}
{{- $hasShortHook := false -}}
{{- range $ordinal := until $replicas -}}
{{- with $ -}}
{{- $pod := lookup "v1" "Pod" .Release.Namespace (printf "%s-%d" $set.name $ordinal) -}}
{{- range dig "status" "conditions" list $pod -}}
{{- if and (eq .type "Ready") (eq .status "True") -}}
{{- $ready = add1 $ready -}}
{{- range $pod.spec.containers -}}
{{- if and (eq .name "ringmain") (eq (dig "lifecycle" "preStop" "exec" "command" list . | len) 3) -}}
{{- $hasShortHook = true -}}
{{- end -}}
{{- end -}}
{{- end -}}
{{- end -}}
{{- end -}}
{{- end -}}
{{- if and $hasShortHook (lt $ready $replicas) -}}
{{- if ne (.Values.updateStrategy | default "") "OnDelete" -}}
{{- fail (printf "a pod of %s is not ready, and the installed chart's pods would stop even if that loses the quorum; upgrade with updateStrategy=OnDelete, delete that pod, and set updateStrategy=RollingUpdate when all are ready" $set.name) -}}
{{- end -}}
{{- end -}}
{{- end }}
