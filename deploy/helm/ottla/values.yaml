# The defaults give three nodes on three machines, each broker and controller. docs/kubernetes.md explains the chart.
# Values that are marked "fixed" cannot change after the installation.

image:
  # No image is published. Build one, and push it to your registry or load it into your machines.
  repository: ottla
  # The default is the chart's appVersion.
  tag: ""
  pullPolicy: IfNotPresent
  # Names of Secrets for a private registry.
  pullSecrets: []

# The number of brokers. Before a lower number takes effect, a hook moves all replicas off the leaving brokers.
replicas: 3

# Replicas of each partition, for internal topics and as the default for others. From 3 on, min.insync.replicas is 2.
# A later change affects neither existing topics nor min.insync.replicas (docs/kubernetes.md).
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
  nodeSelector: {}
  tolerations: []
  priorityClassName: ""

# A listener for clients outside of Kubernetes. It has the same TLS and SASL as the one for clients inside.
external:
  # None, NodePort or LoadBalancer. Each broker gets its own Service, and one more is for bootstrap.servers.
  type: None
  # The host that brokers advertise. {id} stands for the broker's id. LoadBalancer needs it: kafka-{id}.example.com
  # The default for NodePort is the address of the broker's machine.
  host: ""
  # For NodePort: the port for bootstrap.servers. Broker 0 has the next port, and so on.
  nodePort: 30092
  # For LoadBalancer: the networks that may connect. An empty list allows all.
  # Kubernetes also opens node ports for these Services, which only your firewall protects.
  sourceRanges: []
  # Annotations of these Services. {id} stands for the broker's id, or for "bootstrap".
  annotations: {}

tls:
  # A Secret with tls.crt, tls.key (PKCS #8) and ca.crt. It turns TLS on for all listeners. On or off is fixed.
  secretName: ""
  # If true, clients need a certificate of a CA in ca.crt.
  requireClientCertificates: false

# Both Secrets together turn SASL on for all listeners. On or off is fixed. Each key is a user, and its value the password.
sasl:
  # Clients, which authenticate with SCRAM-SHA-512. Each installation and upgrade stores these passwords in the cluster.
  usersSecretName: ""
  # Users with which the nodes authenticate to each other, using PLAIN. One is enough, except during a change of the password.
  nodesSecretName: ""
  # The key of that Secret with which the nodes authenticate.
  nodeUser: node

acls:
  # Denies everything that no ACL allows. Needs SASL.
  enabled: false
  # Names of users who may do everything. The nodes always may.
  superUsers: []

networkPolicy:
  # Only pods of this release reach the ports between nodes.
  enabled: true
  # Peers that may reach the other ports, as in `from` of a NetworkPolicy. An empty list allows all.
  clients: []
  external: []
  metrics: []
  console: []

console:
  # Adds a Service for the console. Without SASL, each visitor may do everything. `kubectl port-forward` needs no Service.
  service: false
  # Additional host names under which browsers reach the console, such as that of your Ingress.
  hostNames: []

schemaRegistry:
  # Each broker serves the schema registry (docs/schemas.md), at port 8081 of the Service for clients.
  # It uses the same TLS, authentication and ACLs as Kafka clients, and networkPolicy.clients applies to it.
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

# Additional environment variables of the nodes, as in `env` of a container.
env: []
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
