# A cluster of three nodes, each broker and controller, and any number of further brokers. docs/kubernetes.md explains
# how to use it.
---
# Gives each node a name that clients and other nodes can resolve: ottla-0.ottla.
apiVersion: v1
kind: Service
metadata:
  name: ottla
  labels: {app: ottla}
spec:
  clusterIP: None
  # The nodes must find each other while they are not ready: at their start, and after a network cut.
  publishNotReadyAddresses: true
  selector: {app: ottla}
  ports:
    - {name: clients, port: 9092}
    - {name: controllers, port: 9093}
    - {name: metrics, port: 9404}
---
# Clients begin here: ottla-bootstrap:9092.
apiVersion: v1
kind: Service
metadata:
  name: ottla-bootstrap
  labels: {app: ottla}
spec:
  selector: {app: ottla}
  ports:
    - {name: clients, port: 9092}
---
# Only one pod of both sets may be down. Then the quorum keeps its majority.
# A ready pod may not be in sync yet (docs/known-issues.md).
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: ottla
  labels: {app: ottla}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {app: ottla}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: ottla
  labels: {app: ottla}
spec:
  serviceName: ottla
  replicas: 3
  # The first start needs all controllers. So does the return of a pod with a new volume.
  podManagementPolicy: Parallel
  selector:
    matchLabels: {app: ottla}
  template:
    metadata:
      labels: {app: ottla}
      annotations:
        prometheus.io/scrape: "true"
        prometheus.io/port: "9404"
    spec:
      # Time to move the leaders away and to write the logs to disk.
      terminationGracePeriodSeconds: 300
      securityContext:
        runAsNonRoot: true
        runAsUser: 1000
        fsGroup: 1000
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: {type: RuntimeDefault}
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: {app: ottla}
      containers:
        - name: ottla
          image: ottla
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          ports:
            - {name: clients, containerPort: 9092}
            - {name: controllers, containerPort: 9093}
            - {name: metrics, containerPort: 9404}
          env:
            - name: POD_NAME
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            # 0, 1 and 2. Kubernetes sets this label since version 1.28.
            - name: KAFKA_NODE_ID
              valueFrom: {fieldRef: {fieldPath: "metadata.labels['apps.kubernetes.io/pod-index']"}}
            # Any text, but the same on all nodes. Choose your own before the first start.
            - {name: CLUSTER_ID, value: ottla-on-kubernetes}
            - {name: KAFKA_PROCESS_ROLES, value: "broker,controller"}
            - {name: KAFKA_CONTROLLER_QUORUM_VOTERS, value: "0@ottla-0.ottla:9093,1@ottla-1.ottla:9093,2@ottla-2.ottla:9093"}
            - {name: KAFKA_CONTROLLER_LISTENER_NAMES, value: CONTROLLER}
            - {name: KAFKA_LISTENERS, value: "PLAINTEXT://:9092,CONTROLLER://:9093"}
            - {name: KAFKA_ADVERTISED_LISTENERS, value: "PLAINTEXT://$(POD_NAME).ottla:9092"}
            - {name: KAFKA_LISTENER_SECURITY_PROTOCOL_MAP, value: "PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT"}
            - {name: KAFKA_DEFAULT_REPLICATION_FACTOR, value: "3"}
            - {name: KAFKA_MIN_INSYNC_REPLICAS, value: "2"}
            # New brokers get their share of the replicas (docs/balancing.md).
            - {name: KAFKA_OTTLA_BALANCE_ENABLE, value: "true"}
            - {name: KAFKA_OTTLA_HTTP_ADDRESS, value: "0.0.0.0:9404"}
          # After a crash, a node first checks its logs.
          startupProbe:
            httpGet: {path: /health/ready, port: metrics}
            periodSeconds: 2
            failureThreshold: 900
          readinessProbe:
            httpGet: {path: /health/ready, port: metrics}
            periodSeconds: 5
          # A broker that is cut off is not ready, but a restart would not help it.
          livenessProbe:
            httpGet: {path: /health/live, port: metrics}
            periodSeconds: 10
            failureThreshold: 6
          resources:
            requests: {cpu: 500m, memory: 1Gi}
            limits: {memory: 2Gi}
          volumeMounts:
            - {name: data, mountPath: /var/lib/kafka/data}
            - {name: tmp, mountPath: /tmp}
      volumes:
        - name: tmp
          emptyDir: {}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests:
            storage: 20Gi
