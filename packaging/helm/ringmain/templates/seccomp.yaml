{{- if and (eq .Values.seccomp.type "Localhost") .Values.seccomp.installer.enabled -}}
{{- $name := printf "%s-seccomp" (include "ringmain.name" .) -}}
{{- $brokers := .Values.brokers -}}
{{- $controllers := ternary .Values.controllers $brokers .Values.controllers.enabled -}}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "ringmain.labels" . | nindent 4 }}
data:
  seccomp.json: |
    {{- .Files.Get "files/seccomp.json" | trim | nindent 4 }}
---
# The kubelet retries a node's container until this has put the profile on its machine.
apiVersion: apps/v1
kind: DaemonSet
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "ringmain.labels" . | nindent 4 }}
spec:
  selector:
    matchLabels:
      app.kubernetes.io/name: ringmain-seccomp
      app.kubernetes.io/instance: {{ .Release.Name | quote }}
  template:
    metadata:
      labels:
        app.kubernetes.io/name: ringmain-seccomp
        app.kubernetes.io/instance: {{ .Release.Name | quote }}
      annotations:
        checksum/profile: {{ .Files.Get "files/seccomp.json" | sha256sum | quote }}
    spec:
      automountServiceAccountToken: false
      terminationGracePeriodSeconds: 1
      {{- $selector := ternary $brokers.nodeSelector dict (deepEqual $brokers.nodeSelector $controllers.nodeSelector) }}
      nodeSelector: {{ merge (dict "kubernetes.io/os" "linux") $selector | toJson }}
      {{- with concat $brokers.tolerations $controllers.tolerations | uniq }}
      tolerations: {{ toJson . }}
      {{- end }}
      {{- with .Values.image.pullSecrets }}
      imagePullSecrets:
        {{- range . }}
        - name: {{ quote . }}
        {{- end }}
      {{- end }}
      containers:
        - name: install
          image: {{ include "ringmain.image" . | quote }}
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          command:
            - bash
            - -ec
            - mkdir -p "${PROFILE%/*}"; cat /profile/seccomp.json >"$PROFILE.$POD_NAME"; mv "$PROFILE.$POD_NAME" "$PROFILE"; exec sleep infinity
          env:
            - {name: PROFILE, value: /seccomp/{{ .Values.seccomp.localhostProfile }}}
            - name: POD_NAME
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
          resources:
            requests: {cpu: 1m, memory: 8Mi}
            limits: {memory: 32Mi}
          securityContext:
            runAsUser: 0
            runAsGroup: 0
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
            seccompProfile: {type: RuntimeDefault}
          volumeMounts:
            - {name: profile, mountPath: /profile, readOnly: true}
            - {name: seccomp, mountPath: /seccomp}
      volumes:
        - name: profile
          configMap: {name: {{ $name }}}
        - name: seccomp
          hostPath:
            path: {{ printf "%s/seccomp" .Values.seccomp.installer.kubeletDirectory | quote }}
            type: DirectoryOrCreate
{{- end }}
