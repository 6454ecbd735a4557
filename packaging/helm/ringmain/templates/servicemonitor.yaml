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
    - port: admin
      path: /metrics
      interval: {{ .Values.serviceMonitor.interval | quote }}
      relabelings:
        # The dashboard and the alerts expect one job for each cluster, whose name begins with "ringmain".
        - {action: replace, targetLabel: job, replacement: ringmain/{{ .Release.Namespace }}/{{ .Release.Name }}}
        # The default, the pod's address, changes at each restart.
        - {action: replace, targetLabel: instance, sourceLabels: [__meta_kubernetes_pod_name]}
{{- end }}
