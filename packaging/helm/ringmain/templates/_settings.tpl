{{/* Copies `from` into `into` with dotted keys, since `--set config.num.partitions=3` makes nested maps. */}}
{{- define "ringmain.flatten" -}}
{{- range $key, $value := .from -}}
{{- $name := printf "%s%s" $.prefix $key -}}
{{- if kindIs "map" $value -}}
{{- include "ringmain.flatten" (dict "from" $value "into" $.into "prefix" (printf "%s." $name)) -}}
{{- else if kindIs "slice" $value -}}
{{- $_ := set $.into $name (join "," $value) -}}
{{- else if kindIs "float64" $value -}}
{{- /* Helm reads every number of a file as a float, and would print 1048576 as 1.048576e+06. */ -}}
{{- if gt $value 9007199254740992.0 -}}
{{- fail (printf "quote the value of %s: Helm rounds a number that large" $name) -}}
{{- end -}}
{{- $_ := set $.into $name (toJson $value) -}}
{{- else if not (kindIs "invalid" $value) -}}
{{- $_ := set $.into $name (toString $value) -}}
{{- end -}}
{{- end -}}
{{- end }}

{{- define "ringmain.stores" -}}
ssl.keystore.type: PEM
ssl.keystore.location: /run/ringmain/keystore.pem
ssl.truststore.type: PEM
ssl.truststore.location: /etc/ringmain/tls/ca.crt
{{- end }}

{{/* The settings that `config` cannot replace. Takes root and set. */}}
{{- define "ringmain.fixedSettings" -}}
{{- $values := .root.Values }}
{{- $protocol := include "ringmain.protocol" .root }}
listeners: {{ join "," .set.listeners | replace ":" "://:" | quote }}
listener.security.protocol.map: CLIENT:{{ $protocol }},CONTROLLER:{{ $protocol }},INTERNAL:{{ $protocol }},EXTERNAL:{{ $protocol }}
controller.listener.names: CONTROLLER
inter.broker.listener.name: INTERNAL
controller.quorum.voters: {{ include "ringmain.voters" .root | quote }}
{{- $registryPort := include "ringmain.registryPort" .root }}
{{- if and $registryPort (eq .set.values "brokers") }}
ringmain.schema.registry.listen: ":{{ $registryPort }}"
ringmain.schema.registry.security.listener: CLIENT
{{- end }}
{{- $adminListener := include "ringmain.adminListener" .root }}
{{- if and $adminListener (eq .set.values "brokers") }}
ringmain.admin.security.listener: {{ $adminListener }}
{{- end }}
{{- if $values.tls.secretName }}
{{ include "ringmain.stores" . }}
{{- range .set.listeners }}
{{- $listener := splitList ":" . | first | lower }}
{{- $isForNodes := has $listener (list "controller" "internal") }}
{{- if ternary (not $values.sasl.secretName) (eq $values.tls.clientAuth "required") $isForNodes }}
listener.name.{{ $listener }}.ssl.client.auth: required
{{- end }}
{{- end }}
{{- end }}
{{- if $values.sasl.secretName }}
listener.name.controller.sasl.enabled.mechanisms: PLAIN
listener.name.internal.sasl.enabled.mechanisms: PLAIN
sasl.mechanism.controller.protocol: PLAIN
sasl.mechanism.inter.broker.protocol: PLAIN
super.users: {{ concat (list "User:admin" "User:ringmain-node") $values.sasl.superUsers | join ";" | quote }}
{{- end }}
{{- end }}

{{- define "ringmain.defaultSettings" -}}
{{- $copies := min 3 .Values.brokers.replicas }}
{{- $inSync := max 1 (sub $copies 1) }}
default.replication.factor: "{{ $copies }}"
offsets.topic.replication.factor: "{{ $copies }}"
transaction.state.log.replication.factor: "{{ $copies }}"
min.insync.replicas: "{{ $inSync }}"
transaction.state.log.min.isr: "{{ $inSync }}"
{{- if .Values.sasl.secretName }}
sasl.enabled.mechanisms: SCRAM-SHA-256,SCRAM-SHA-512
authorizer.class.name: org.apache.kafka.metadata.authorizer.StandardAuthorizer
{{- end }}
{{- end }}

{{/* A component's properties file, which files/start completes. Takes root and set. */}}
{{- define "ringmain.properties" -}}
{{- $settings := include "ringmain.defaultSettings" .root | fromYaml -}}
{{- range list .root.Values.config (get .root.Values .set.values).config -}}
{{- include "ringmain.flatten" (dict "from" . "into" $settings "prefix" "") -}}
{{- end -}}
{{- $fixed := include "ringmain.fixedSettings" . | fromYaml -}}
{{- $reserved := concat (keys $fixed) (list "node.id" "broker.id" "process.roles" "advertised.listeners" "log.dir" "log.dirs" "metadata.log.dir" "controller.quorum.bootstrap.servers" "ringmain.admin.listener") -}}
{{- if hasKey $settings "ringmain.admin.security.listener" -}}
{{- fail "the chart manages ringmain.admin.security.listener; set admin.secured=true instead" -}}
{{- end -}}
{{- if .root.Values.sasl.secretName -}}
{{- $reserved = append $reserved "ringmain.scram.initial.users" -}}
{{- end -}}
{{- range $reserved -}}
{{- if hasKey $settings . -}}
{{- fail (printf "the chart manages %s; remove it from config" .) -}}
{{- end -}}
{{- end -}}
{{- $name := include "ringmain.name" .root -}}
{{- $hosts := list (get $settings "ringmain.console.allowed.hosts") -}}
{{- range list $name (printf "%s-nodes" $name) -}}
{{- $service := printf "%s.%s.svc" . $.root.Release.Namespace -}}
{{- $hosts = concat $hosts (list . $service (printf "%s.%s" $service $.root.Values.clusterDomain)) -}}
{{- end -}}
{{- /* With a namespace such as `dev`, this is also a public domain name, so only the registry gets it. */ -}}
{{- if hasKey $fixed "ringmain.schema.registry.listen" -}}
{{- $hosts = append $hosts (printf "%s.%s" $name .root.Release.Namespace) -}}
{{- end -}}
{{- $_ := set $settings "ringmain.console.allowed.hosts" (compact $hosts | join ",") -}}
{{- range $key, $value := merge $settings $fixed -}}
{{ $key }}={{ $value | replace "\\" "\\\\" | replace "\n" "\\n" | replace "\r" "\\r" }}
{{ end -}}
{{- end }}
