{{- if .Values.networkPolicy.enabled -}}
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ include "ottla.name" . }}
  namespace: {{ quote .Release.Namespace }}
  labels: {{- include "ottla.labels" . | nindent 4 }}
spec:
  podSelector:
    matchLabels:
      {{- include "ottla.selector" . | nindent 6 }}
  policyTypes: [Ingress]
  ingress:
    - ports: [{port: 9091}, {port: 9092}, {port: 9093}]
      from:
        - podSelector:
            matchLabels:
              {{- include "ottla.selector" . | nindent 14 }}
    {{- $open := dict "9092" .Values.networkPolicy.clients "9404" .Values.networkPolicy.metrics }}
    {{- if ne .Values.external.type "None" }}
      {{- if and .Values.networkPolicy.clients (not .Values.networkPolicy.external) }}
        {{- fail "All pods could avoid networkPolicy.clients through the external port. Set networkPolicy.external, too." }}
      {{- end }}
      {{- $_ := set $open "9094" .Values.networkPolicy.external }}
    {{- end }}
    {{- if .Values.console.service }}
      {{- if and .Values.networkPolicy.clients (not .Values.networkPolicy.console) }}
        {{- fail "All pods could avoid networkPolicy.clients through the console. Set networkPolicy.console, too." }}
      {{- end }}
      {{- $_ := set $open "9405" .Values.networkPolicy.console }}
    {{- end }}
    {{- if .Values.schemaRegistry.enabled }}
      {{- $_ := set $open "8081" .Values.networkPolicy.clients }}
    {{- end }}
    {{- range $port, $peers := $open }}
    - ports: [{port: {{ $port }}}]
      {{- with $peers }}
      from: {{ toJson . }}
      {{- end }}
    {{- end }}
{{- end }}
