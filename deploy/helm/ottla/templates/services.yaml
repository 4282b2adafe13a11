{{- $name := include "ottla.name" . -}}
# The bootstrap address for clients.
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}
  namespace: {{ quote .Release.Namespace }}
  labels: {{- include "ottla.labels" . | nindent 4 }}
spec:
  selector:
    {{- include "ottla.selector" . | nindent 4 }}
    app.kubernetes.io/component: broker
  # By its name, a new port leads only to pods that already have it.
  ports:
    {{- range .Values.listeners }}
    - {name: {{ quote .name }}, port: {{ .port }}, targetPort: {{ quote .name }}}
    {{- end }}
    {{- if .Values.schemaRegistry.enabled }}
    - {name: registry, port: 8081, targetPort: registry}
    {{- end }}
---
# Gives each node its name.
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}-nodes
  namespace: {{ quote .Release.Namespace }}
  labels: {{- include "ottla.labels" . | nindent 4 }}
spec:
  clusterIP: None
  # The nodes must find each other while they are not ready: during startup, and after a network partition.
  publishNotReadyAddresses: true
  selector:
    {{- include "ottla.selector" . | nindent 4 }}
    ottla-node: "true"
  ports:
    {{- range include "ottla.allListeners" . | fromJsonArray }}
    - {name: {{ quote .name }}, port: {{ .port }}}
    {{- end }}
{{- if .Values.console.service }}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}-console
  namespace: {{ quote .Release.Namespace }}
  labels: {{- include "ottla.labels" . | nindent 4 }}
spec:
  # Only one node knows a visitor's session.
  sessionAffinity: ClientIP
  selector:
    {{- include "ottla.selector" . | nindent 4 }}
    app.kubernetes.io/component: broker
  ports:
    - {name: console, port: 9405}
{{- end }}
{{- range $listener := .Values.listeners }}
{{- if .type }}
{{- range $index, $id := prepend (until (int $.Values.replicas) | toStrings) "bootstrap" }}
{{- with $ }}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}-{{ $listener.name }}-{{ $id }}
  namespace: {{ quote .Release.Namespace }}
  labels: {{- include "ottla.labels" . | nindent 4 }}
  annotations: {{ $listener.annotations | default dict | toJson | replace "{id}" $id }}
spec:
  type: {{ $listener.type }}
  {{- with $listener.sourceRanges }}
  loadBalancerSourceRanges: {{ toJson . }}
  {{- end }}
  # A broker may lead some partitions while it catches up with others.
  publishNotReadyAddresses: {{ ne $id "bootstrap" }}
  selector:
    {{- include "ottla.selector" . | nindent 4 }}
    app.kubernetes.io/component: broker
    {{- if ne $id "bootstrap" }}
    statefulset.kubernetes.io/pod-name: {{ $name }}-{{ $id }}
    {{- end }}
  ports:
    - name: {{ quote $listener.name }}
      port: {{ $listener.port }}
      targetPort: {{ quote $listener.name }}
      {{- with $listener.nodePort }}
      nodePort: {{ add . $index }}
      {{- end }}
{{- end }}
{{- end }}
{{- end }}
{{- end }}
