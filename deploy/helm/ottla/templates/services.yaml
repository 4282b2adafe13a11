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
  ports:
    - {name: clients, port: 9092}
    {{- if .Values.schemaRegistry.enabled }}
    # By its name, the port leads only to pods that already have the registry.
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
    - {name: internal, port: 9091}
    - {name: clients, port: 9092}
    - {name: controller, port: 9093}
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
{{- if ne .Values.external.type "None" }}
{{- range $index, $id := prepend (until (int .Values.replicas) | toStrings) "bootstrap" }}
{{- with $ }}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}-external-{{ $id }}
  namespace: {{ quote .Release.Namespace }}
  labels: {{- include "ottla.labels" . | nindent 4 }}
  annotations: {{ toJson .Values.external.annotations | replace "{id}" $id }}
spec:
  type: {{ .Values.external.type }}
  {{- with .Values.external.sourceRanges }}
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
    - name: external
      port: 9094
      {{- if eq .Values.external.type "NodePort" }}
      nodePort: {{ add .Values.external.nodePort $index }}
      {{- end }}
{{- end }}
{{- end }}
{{- end }}
