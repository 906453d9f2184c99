# Values of the chart hcube. Helm validates them with values.schema.json.

# Suffix of the object names, after the name of the release. The default is "hcube-operator".
nameOverride: ""
# Full name of the objects. By default it consists of the name of the release and nameOverride. For the release "hcube"
# it is "hcube-operator".
fullnameOverride: ""

# Labels and annotations of all objects of the chart.
commonLabels: {}
commonAnnotations: {}

crds:
  # Whether the chart installs and upgrades the CRDs Hypercube, HypercubeTopic and HypercubeGrant. Uninstalling the release
  # keeps the CRDs and all Hypercubes. Set this to false in a second release in the same Kubernetes cluster.
  install: true

# The only namespace that the operator watches. By default it watches all namespaces. With a namespace, the operator has
# no permissions in other namespaces, so it cannot match spec.allowedNamespaces.selector, and creates the ConfigMap for
# clients only in this one. It can still read the zones of nodes and the storage classes, unless rbac.clusterRole is false.
watchNamespace: ""

# Image of the operator. deploy/images/build creates the tag "dev".
image:
  repository: hcube-operator
  tag: dev
  # Digest such as "sha256:...". It replaces the tag.
  digest: ""
  pullPolicy: IfNotPresent

# Image of the peers, for each Hypercube without spec.image.
nodeImage:
  repository: hcube-node
  tag: dev
  digest: ""

# Image of the command line `hcube`, for `helm test`.
cliImage:
  repository: hcube
  tag: dev
  digest: ""
  pullPolicy: IfNotPresent

# Secrets for pulling the operator's image, such as [{name: registry}]
imagePullSecrets: []

operator:
  # One replica is the leader, the others are on standby.
  replicas: 2
  # DNS domain of the Kubernetes cluster.
  clusterDomain: cluster.local
  log:
    # Value of RUST_LOG, such as info or "info,hcube_operator=debug".
    level: info
    json: true
  resources:
    requests:
      cpu: 20m
      memory: 48Mi
    limits:
      memory: 256Mi
  # Additional environment variables: [{name: NAME, value: VALUE}]
  env: []
  # Additional labels and annotations of the operator's pods.
  podLabels: {}
  podAnnotations: {}
  nodeSelector: {}
  tolerations: []
  # Affinity of the pods. By default, each replica prefers its own node.
  affinity: {}
  topologySpreadConstraints: []
  priorityClassName: ""
  # Allows the eviction of only one replica at a time.
  podDisruptionBudget:
    enabled: true

serviceAccount:
  create: true
  # Name of the ServiceAccount. The default is the full name of the objects.
  name: ""
  annotations: {}

rbac:
  # Whether to create the operator's roles. operator/rbac.yaml lists their rules.
  create: true
  # Whether an operator with watchNamespace may read nodes and storage classes. Without this permission it ignores zones, and
  # does not check whether volumes can be expanded.
  clusterRole: true
  # Whether the default roles view, edit and admin include Hypercubes and HypercubeTopics. Only admin may change
  # HypercubeGrants.
  aggregate: true

# A Hypercube in the namespace of the release; the first installation needs `--wait`. Uninstalling the release keeps it with
# its data. To delete it, run `kubectl delete hypercube NAME`. Its spec.deletionPolicy decides about its volumes.
hypercube:
  enabled: false
  name: demo
  labels: {}
  annotations: {}
  # All fields of `kubectl explain hypercube.spec`. Omit replicas if you use `kubectl scale` or an autoscaler, because an
  # upgrade of the release would reset it. Example:
  #   slots: 64
  #   storage: {size: 20Gi}
  #   resources: {requests: {cpu: 500m, memory: 512Mi}}
  #   service: {type: LoadBalancer}
  #   hosts: [hcube.example.org]
  #   access: {kafkaListeners: {certificates: {caSecretName: clients-ca}, plaintext: Login}}
  #   archive: {url: "s3://backups/demo", region: eu-central-1, secretName: s3}
  #   restore: {}
  #   featureLevel: 1
  spec: {}

# `helm test` publishes a message and reads it back. It uses the Hypercube above if hypercube.enabled is true.
test:
  # Otherwise, the name of another Hypercube in the namespace of the release. Without one, there is no test.
  hypercube: ""
  # Name of the topic and the consumer group that the test creates.
  topic: helm-test
  deadlineSeconds: 240
  # Labels of the test's pod, if spec.networkPolicy.clients of the Hypercube requires them.
  podLabels: {}

metrics:
  # Service for the metrics of the operator.
  service:
    enabled: true
    annotations: {}
  # The next three objects need the CRDs of the Prometheus operator.
  # ServiceMonitor that scrapes the operator.
  serviceMonitor:
    enabled: false
    labels: {}
    interval: 30s
  # PodMonitor that scrapes the peers of all Hypercubes.
  podMonitor:
    enabled: false
    labels: {}
    interval: 30s
  # PrometheusRule with alerts.
  prometheusRule:
    enabled: false
    labels: {}
    # Address of the page with a runbook for each alert. Released charts contain its address on the web.
    runbookUrl: docs/runbooks.md
    # Additional rules.
    additionalRules: []
  # ConfigMap with a Grafana dashboard. Grafana's sidecar finds it by its label.
  dashboard:
    enabled: false
    labels:
      grafana_dashboard: "1"
    annotations: {}

# NetworkPolicy of the operator's pods, which only serve health checks and metrics. For the peers, see spec.networkPolicy
# of the Hypercube.
networkPolicy:
  enabled: false
  # Sources that may read the metrics. An empty list allows all sources. Example:
  #   - namespaceSelector: {matchLabels: {kubernetes.io/metadata.name: monitoring}}
  metricsFrom: []

# Additional objects, each as a mapping or as a string. Both may contain templates.
extraObjects: []
