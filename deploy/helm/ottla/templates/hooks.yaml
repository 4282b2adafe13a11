{{- /* A rollback runs the hooks of the older revision. So each revision has them, and they ask the cluster for their work. */}}
{{- $hooks := dict "before-change" "pre-upgrade,pre-rollback" "after-change" "post-upgrade,post-rollback" }}
{{- if .Values.sasl.usersSecretName }}
  {{- $_ := set $hooks "after-change" "post-install,post-upgrade,post-rollback" }}
{{- end }}
{{- range $script, $events := $hooks }}
---
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ include "ottla.name" $ }}-{{ $script }}
  namespace: {{ quote $.Release.Namespace }}
  labels: {{- include "ottla.labels" $ | nindent 4 }}
  annotations:
    helm.sh/hook: {{ $events }}
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
    helm.sh/hook-output-log-policy: hook-failed
spec:
  backoffLimit: 0
  template:
    metadata:
      labels: {{ merge (include "ottla.selector" $ | fromYaml) $.Values.podLabels | toJson }}
      annotations: {{ toJson $.Values.podAnnotations }}
    spec:
      {{- include "ottla.hookPod" (list $ $script) | nindent 6 }}
{{- end }}
---
apiVersion: v1
kind: Pod
metadata:
  name: {{ include "ottla.name" . }}-test
  namespace: {{ quote .Release.Namespace }}
  labels: {{ merge (include "ottla.labels" . | fromYaml) .Values.podLabels | toJson }}
  {{- $test := dict "helm.sh/hook" "test" "helm.sh/hook-delete-policy" "before-hook-creation" }}
  annotations: {{ merge $test .Values.podAnnotations | toJson }}
spec:
  {{- include "ottla.hookPod" (list . "test") | nindent 2 }}
