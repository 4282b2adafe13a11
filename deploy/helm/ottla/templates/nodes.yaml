{{- range $component := .Values.controllers.separate | ternary (list "broker" "controller") (list "broker") }}
{{- with $ }}
{{- $isBroker := eq $component "broker" }}
{{- $name := print (include "ottla.name" .) ($isBroker | ternary "" "-controller") }}
{{- $own := $isBroker | ternary .Values .Values.controllers }}
{{- $selector := set (include "ottla.selector" . | fromYaml) "app.kubernetes.io/component" $component }}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name }}
  namespace: {{ quote .Release.Namespace }}
  labels: {{- include "ottla.labels" . | nindent 4 }}
spec:
  serviceName: {{ include "ottla.name" . }}-nodes
  replicas: {{ $isBroker | ternary .Values.replicas .Values.controllers.count }}
  # No pod becomes ready without a quorum, so none may wait for another one.
  podManagementPolicy: Parallel
  selector:
    matchLabels: {{ toJson $selector }}
  template:
    metadata:
      labels: {{ merge (dict "ottla-node" "true") $selector .Values.podLabels | toJson }}
      {{- $scripts := print (.Files.Get "scripts/start") (.Files.Get "scripts/library") | sha256sum }}
      {{- $annotations := dict "checksum/scripts" $scripts "ottla-settings" (include "ottla.properties" .) }}
      annotations: {{ merge $annotations .Values.podAnnotations | toJson }}
    spec:
      {{- include "ottla.pod" . | nindent 6 }}
      serviceAccountName: {{ include "ottla.name" . }}
      # Time to move the leaders away, and to write the logs to disk.
      terminationGracePeriodSeconds: 300
      {{- if .Values.placement.separateMachines }}
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels: {{ toJson $selector }}
      {{- end }}
      topologySpreadConstraints:
        - topologyKey: topology.kubernetes.io/zone
          maxSkew: 1
          whenUnsatisfiable: {{ .Values.placement.racksFromZones | ternary "DoNotSchedule" "ScheduleAnyway" }}
          labelSelector:
            matchLabels: {{ toJson $selector }}
      containers:
        - name: ottla
          {{- include "ottla.container" . | nindent 10 }}
          command: [/chart/start]
          ports:
            {{- if $isBroker }}
            - {name: internal, containerPort: 9091}
            - {name: clients, containerPort: 9092}
            - {name: external, containerPort: 9094}
            - {name: console, containerPort: 9405}
            {{- if .Values.schemaRegistry.enabled }}
            - {name: registry, containerPort: 8081}
            {{- end }}
            {{- end }}
            - {name: controller, containerPort: 9093}
            - {name: metrics, containerPort: 9404}
          env:
            {{- include "ottla.env" . | nindent 12 }}
            - {name: POD_NAME, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
            # In a plain value, Kubernetes would replace $(NAME) and $$.
            - {name: SETTINGS, valueFrom: {fieldRef: {fieldPath: "metadata.annotations['ottla-settings']"}}}
            - {name: DOMAIN, value: {{ include "ottla.domain" . }}}
            - {name: COMPONENT, value: {{ $component }}}
            # The number of pods in this set that are controllers.
            - {name: VOTERS, value: {{ and $isBroker .Values.controllers.separate | ternary 0 .Values.controllers.count | quote }}}
            - {name: CLUSTER_ID, value: {{ include "ottla.clusterId" . | quote }}}
            - {name: QUORUM, value: {{ include "ottla.quorum" . | quote }}}
            - {name: SUPER_USERS, value: "{{ range .Values.acls.superUsers }}User:{{ . }};{{ end }}"}
            {{- if and $isBroker .Values.placement.racksFromZones }}
            - {name: ZONE, valueFrom: {fieldRef: {fieldPath: "metadata.labels['topology.kubernetes.io/zone']"}}}
            {{- end }}
            {{- if and $isBroker (ne .Values.external.type "None") }}
            {{- with .Values.external.host }}
            - {name: EXTERNAL_HOST, value: {{ quote . }}}
            {{- else }}
            - {name: EXTERNAL_HOST, valueFrom: {fieldRef: {fieldPath: status.hostIP}}}
            {{- end }}
            {{- if eq .Values.external.type "NodePort" }}
            - {name: NODE_PORT, value: {{ quote .Values.external.nodePort }}}
            {{- end }}
            {{- end }}
            {{- range .Values.env }}
            - {{ toJson . }}
            {{- end }}
          {{- with .Values.tiering.secretName }}
          envFrom:
            - secretRef: {name: {{ quote . }}}
          {{- end }}
          startupProbe:
            httpGet: {path: /health/live, port: metrics}
            periodSeconds: 2
            timeoutSeconds: 5
            failureThreshold: 900
          # A rolling update and the disruption budget wait for this probe.
          readinessProbe:
            httpGet: {path: /health/in-sync, port: metrics}
            periodSeconds: 2
            timeoutSeconds: 5
          # A restart would not help a node that waits for others, so this probe ignores them.
          livenessProbe:
            httpGet: {path: /health/live, port: metrics}
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          resources: {{ toJson $own.resources }}
          volumeMounts:
            - {name: data, mountPath: /var/lib/kafka/data}
            {{- include "ottla.mounts" . | nindent 12 }}
      volumes:
        - {name: chart, configMap: {name: {{ include "ottla.name" . }}, defaultMode: 365}}
        {{- include "ottla.volumes" . | nindent 8 }}
  volumeClaimTemplates:
    - apiVersion: v1
      kind: PersistentVolumeClaim
      metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        {{- with $own.storage.className }}
        storageClassName: {{ quote . }}
        {{- end }}
        resources:
          requests: {storage: {{ $own.storage.size }}}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ $name }}
  namespace: {{ quote .Release.Namespace }}
  labels: {{- include "ottla.labels" . | nindent 4 }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {{ toJson $selector }}
{{- end }}
{{- end }}
