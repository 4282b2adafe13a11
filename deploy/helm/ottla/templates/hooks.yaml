{{- /* A rollback runs the hooks of the older revision. So each revision has them, and they ask the cluster for their work. */}}
{{- $hooks := dict "before-change" "pre-upgrade,pre-rollback" "after-change" "post-upgrade,post-rollback" }}
{{- if or .Values.users .Values.topics .Values.acls.rules }}
  {{- $_ := set $hooks "after-change" "post-install,post-upgrade,post-rollback" }}
{{- end }}
---
# The files of the new release, for the hook that checks them before they replace those of the running one.
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "ottla.name" . }}-before-change
  namespace: {{ quote .Release.Namespace }}
  labels: {{- include "ottla.labels" . | nindent 4 }}
  annotations:
    helm.sh/hook: {{ get $hooks "before-change" }}
    helm.sh/hook-weight: "-1"
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
data: {{- include "ottla.files" . | nindent 2 }}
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
