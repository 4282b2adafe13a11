{{/*
The nodes' own listeners of one kind, as JSON. Takes a list: the root, and "internal" or "controller".
Each protocol has its own name and port, so that old and new pods agree on them while nodes.protocols changes.
*/}}
{{- define "ottla.nodeListeners" -}}
{{- $kind := last . }}
{{- $ports := dict "PLAINTEXT" 9070 "SSL" 9072 "SASL_PLAINTEXT" 9074 "SASL_SSL" 9076 }}
{{- $all := list }}
{{- range (first .).Values.nodes.protocols }}
  {{- $listener := dict "name" (printf "%s-%s" $kind . | lower | replace "_" "-") "protocol" . }}
  {{- $_ := set $listener "port" (add (get $ports .) (eq $kind "controller" | ternary 1 0)) }}
  {{- $_ := set $listener "requireClientCertificates" (eq . "SSL") }}
  {{- $all = append $all (set $listener "mechanisms" (list "PLAIN")) }}
{{- end }}
{{- toJson $all }}
{{- end }}

{{/* The listeners of nodes and of clients, as JSON. */}}
{{- define "ottla.allListeners" -}}
{{- $internal := include "ottla.nodeListeners" (list . "internal") | fromJsonArray }}
{{- $controller := include "ottla.nodeListeners" (list . "controller") | fromJsonArray }}
{{- concat $controller $internal .Values.listeners | toJson }}
{{- end }}

{{/* A list of listeners in the form that scripts/configure reads. */}}
{{- define "ottla.listenerEntries" -}}
{{- $entries := list }}
{{- range . }}
  {{- /* Kubernetes replaces the variable. */}}
  {{- $host := .host | default (empty .type | ternary "" "$(HOST_IP)") }}
  {{- $entries = append $entries (printf "%s,%v,%s,%v" (upper .name) .port $host (.nodePort | default "")) }}
{{- end }}
{{- join " " $entries | quote }}
{{- end }}
