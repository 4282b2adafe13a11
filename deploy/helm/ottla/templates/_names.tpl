{{- define "ottla.name" -}}
{{ .Values.fullnameOverride | default (contains "ottla" .Release.Name | ternary .Release.Name (printf "%s-ottla" .Release.Name)) }}
{{- end }}

{{/* The domain of the pods. It has the namespace, so that clients in other namespaces resolve it. */}}
{{- define "ottla.domain" -}}
{{ include "ottla.name" . }}-nodes.{{ .Release.Namespace }}.svc
{{- end }}

{{- define "ottla.selector" -}}
app.kubernetes.io/name: ottla
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end }}

{{- define "ottla.labels" -}}
{{ include "ottla.selector" . }}
app.kubernetes.io/version: {{ .Chart.AppVersion | quote }}
app.kubernetes.io/managed-by: {{ .Release.Service }}
{{- end }}

{{/* The default is not random, so it survives `helm template` and a new installation. It has the form of Kafka's ids. */}}
{{- define "ottla.clusterId" -}}
{{ .Values.clusterId | default (printf "%s/%s" .Release.Namespace .Release.Name | sha256sum | trunc 21 | printf "%sA") }}
{{- end }}

{{/* The values that a volume belongs to. Volumes store this text, so its form must never change. */}}
{{- define "ottla.quorum" -}}
clusterId={{ include "ottla.clusterId" . }} controllers.count={{ .Values.controllers.count }} controllers.separate={{ .Values.controllers.separate }}
{{- end }}

{{/* The label `job` in Prometheus. */}}
{{- define "ottla.job" -}}
{{ .Release.Namespace }}/{{ include "ottla.name" . }}
{{- end }}
