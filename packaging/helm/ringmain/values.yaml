# docs/kubernetes.md is the guide to this chart.

# Replaces RELEASE-ringmain in the names of all objects.
fullnameOverride: ""
clusterDomain: cluster.local

image:
  # No image is published. Build packaging/Containerfile and push it to your registry.
  repository: ringmain
  # Default: the chart's appVersion.
  tag: ""
  pullPolicy: IfNotPresent
  # Names of secrets.
  pullSecrets: []

# Settings of all nodes, by their names in docs/configuration.md. For example, log.retention.ms: 3d
config: {}

brokers:
  # Without dedicated controllers: 1, or at least 3. The first three are then the voters.
  replicas: 3
  # Settings of the brokers only.
  config: {}
  # A node runs one shard for each whole CPU of its limit, and fits its budgets to the memory limit.
  resources:
    requests: {cpu: 2, memory: 4Gi}
    limits: {cpu: 2, memory: 4Gi}
  storage:
    size: 100Gi
    # Default: the cluster's default class. It must give ext4 or XFS.
    className: ""
    # Further volumes of each broker, such as [{name: b}, {name: c, size: 4Ti, className: hdd}]. The size and class
    # default to those above. Each is mounted at /var/lib/ringmain-NAME.
    extraDisks: []
    # Names that an upgrade may take out of extraDisks, because `ringmain disk drain` has emptied them.
    drainedDisks: []
  # The pod label whose value becomes broker.rack, such as topology.kubernetes.io/zone.
  # Kubernetes copies that one from the machine to the pod only since 1.35.
  rackLabel: ""
  # Whether a broker without that label refuses to start. Otherwise it warns, and has no rack.
  rackRequired: false
  # Default: prefer a different machine for each pod.
  affinity: {}
  nodeSelector: {}
  tolerations: []
  topologySpreadConstraints: []

# Dedicated controllers. Neither `enabled` nor `replicas` can change after the installation.
controllers:
  enabled: false
  replicas: 3
  config: {}
  resources:
    requests: {cpu: 500m, memory: 1Gi}
    limits: {memory: 1Gi}
  storage:
    size: 10Gi
    className: ""
  affinity: {}
  nodeSelector: {}
  tolerations: []
  topologySpreadConstraints: []

tls:
  # A secret with tls.crt, tls.key and ca.crt. It turns on TLS for clients and between nodes.
  secretName: ""
  # Whether clients need a certificate of that authority: none or required.
  clientAuth: none

sasl:
  # A secret with admin-password and node-password. It turns on SCRAM for clients, and ACLs.
  secretName: ""
  # Further principals that no ACL restricts, such as User:operator.
  superUsers: []

admin:
  # Whether the brokers' admin HTTP has TLS and needs a log-in: a client's with SASL, or else a certificate.
  # Without it, metrics have totals and no names on a cluster with tls or sasl.
  secured: false

# The schema registry, on port 8081 of the bootstrap service. It has the clients' TLS, users and ACLs.
schemaRegistry:
  enabled: false

# A listener for clients outside Kubernetes, with a service for each broker.
external:
  enabled: false
  # NodePort or LoadBalancer.
  type: NodePort
  # The advertised host of each broker, in order. Or set `domain` to advertise POD.DOMAIN.
  # With neither, NodePort advertises the address of the pod's machine.
  hosts: []
  domain: ""
  # NodePort: broker N gets this port plus N.
  firstNodePort: 31090
  # LoadBalancer: the port, and the client networks that may connect.
  port: 9095
  sourceRanges: []
  annotations: {}

# The default profiles of container runtimes block io_uring.
seccomp:
  # Localhost uses files/seccomp.json. Unconfined filters no system calls. With either, a node requires io_uring.
  # RuntimeDefault needs nothing on the machines. Where it blocks io_uring, a node runs on epoll, which is slower.
  type: Localhost
  # The profile's path below the kubelet's seccomp directory.
  localhostProfile: ringmain.json
  # A DaemonSet that copies the profile there on each machine. It needs a hostPath volume.
  installer:
    enabled: true
    kubeletDirectory: /var/lib/kubelet

# RollingUpdate, or OnDelete: an upgrade then replaces only the pods that you delete.
updateStrategy: RollingUpdate

preStop:
  # How long a pod waits until it can be stopped safely, before it stops anyway. 0 turns the wait off.
  timeoutSeconds: 600
  # How much longer it waits while the quorum depends on it, or another pod is stopping. The pod's grace period is both and
  # 120 s: an hour. With Karpenter, keep that well below the NodePool's terminationGracePeriod.
  quorumTimeoutSeconds: 2880

disruptionBudget:
  enabled: true

# Needs the Prometheus Operator.
serviceMonitor:
  enabled: false
  interval: 15s
  # With admin.secured, a secret with Prometheus's log-in: username and password with SASL, and tls.crt and tls.key
  # without SASL or with tls.clientAuth=required.
  secretName: ""
  labels: {}

# For the pods of all nodes.
podAnnotations: {}
podLabels: {}
priorityClassName: ""
serviceAccountName: ""
podSecurityContext:
  runAsNonRoot: true
  runAsUser: 10001
  runAsGroup: 10001
  fsGroup: 10001
  # Otherwise the kubelet visits every segment at each start.
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: {type: RuntimeDefault}
extraEnv: []
extraVolumes: []
extraVolumeMounts: []
