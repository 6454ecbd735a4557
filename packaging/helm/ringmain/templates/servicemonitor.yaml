{{- if .Values.serviceMonitor.enabled -}}
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: {{ include "ringmain.name" . }}
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "ringmain.labels" . | nindent 4 }}
    {{- include "ringmain.strings" .Values.serviceMonitor.labels | indent 4 }}
spec:
  selector:
    matchLabels:
      {{- include "ringmain.selector" . | nindent 6 }}
      app.kubernetes.io/component: nodes
  endpoints:
    {{- range $component, $set := include "ringmain.components" . | fromYaml }}
    - port: admin
      path: /metrics
      interval: {{ $.Values.serviceMonitor.interval | quote }}
      {{- /* A controller's metrics have no names, so it needs no log-in. */}}
      {{- if and (eq $component "broker") (include "ringmain.adminListener" $) }}
      {{- $secret := quote $.Values.serviceMonitor.secretName }}
      {{- if $.Values.sasl.secretName }}
      basicAuth:
        username: {name: {{ $secret }}, key: username}
        password: {name: {{ $secret }}, key: password}
      {{- end }}
      {{- with $.Values.tls.secretName }}
      scheme: https
      tlsConfig:
        # Prometheus dials addresses, and all pods have the same certificate.
        serverName: {{ $set.name }}-0.{{ include "ringmain.nodesDomain" $ }}
        ca: {secret: {name: {{ quote . }}, key: ca.crt}}
        {{- if or (not $.Values.sasl.secretName) (eq $.Values.tls.clientAuth "required") }}
        cert: {secret: {name: {{ $secret }}, key: tls.crt}}
        keySecret: {name: {{ $secret }}, key: tls.key}
        {{- end }}
      {{- end }}
      {{- end }}
      relabelings:
        - {action: keep, sourceLabels: [__meta_kubernetes_pod_label_app_kubernetes_io_component], regex: {{ $component }}}
        # The dashboard and the alerts expect one job for each cluster, whose name begins with "ringmain".
        - {action: replace, targetLabel: job, replacement: ringmain/{{ $.Release.Namespace }}/{{ $.Release.Name }}}
        # The default, the pod's address, changes at each restart.
        - {action: replace, targetLabel: instance, sourceLabels: [__meta_kubernetes_pod_name]}
    {{- end }}
{{- end }}
