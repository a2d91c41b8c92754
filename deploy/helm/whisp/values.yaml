# See docs/operate/kubernetes.md.

image:
  # Required: where you pushed the image built from deploy/Dockerfile.
  repository: ""
  # Default: the chart's appVersion.
  tag: ""
  pullPolicy: IfNotPresent
  pullSecrets: []

# Three nodes tolerate the loss of one. Before you lower this, remove each node with `whisp node remove`.
replicas: 3

token:
  # A Secret with the cluster token under the key `token`. Default: the chart generates one and keeps it.
  # Set this if the chart is rendered without access to the cluster, as by `helm template` and Argo CD.
  existingSecret: ""

# The nodes' configuration file, as YAML; docs/reference/configuration.md lists the keys. It is stored in a Secret.
# The data directory, node name, listen addresses and seed nodes are set by the chart.
config:
  log_format: json
  containers:
    # Keep the sum of this and builds.memory well below resources.limits.memory.
    memory: 2GB
    # A pod cannot see the cluster's networks, so the node could not choose free ranges itself.
    network: 198.18.0.0/18
  builds:
    memory: 2GB
  egress:
    network: 198.18.64.0/18
  runtimes:
    dir: /opt/whisp/runtimes

# Further variables, volumes and mounts of the container, in Kubernetes' format.
extraEnv: []
extraVolumes: []
extraVolumeMounts: []

resources:
  requests:
    cpu: 500m
    memory: 3Gi
  limits:
    memory: 5Gi

# Kubernetes does not allow changes to these after the installation.
persistence:
  size: 20Gi
  # Default: the cluster's default class.
  storageClass: ""

# The node creates namespaces, mounts, control groups and firewall rules for its sandboxes. Actions get no privileges.
securityContext:
  privileged: true
  runAsUser: 0
  runAsGroup: 0
podSecurityContext:
  # If you or an admission policy set fsGroup, the kubelet need not change every file at every start.
  fsGroupChangePolicy: OnRootMismatch

# "required" puts each pod on a machine of its own, "preferred" also allows fewer machines, and "none" adds no rule.
antiAffinity: preferred
# Merged over that rule.
affinity: {}
nodeSelector: {}
tolerations: []
topologySpreadConstraints: []
priorityClassName: ""
podAnnotations: {}
podLabels: {}

# Longer than http.shutdown_delay plus drain_timeout, so that running activations finish.
terminationGracePeriodSeconds: 360

# Lets evictions take one pod at a time. Not created for a single replica, where it would protect nothing.
podDisruptionBudget:
  enabled: true

service:
  type: ClusterIP
  port: 3233
  # PreferDualStack adds an address of the other family in a dual-stack cluster.
  ipFamilyPolicy: ""
  annotations: {}

dashboard:
  # Listens on the pod's loopback address, for `kubectl port-forward`.
  enabled: true

ingress:
  enabled: false
  host: ""
  className: ""
  annotations: {}
  # A Secret with the host's certificate. Without one, clients send their keys in clear text.
  tlsSecret: ""

monitoring:
  # A PodMonitor; needs the Prometheus Operator.
  enabled: false
  interval: 30s
  # Labels by which your Prometheus selects monitors and rules.
  labels: {}
  # The contents of a Prometheus rule file, for a PrometheusRule. Use --set-file.
  rules: ""

clusterDomain: cluster.local