---
# Further brokers, which are no controllers. All other settings are those of the voters.
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: ottla-broker
  labels: {app: ottla}
spec:
  serviceName: ottla
  # Raise this number to add brokers. Drain the last broker before you lower it.
  replicas: 0
  # A pod's number is its node id, and the voters have 0, 1 and 2.
  ordinals: {start: 3}
  # A rolling update could stop one of these pods and a voter at the same time.
  updateStrategy: {type: OnDelete}
  podManagementPolicy: Parallel
  selector:
    matchLabels: {app: ottla, role: broker}
  template:
    metadata:
      labels: {app: ottla, role: broker}
      annotations:
        prometheus.io/scrape: "true"
        prometheus.io/port: "9404"
    spec:
      # Time to move the leaders away and to write the logs to disk.
      terminationGracePeriodSeconds: 300
      securityContext:
        runAsNonRoot: true
        runAsUser: 1000
        fsGroup: 1000
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: {type: RuntimeDefault}
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: {app: ottla}
      containers:
        - name: ottla
          image: ottla
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          ports:
            - {name: clients, containerPort: 9092}
            - {name: metrics, containerPort: 9404}
          env:
            - name: POD_NAME
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            - name: KAFKA_NODE_ID
              valueFrom: {fieldRef: {fieldPath: "metadata.labels['apps.kubernetes.io/pod-index']"}}
            # The same as above.
            - {name: CLUSTER_ID, value: ottla-on-kubernetes}
            - {name: KAFKA_PROCESS_ROLES, value: broker}
            - {name: KAFKA_CONTROLLER_QUORUM_VOTERS, value: "0@ottla-0.ottla:9093,1@ottla-1.ottla:9093,2@ottla-2.ottla:9093"}
            - {name: KAFKA_CONTROLLER_LISTENER_NAMES, value: CONTROLLER}
            - {name: KAFKA_LISTENERS, value: "PLAINTEXT://:9092"}
            - {name: KAFKA_ADVERTISED_LISTENERS, value: "PLAINTEXT://$(POD_NAME).ottla:9092"}
            - {name: KAFKA_LISTENER_SECURITY_PROTOCOL_MAP, value: "PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT"}
            - {name: KAFKA_DEFAULT_REPLICATION_FACTOR, value: "3"}
            - {name: KAFKA_MIN_INSYNC_REPLICAS, value: "2"}
            - {name: KAFKA_OTTLA_BALANCE_ENABLE, value: "true"}
            - {name: KAFKA_OTTLA_HTTP_ADDRESS, value: "0.0.0.0:9404"}
          # After a crash, a node first checks its logs.
          startupProbe:
            httpGet: {path: /health/ready, port: metrics}
            periodSeconds: 2
            failureThreshold: 900
          readinessProbe:
            httpGet: {path: /health/ready, port: metrics}
            periodSeconds: 5
          # A broker that is cut off is not ready, but a restart would not help it.
          livenessProbe:
            httpGet: {path: /health/live, port: metrics}
            periodSeconds: 10
            failureThreshold: 6
          resources:
            requests: {cpu: 500m, memory: 1Gi}
            limits: {memory: 2Gi}
          volumeMounts:
            - {name: data, mountPath: /var/lib/kafka/data}
            - {name: tmp, mountPath: /tmp}
      volumes:
        - name: tmp
          emptyDir: {}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests:
            storage: 20Gi
