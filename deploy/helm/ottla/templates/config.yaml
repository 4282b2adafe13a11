{{- include "ottla.checks" . -}}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "ottla.name" . }}
  namespace: {{ quote .Release.Namespace }}
  labels: {{- include "ottla.labels" . | nindent 4 }}
data:
  # The next change compares its values with these three.
  quorum: {{ include "ottla.quorum" . | quote }}
  protocol: {{ include "ottla.protocol" . }}
  replicas: {{ quote .Values.replicas }}
  server.properties: |
    {{- include "ottla.properties" . | nindent 4 }}
  tls.properties: |
    {{- include "ottla.tlsProperties" . | nindent 4 }}
  {{- (.Files.Glob "scripts/*").AsConfig | nindent 2 }}
---
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ include "ottla.name" . }}
  namespace: {{ quote .Release.Namespace }}
  labels: {{- include "ottla.labels" . | nindent 4 }}
  annotations: {{ toJson .Values.serviceAccountAnnotations }}
automountServiceAccountToken: false
