{{- $name := include "ringmain.name" . -}}
# Gives each pod its name in DNS.
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}-nodes
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "ringmain.labels" . | nindent 4 }}
    app.kubernetes.io/component: nodes
spec:
  clusterIP: None
  # Nodes must find each other to become ready, and to hand over their partitions.
  publishNotReadyAddresses: true
  selector:
    {{- include "ringmain.selector" . | nindent 4 }}
  ports:
    - {name: client, port: 9092, targetPort: client}
    - {name: controller, port: 9093, targetPort: controller}
    - {name: internal, port: 9094, targetPort: internal}
    - {name: admin, port: 9644, targetPort: admin}
---
# Has an address while a pod of the voters' StatefulSet is ready and not being deleted. The pre-stop hook looks it up.
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}-staying
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "ringmain.labels" . | nindent 4 }}
    app.kubernetes.io/component: staying
spec:
  clusterIP: None
  selector:
    {{- include "ringmain.selector" . | nindent 4 }}
    app.kubernetes.io/component: {{ include "ringmain.voterComponent" . }}
  ports:
    - {name: admin, port: 9644, targetPort: admin}
---
# The bootstrap address of clients in Kubernetes.
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "ringmain.labels" . | nindent 4 }}
    app.kubernetes.io/component: bootstrap
spec:
  selector:
    {{- include "ringmain.selector" . | nindent 4 }}
    app.kubernetes.io/component: broker
  ports:
    - {name: client, port: 9092, targetPort: client}
    {{- with include "ringmain.registryPort" . }}
    - {name: registry, port: {{ . }}, targetPort: registry}
    {{- end }}
{{- $external := .Values.external }}
{{- range $ordinal := until (ternary (int .Values.brokers.replicas) 0 $external.enabled) }}
{{- $annotations := deepCopy $external.annotations }}
{{- with $external.domain }}
{{- $_ := set $annotations "external-dns.alpha.kubernetes.io/hostname" (printf "%s-%d.%s" $name $ordinal .) }}
{{- end }}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}-{{ $ordinal }}-external
  namespace: {{ $.Release.Namespace | quote }}
  labels:
    {{- include "ringmain.labels" $ | nindent 4 }}
    app.kubernetes.io/component: external
  {{- with $annotations }}
  annotations:
    {{- include "ringmain.strings" . | indent 4 }}
  {{- end }}
spec:
  type: {{ $external.type }}
  # A broker still leads partitions while its pre-stop hook waits.
  publishNotReadyAddresses: true
  selector:
    {{- include "ringmain.selector" $ | nindent 4 }}
    statefulset.kubernetes.io/pod-name: {{ $name }}-{{ $ordinal }}
  {{- if eq $external.type "NodePort" }}
  ports:
    - {name: external, port: 9095, targetPort: external, nodePort: {{ add $external.firstNodePort $ordinal }}}
  {{- else }}
  ports:
    - {name: external, port: {{ $external.port }}, targetPort: external}
  {{- with $external.sourceRanges }}
  loadBalancerSourceRanges: {{ toJson . }}
  {{- end }}
  {{- end }}
{{- end }}
