# docs/operations/kubernetes.md explains these values.

image:
  # Required: HOST/PATH of an image that deploy/build-image.sh or a release has built.
  repository: ""
  # Default: the chart's appVersion.
  tag: ""
  pullPolicy: IfNotPresent
  # Names of secrets.
  pullSecrets: []

# The number of brokers. Lowering it first moves all replicas off the brokers that it removes.
replicas: 3
# The first pods are also the controllers: 1, 3 or 5. Cannot be changed later.
controllers: 3
# The DNS domain of the Kubernetes cluster. Cannot be changed later.
clusterDomain: cluster.local

# Server properties, such as `num.partitions: 6`. A value may refer to a variable of `env` as ${env:NAME}.
config: {}
# Environment variables of the brokers, as in a pod.
env: []

storage:
  # These two cannot be changed later. An empty class is the cluster's default.
  size: 100Gi
  className: ""
  # A second volume for each broker's journal, such as 1Gi. It raises the throughput of small batches.
  # docs/operations/hardware.md#a-volume-for-the-journal says how to add or remove it later.
  journalSize: ""
  journalClassName: ""
  # Lets a scale-up use existing claims. Only for brokers that were removed without being decommissioned.
  reuseClaims: false

zones:
  # The label, on nodes and pods, whose value becomes broker.rack: usually topology.kubernetes.io/zone.
  label: ""

tls:
  # A secret with tls.crt, tls.key and ca.crt. Turns TLS on for every port. Cannot be turned on or off later.
  secret: ""

sasl:
  # A secret whose `password` is the first password of the user `admin`. Turns SCRAM and ACLs on, and needs TLS.
  secret: ""
  # The subject of tls.crt, such as CN=ottla. The nodes are super users under this name.
  nodeSubject: ""
  # More super users, such as User:alice.
  superUsers: []

external:
  # LoadBalancer or NodePort gives each broker a service for clients outside Kubernetes.
  type: ""
  # The host that a broker advertises, with {id} for its node id. For NodePort the default is the node's address.
  host: ""
  # For NodePort: the port of broker 0. Broker N has this plus N.
  firstNodePort: 31090
  # Annotations of the services; values may contain {id}.
  annotations: {}
  # For LoadBalancer: the networks that may connect.
  sourceRanges: []
  # Allows external access without SASL. Anyone who can connect may then do everything.
  allowAnonymous: false

networkPolicy:
  # Closes the inter-broker and controller ports to other pods. The cluster's network plugin must enforce policies.
  enabled: true
  # Who may reach the Kafka, external, console and registry ports, as in a policy's `from`. Default: everyone.
  clients: []

schemaRegistry:
  enabled: false

# How long a terminating pod keeps serving while the quorum or a partition cannot do without it.
safeToStopSeconds: 300
# Refuses `kubectl scale`. This installs a cluster-wide admission policy.
scaleGuard: true

# Set this to false for a Kubernetes cluster with fewer nodes than brokers.
onePodPerNode: true
resources:
  requests: {cpu: 500m, memory: 1Gi}
nodeSelector: {}
tolerations: []
priorityClassName: ""
podLabels: {}
podAnnotations: {}
podSecurityContext:
  runAsNonRoot: true
  runAsUser: 10001
  runAsGroup: 10001
  fsGroup: 10001
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: {type: RuntimeDefault}
