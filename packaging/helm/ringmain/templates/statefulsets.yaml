{{- $name := include "ringmain.name" . }}
{{- range $component, $set := include "ringmain.components" . | fromYaml }}
{{- $own := get $.Values $set.values }}
{{- $isBroker := eq $component "broker" }}
{{- $isExternal := and $isBroker $.Values.external.enabled }}
{{- /* It is never safe to stop the only broker, or the only controller. */}}
{{- $wait := ternary (int $.Values.preStop.timeoutSeconds) 0 (gt (int $own.replicas) 1) }}
{{- /* `helm upgrade --reuse-values` lacks this value after chart 0.2.0, and keeps the default of chart 0.3.0, a year. */}}
{{- $quorumWait := dig "quorumTimeoutSeconds" 31536000 $.Values.preStop | int }}
{{- $quorumWait = ternary 2880 $quorumWait (eq $quorumWait 31536000) }}
{{- $quorumWait = ternary $quorumWait 0 (gt $wait 0) }}
{{- $extraDisks := $own.storage.extraDisks | default list }}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $set.name }}
  namespace: {{ $.Release.Namespace | quote }}
  labels:
    {{- include "ringmain.labels" $ | nindent 4 }}
    app.kubernetes.io/component: {{ $component }}
spec:
  serviceName: {{ $name }}-nodes
  replicas: {{ $own.replicas }}
  # No node is ready before the other voters run. Under this policy an update deletes the last pod even while
  # an earlier one is down, so the pre-stop hook guards the quorum.
  podManagementPolicy: Parallel
  updateStrategy:
    {{- if eq ($.Values.updateStrategy | default "") "OnDelete" }}
    type: OnDelete
    {{- else }}
    type: RollingUpdate
    # Without this, a broken pod that is deleted ahead of its turn returns with the former template.
    rollingUpdate: {partition: 0}
    {{- end }}
  selector:
    matchLabels:
      {{- include "ringmain.selector" $ | nindent 6 }}
      app.kubernetes.io/component: {{ $component }}
  template:
    metadata:
      labels:
        {{- include "ringmain.selector" $ | nindent 8 }}
        app.kubernetes.io/component: {{ $component }}
        {{- include "ringmain.strings" $.Values.podLabels | indent 8 }}
      annotations:
        checksum/config: {{ print (include "ringmain.properties" (dict "root" $ "set" $set)) ($.Files.Get "files/start") (ternary $.Values.external.hosts list $isExternal) | sha256sum | quote }}
        {{- include "ringmain.strings" $.Values.podAnnotations | indent 8 }}
    spec:
      # After the pre-stop hook, a node hands over its partitions for up to 30 s (35 s if a disk hangs), and then flushes them.
      terminationGracePeriodSeconds: {{ add $wait $quorumWait 120 }}
      automountServiceAccountToken: false
      enableServiceLinks: false
      securityContext: {{ toJson $.Values.podSecurityContext }}
      {{- with $.Values.serviceAccountName }}
      serviceAccountName: {{ quote . }}
      {{- end }}
      {{- with $.Values.priorityClassName }}
      priorityClassName: {{ quote . }}
      {{- end }}
      {{- with $.Values.image.pullSecrets }}
      imagePullSecrets:
        {{- range . }}
        - name: {{ quote . }}
        {{- end }}
      {{- end }}
      {{- range $key, $value := pick $own "affinity" "nodeSelector" "tolerations" "topologySpreadConstraints" }}
      {{- if $value }}
      {{ $key }}: {{ toJson $value }}
      {{- end }}
      {{- end }}
      {{- if not $own.affinity }}
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels:
                    {{- include "ringmain.selector" $ | nindent 20 }}
                    app.kubernetes.io/component: {{ $component }}
      {{- end }}
      containers:
        - name: ringmain
          image: {{ include "ringmain.image" $ | quote }}
          imagePullPolicy: {{ $.Values.image.pullPolicy }}
          command: [bash, /etc/ringmain/chart/start]
          env:
            - name: POD_NAME
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            - name: POD_IP
              valueFrom: {fieldRef: {fieldPath: status.podIP}}
            - {name: COMPONENT, value: {{ $component }}}
            - {name: FIRST_NODE_ID, value: "{{ $set.firstNodeId }}"}
            - {name: NODES_DOMAIN, value: {{ include "ringmain.nodesDomain" $ | quote }}}
            - {name: LISTENERS, value: {{ join " " $set.listeners | quote }}}
            {{- /* For the pre-stop hook and `cluster status`. */}}
            - {name: RINGMAIN_ADMIN_TOKEN_FILE, value: /var/lib/ringmain/data/admin-token}
            {{- if not $.Values.controllers.enabled }}
            - {name: BROKER_VOTERS, value: "3"}
            {{- end }}
            {{- if $isBroker }}
            - {name: RINGMAIN_COMMAND_CONFIG, value: /run/ringmain/client.properties}
            {{- end }}
            {{- /* Not in the ConfigMap, which also reaches pods that have the former profile and volumes. */}}
            {{- if ne $.Values.seccomp.type "RuntimeDefault" }}
            - {name: IO_BACKEND, value: io_uring}
            {{- end }}
            - {name: DATA_DIRECTORIES, value: "/var/lib/ringmain/data{{ range $extraDisks }},/var/lib/ringmain-{{ .name }}/data{{ end }}"}
            {{- with $own.rackLabel }}
            - {name: RACK_LABEL, value: {{ quote . }}}
            - {name: RACK_REQUIRED, value: "{{ $own.rackRequired | default false }}"}
            - name: RACK
              valueFrom: {fieldRef: {fieldPath: "metadata.labels['{{ . }}']"}}
            {{- end }}
            {{- if $isExternal }}
            - name: HOST_IP
              valueFrom: {fieldRef: {fieldPath: status.hostIP}}
            - {name: EXTERNAL_DOMAIN, value: {{ $.Values.external.domain | quote }}}
            {{- if eq $.Values.external.type "NodePort" }}
            - {name: EXTERNAL_FIRST_PORT, value: "{{ $.Values.external.firstNodePort }}"}
            {{- else }}
            - {name: EXTERNAL_PORT, value: "{{ $.Values.external.port }}"}
            {{- end }}
            {{- end }}
            {{- range $.Values.extraEnv }}
            - {{ toJson . }}
            {{- end }}
          ports:
            {{- range $set.listeners }}
            {{- $listener := splitList ":" . }}
            - {name: {{ first $listener | lower }}, containerPort: {{ last $listener }}}
            {{- end }}
            - {name: admin, containerPort: 9644}
            {{- with and $isBroker (include "ringmain.registryPort" $) }}
            - {name: registry, containerPort: {{ . }}}
            {{- end }}
          # /healthz succeeds during recovery and while the node waits for others, so neither restarts it.
          startupProbe:
            httpGet: {path: /healthz, port: admin}
            periodSeconds: 2
            timeoutSeconds: 2
            failureThreshold: 300
            terminationGracePeriodSeconds: {{ add $wait 120 }}
          livenessProbe:
            httpGet: {path: /healthz, port: admin}
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
            # A hung node must not get the pod's whole grace period.
            terminationGracePeriodSeconds: {{ add $wait 120 }}
          readinessProbe:
            httpGet: {path: /readyz, port: admin}
            periodSeconds: 2
            timeoutSeconds: 2
            failureThreshold: 3
          {{- if $wait }}
          lifecycle:
            preStop:
              exec:
                command: [bash, /etc/ringmain/chart/pre-stop, "{{ $wait }}", "{{ $quorumWait }}"]
          {{- end }}
          terminationMessagePolicy: FallbackToLogsOnError
          resources: {{ toJson $own.resources }}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
            seccompProfile:
              type: {{ $.Values.seccomp.type }}
              {{- if eq $.Values.seccomp.type "Localhost" }}
              localhostProfile: {{ $.Values.seccomp.localhostProfile | quote }}
              {{- end }}
          volumeMounts:
            - {name: data, mountPath: /var/lib/ringmain}
            {{- range $extraDisks }}
            - {name: disk-{{ .name }}, mountPath: /var/lib/ringmain-{{ .name }}}
            {{- end }}
            - {name: run, mountPath: /run/ringmain}
            - {name: chart, mountPath: /etc/ringmain/chart, readOnly: true}
            {{- if $.Values.tls.secretName }}
            - {name: tls, mountPath: /etc/ringmain/tls, readOnly: true}
            {{- end }}
            {{- if $.Values.sasl.secretName }}
            - {name: sasl, mountPath: /etc/ringmain/sasl, readOnly: true}
            {{- end }}
            {{- range $.Values.extraVolumeMounts }}
            - {{ toJson . }}
            {{- end }}
      volumes:
        # In memory, because it gets the private key and the passwords.
        - name: run
          emptyDir: {medium: Memory, sizeLimit: 4Mi}
        - name: chart
          configMap: {name: {{ $name }}}
        {{- with $.Values.tls.secretName }}
        - name: tls
          secret:
            secretName: {{ quote . }}
            defaultMode: 288 # 0440
            items:
              - {key: tls.crt, path: tls.crt}
              - {key: tls.key, path: tls.key}
              - {key: ca.crt, path: ca.crt}
        {{- end }}
        {{- with $.Values.sasl.secretName }}
        - name: sasl
          secret:
            secretName: {{ quote . }}
            defaultMode: 288 # 0440
            items:
              - {key: admin-password, path: admin-password}
              - {key: node-password, path: node-password}
        {{- end }}
        {{- range $.Values.extraVolumes }}
        - {{ toJson . }}
        {{- end }}
  volumeClaimTemplates:
    {{- range prepend $extraDisks dict }}
    - metadata:
        name: {{ with .name }}disk-{{ . }}{{ else }}data{{ end }}
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .className | default $own.storage.className }}
        storageClassName: {{ quote . }}
        {{- end }}
        resources:
          requests: {storage: {{ .size | default $own.storage.size | quote }}}
    {{- end }}
{{- end }}
