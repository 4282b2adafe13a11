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
    - from:
        - podSelector:
            matchLabels:
              {{- include "ottla.selector" . | nindent 14 }}
    {{- $open := dict "9404" .Values.networkPolicy.metrics }}
    {{- $restricted := "" }}
    {{- $anonymous := "" }}
    {{- range .Values.listeners }}
      {{- $_ := set $open (toString .port) .peers }}
      {{- if .peers }}
        {{- $restricted = .name }}
      {{- else if not (or .requireClientCertificates (hasPrefix "SASL" .protocol)) }}
        {{- $anonymous = .name }}
      {{- end }}
    {{- end }}
    {{- if and $restricted $anonymous }}
      {{- fail (printf "All pods could avoid the peers of the listener %s through %s. Give that one peers, too." $restricted $anonymous) }}
    {{- end }}
    {{- $firstPeers := (first .Values.listeners).peers }}
    {{- if .Values.console.service }}
      {{- if and $firstPeers (not .Values.networkPolicy.console) }}
        {{- fail "All pods could avoid the peers of the first listener through the console. Set networkPolicy.console, too." }}
      {{- end }}
      {{- $_ := set $open "9405" .Values.networkPolicy.console }}
    {{- end }}
    {{- if .Values.schemaRegistry.enabled }}
      {{- $_ := set $open "8081" $firstPeers }}
    {{- end }}
    {{- range $port, $peers := $open }}
    - ports: [{port: {{ $port }}}]
      {{- with $peers }}
      from: {{ toJson . }}
      {{- end }}
    {{- end }}
{{- end }}
