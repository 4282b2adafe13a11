{{- range $component := .Values.controllers.separate | ternary (list "broker" "controller") (list "broker") }}
{{- with $ }}
{{- $isBroker := eq $component "broker" }}
{{- $name := print (include "ottla.name" .) ($isBroker | ternary "" "-controller") }}
{{- $own := $isBroker | ternary .Values .Values.controllers }}
{{- $replicas := $isBroker | ternary .Values.replicas .Values.controllers.count }}
{{- $selector := set (include "ottla.selector" . | fromYaml) "app.kubernetes.io/component" $component }}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name }}
  namespace: {{ quote .Release.Namespace }}
  labels: {{- include "ottla.labels" . | nindent 4 }}
  # The admission policy accepts only this number of replicas.
  annotations: {ottla-replicas: {{ quote $replicas }}}
spec:
  serviceName: {{ include "ottla.name" . }}-nodes
  replicas: {{ $replicas }}
  # No pod becomes ready without a quorum, so none may wait for another one.
  podManagementPolicy: Parallel
  selector:
    matchLabels: {{ toJson $selector }}
  template:
    metadata:
      labels: {{ merge (dict "ottla-node" "true") $selector .Values.podLabels | toJson }}
      {{- $scripts := print (.Files.Get "scripts/start") (.Files.Get "scripts/configure") (.Files.Get "scripts/library") | sha256sum }}
      {{- $annotations := dict "checksum/scripts" $scripts "ottla-settings" (include "ottla.properties" .) }}
      annotations: {{ merge $annotations .Values.podAnnotations | toJson }}
    spec:
      {{- include "ottla.pod" . | nindent 6 }}
      serviceAccountName: {{ include "ottla.name" . }}
      # Time to move the leaders away, and to write the logs to disk.
      terminationGracePeriodSeconds: 300
      {{- $affinity := deepCopy .Values.affinity }}
      {{- if .Values.placement.separateMachines }}
        {{- $anti := $affinity.podAntiAffinity | default dict }}
        {{- $rule := dict "topologyKey" "kubernetes.io/hostname" "labelSelector" (dict "matchLabels" $selector) }}
        {{- $required := "requiredDuringSchedulingIgnoredDuringExecution" }}
        {{- $_ := set $affinity "podAntiAffinity" (set $anti $required (append (get $anti $required | default list) $rule)) }}
      {{- end }}
      affinity: {{ toJson $affinity }}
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
            {{- range .Values.listeners }}
            - {name: {{ quote .name }}, containerPort: {{ .port }}}
            {{- end }}
            - {name: console, containerPort: 9405}
            {{- if .Values.schemaRegistry.enabled }}
            - {name: registry, containerPort: 8081}
            {{- end }}
            {{- end }}
            - {name: metrics, containerPort: 9404}
          env:
            - {name: POD_NAME, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
            # In a plain value, Kubernetes would replace $(NAME) and $$.
            - {name: SETTINGS, valueFrom: {fieldRef: {fieldPath: "metadata.annotations['ottla-settings']"}}}
            - {name: QUORUM, value: {{ include "ottla.quorum" . | quote }}}
            {{- if and $isBroker .Values.placement.racksFromZones }}
            - {name: ZONE, valueFrom: {fieldRef: {fieldPath: "metadata.labels['topology.kubernetes.io/zone']"}}}
            {{- end }}
            {{- include "ottla.env" (list . $component) | nindent 12 }}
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
