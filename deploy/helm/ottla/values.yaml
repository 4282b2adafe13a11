# The defaults give three nodes on three machines, each broker and controller. docs/kubernetes.md explains the chart.
# Values that are marked "fixed" cannot change after the installation.

image:
  # No image is published. Build one, and push it to your registry or load it into your machines.
  repository: ottla
  # The default is the chart's appVersion.
  tag: ""
  # A digest such as sha256:0123..., which takes precedence over the tag.
  digest: ""
  pullPolicy: IfNotPresent
  # Names of Secrets for a private registry.
  pullSecrets: []

# Fixed. The name of the StatefulSet and the Service, and the prefix of all other names. The default is the release's name,
# followed by -ottla unless it contains that word.
fullnameOverride: ""

# The number of brokers. Before a lower number takes effect, a hook moves all replicas off the leaving brokers.
replicas: 3

# An admission policy refuses `kubectl scale`, autoscalers and manual edits of `replicas`, because they would bypass that hook.
# The policy belongs to no namespace, so turn it off if you may not create such objects.
refuseManualScaling: true

# Lets an upgrade start although pods are down or another check fails. Set it only for one upgrade, to repair a cluster.
skipChecks: false

# Replicas of each partition, for internal topics and as the default for others. From 3 on, min.insync.replicas is 2.
# A later change does not affect existing topics (docs/kubernetes.md).
replicationFactor: 3

# Fixed. The default depends only on the names of the namespace and the release.
clusterId: ""

# Settings of server.properties, for all nodes. Example: {num.partitions: 6}
config: {}

# The memory limit is a broker's memory budget (docs/sizing.md). If you lower it, lower the request, too.
resources:
  requests: {cpu: 500m, memory: 2Gi}
  limits: {memory: 2Gi}

# Fixed. The volume of each broker. An empty class is the default class of your Kubernetes.
storage:
  size: 20Gi
  className: ""

controllers:
  # Fixed. The number of voters: 1, 3 or 5.
  count: 3
  # Fixed. If false, the first brokers are also the controllers.
  separate: false
  # The remaining values apply only to separate controllers.
  resources:
    requests: {cpu: 100m, memory: 512Mi}
    limits: {memory: 512Mi}
  storage:
    size: 5Gi
    className: ""

placement:
  # No two brokers share a machine, and no two controllers. Turn this off only for experiments, such as on one machine.
  separateMachines: true
  # Spreads the pods evenly over zones, and sets broker.rack to the zone. Needs Kubernetes 1.35.
  racksFromZones: false

# These four are as in a pod's spec. The rule of placement.separateMachines is added to the affinity.
affinity: {}
nodeSelector: {}
tolerations: []
priorityClassName: ""

# The listeners for clients. The console and the schema registry use the TLS and the authentication of the first one.
#
#   name                        at most 12 lower-case letters and digits
#   port                        any but 8081, 9070 to 9077, 9404 and 9405
#   protocol                    PLAINTEXT, SSL, SASL_PLAINTEXT or SASL_SSL
#   mechanisms                  for SASL. The default is [SCRAM-SHA-512]. Mechanisms other than SCRAM need settings in `config`
#   requireClientCertificates   for TLS. If true, clients need a certificate of a CA in ca.crt
#   peers                       who may connect, as in `from` of a NetworkPolicy. The default allows all
#   type                        NodePort or LoadBalancer, for clients outside of Kubernetes. Each broker then gets its own
#                               Service, and one more is for bootstrap.servers
#
# With a type:
#
#   host           the host that brokers advertise, in which {id} stands for the broker's id. LoadBalancer needs one, such as
#                  kafka-{id}.example.com. The default for NodePort is the address of the broker's machine
#   nodePort       for NodePort: the port for bootstrap.servers. Broker 0 has the next port, and so on
#   sourceRanges   for LoadBalancer: the networks that may connect. Kubernetes also opens node ports for these Services, which
#                  only your firewall protects
#   annotations    annotations of the Services, in which {id} stands for the broker's id, or for "bootstrap"
listeners:
  - {name: clients, port: 9092, protocol: PLAINTEXT}

# The connections between nodes, which are independent of the listeners for clients.
nodes:
  # Nodes connect with the first protocol and accept all of them, so list two only during a change (docs/kubernetes.md).
  # With SSL, nodes identify each other by their certificate, and with SASL by a password, using PLAIN.
  protocols: [PLAINTEXT]
  # For SASL: a Secret in which each key is a user, and its value the password. One is enough, except during a rotation.
  secretName: ""
  # The key of that Secret with which the nodes authenticate.
  user: node

tls:
  # A Secret with tls.crt, tls.key (PKCS #8) and ca.crt, for all listeners with SSL or SASL_SSL.
  secretName: ""

# Topics to create if they are missing. Existing topics are never changed or deleted. Only the name is required.
# Example: {name: orders, partitions: 6, replicationFactor: 3, config: {retention.ms: 7d}}
topics: []

# SCRAM users. Each installation and upgrade stores their passwords, which it reads from Secrets. Users are never deleted.
# Example: {name: ann, secretName: ann, secretKey: password}, in which that key is the default.
users: []

acls:
  # Denies everything that no ACL allows. Needs SASL between the nodes.
  enabled: false
  # Names of users who may do everything. The nodes always may.
  superUsers: []
  # ACLs to create. They are never deleted. The keys are the options of `ottla acl create`: principal, topic, group,
  # transactionalId, cluster, prefixed, operation (a list), producer, consumer, deny and host.
  # Example: {principal: ann, consumer: true, topic: orders, group: billing}
  rules: []

networkPolicy:
  # Only pods of this release reach the ports between nodes.
  enabled: true
  # Peers that may reach these ports, as in `from` of a NetworkPolicy. An empty list allows all.
  metrics: []
  console: []

console:
  # Adds a Service for the console. `kubectl port-forward` needs none.
  service: false
  # Additional host names under which browsers reach the console, such as that of your Ingress.
  hostNames: []

schemaRegistry:
  # Each broker serves the schema registry (docs/schemas.md), at port 8081 of the Service for clients.
  # The peers of the first listener apply to it.
  enabled: false

tiering:
  # The object store, such as s3://bucket/prefix (docs/tiered-storage.md).
  url: ""
  # A Secret whose keys become environment variables, such as AWS_ACCESS_KEY_ID.
  secretName: ""

monitoring:
  # These two need the Prometheus Operator.
  podMonitor: false
  prometheusRule: false
  # A ConfigMap with the label grafana_dashboard.
  dashboard: false
  # Labels by which your Prometheus and Grafana select these objects.
  labels: {}

# Additional environment variables, volumes and mounts, as in a pod's spec. The pods of hooks get them too, to check the settings.
env: []
extraVolumes: []
extraVolumeMounts: []
# These two also apply to the pods of hooks, so that they can turn off the sidecar of a service mesh.
podAnnotations: {}
podLabels: {}
# Annotations of the nodes' ServiceAccount, such as a cloud's role for the bucket. The account has no rights in Kubernetes.
serviceAccountAnnotations: {}
# Set the three ids to null if your platform assigns them.
podSecurityContext:
  runAsNonRoot: true
  runAsUser: 1000
  runAsGroup: 1000
  fsGroup: 1000
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: {type: RuntimeDefault}
