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

# A Deployment of nodes that run code and store nothing, so that they can come and go.
compute:
  # Ignored with autoscaling.
  replicas: 0
  # The container memory of each pod. Default: config.containers.memory.
  memory: ""
  # Default: config.tags.
  tags: []
  antiAffinity: preferred
  topologySpreadConstraints: []
  # If set here, these replace the values at the top level: resources, nodeSelector, tolerations, affinity,
  # priorityClassName and terminationGracePeriodSeconds.

  # A ScaledObject; needs KEDA and Prometheus.
  autoscaling:
    enabled: false
    # Required: the URL of Prometheus.
    prometheus: ""
    # The job that scrapes all pods, and labels compute pods node_role=compute. Default: that of monitoring.enabled.
    job: ""
    minReplicas: 0
    maxReplicas: 10
    # The percentage of the cluster's container memory that running and waiting work should need.
    targetUtilization: 80

zones:
  # Spreads the pods over topology.kubernetes.io/zone, and gives each node its zone. Needs Kubernetes 1.35, or the
  # feature gate PodTopologyLabelsAdmission.
  enabled: false
  # "preferred" also schedules a pod of the StatefulSet that makes the zones uneven, as it always does for compute pods.
  spread: required

token:
  # A Secret with the cluster token under the key `token`. Default: the chart generates one and keeps it.
  # Set this if the chart is rendered without access to the cluster, as by `helm template` and Argo CD.
  existingSecret: ""

# The nodes' configuration file, as YAML; docs/reference/configuration.md lists the keys. It is stored in a Secret.
# The data directory, node name, listen addresses and seed nodes are set by the chart.
# cluster.leave_on_stop is refused, because a rollout would copy all data twice.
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

# "required" puts each pod on a machine of its own, so that losing a machine loses one replica. For a trial on fewer
# machines, use "preferred". "none" adds no rule.
antiAffinity: required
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

# Lets evictions take one pod of the StatefulSet at a time. Not created for a single replica.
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
  # A Secret with the host's certificate. Required, unless externalTls is true.
  tlsSecret: ""
  # Whether TLS ends elsewhere, such as at a cloud load balancer or with the controller's default certificate.
  externalTls: false
  apps:
    # Also routes every name directly below config.http.apps_domain.
    enabled: false
    # The apps' own domains.
    domains: []
    # A Secret with a certificate for the wildcard and those domains. Default: ingress.tlsSecret.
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
