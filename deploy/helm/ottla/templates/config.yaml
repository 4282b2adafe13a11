{{- include "ottla.checks" . -}}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "ottla.name" . }}
  namespace: {{ quote .Release.Namespace }}
  labels: {{- include "ottla.labels" . | nindent 4 }}
data: {{- include "ottla.files" . | nindent 2 }}
---
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ include "ottla.name" . }}
  namespace: {{ quote .Release.Namespace }}
  labels: {{- include "ottla.labels" . | nindent 4 }}
  annotations: {{ toJson .Values.serviceAccountAnnotations }}
automountServiceAccountToken: false
