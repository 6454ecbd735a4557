{{- include "ringmain.validate" . -}}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "ringmain.name" . }}
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "ringmain.labels" . | nindent 4 }}
data:
  {{- range $component, $set := include "ringmain.components" . | fromYaml }}
  {{ $component }}.properties: |
    {{- include "ringmain.properties" (dict "root" $ "set" $set) | trimSuffix "\n" | nindent 4 }}
  {{- end }}
  # For commands in a broker's pod. They connect to the inter-broker listener, as the node.
  client.properties: |
    security.protocol={{ include "ringmain.protocol" . }}
    {{- if .Values.tls.secretName }}
    {{- include "ringmain.stores" . | replace ": " "=" | nindent 4 }}
    {{- end }}
    {{- if .Values.sasl.secretName }}
    sasl.mechanism=PLAIN
    {{- end }}
  external-hosts: {{ join "\n" .Values.external.hosts | quote }}
  # An upgrade compares its voters and disks with these.
  voters: {{ include "ringmain.voters" . | quote }}
  extra-disks: {{ include "ringmain.extraDisks" . | quote }}
  start: |
    {{- .Files.Get "files/start" | trim | nindent 4 }}
  pre-stop: |
    {{- .Files.Get "files/pre-stop" | trim | nindent 4 }}
