{{/* Refuses values that the schema cannot validate. */}}
{{- define "ottla.checks" -}}
{{- $name := include "ottla.name" . }}
{{- if or (gt (len $name) 40) (not (regexMatch "^[a-z][a-z0-9-]*$" $name)) }}
  {{- fail (printf "%s cannot name pods and Services. Use at most 40 letters, digits and hyphens, and begin with a letter." $name) }}
{{- end }}
{{- with .Values }}
  {{- if lt (int .replicas) (int .replicationFactor) }}
    {{- fail (printf "replicas is %v, but each partition needs %v brokers. Raise replicas, or lower replicationFactor." .replicas .replicationFactor) }}
  {{- end }}
  {{- if and (not .controllers.separate) (lt (int .replicas) (int .controllers.count)) }}
    {{- fail (printf "replicas is %v, but the first %v brokers are the voters. Raise replicas." .replicas .controllers.count) }}
  {{- end }}
  {{- if gt (int (get .config "min.insync.replicas")) (int .replicationFactor) }}
    {{- fail "min.insync.replicas is above replicationFactor. Lower it." }}
  {{- end }}
  {{- if kindIs "bool" (get .config "ottla.console.mode") }}
    {{- fail "YAML reads on and off as booleans. Put the value of ottla.console.mode in quotes." }}
  {{- end }}
  {{- if and .acls.enabled (or (has "PLAINTEXT" .nodes.protocols) (has "SSL" .nodes.protocols)) }}
    {{- fail "acls.enabled needs nodes that authenticate with SASL. Keep only SASL_SSL or SASL_PLAINTEXT in nodes.protocols." }}
  {{- end }}
  {{- if and .acls.rules (not .acls.enabled) }}
    {{- fail "acls.rules would protect nothing. Set acls.enabled." }}
  {{- end }}
  {{- range .users }}
    {{- if eq .secretName $.Values.nodes.secretName }}
      {{- fail (printf "The user %s would get the password of a node. Use different Secrets for users and nodes." .name) }}
    {{- end }}
  {{- end }}
  {{- if and .monitoring.prometheusRule (not .monitoring.podMonitor) }}
    {{- fail "The alerts need the label job of the chart's PodMonitor. Set monitoring.podMonitor, too." }}
  {{- end }}
{{- end }}
{{- include "ottla.listenerChecks" . }}
{{- if not .Values.networkPolicy.enabled }}
  {{- include "ottla.checksWithoutPolicy" . }}
{{- end }}

{{- /* `helm template` sees no running release. Then the start script still protects the volumes. */}}
{{- with (lookup "v1" "ConfigMap" .Release.Namespace $name).data }}
  {{- if ne .quorum (include "ottla.quorum" $) }}
    {{- fail (printf "The cluster has %s, and these values are fixed. Restore them." .quorum) }}
  {{- end }}
{{- end }}
{{- $brokers := set (include "ottla.selector" . | fromYaml) "app.kubernetes.io/component" "broker" }}
{{- range (lookup "apps/v1" "StatefulSet" .Release.Namespace "").items }}
  {{- if and (deepEqual .spec.selector.matchLabels $brokers) (ne .metadata.name $name) }}
    {{- fail (printf "The cluster has the name %s, and would lose its volumes under another one. Restore fullnameOverride." .metadata.name) }}
  {{- end }}
{{- end }}
{{- end }}

{{- define "ottla.listenerChecks" -}}
{{- $names := list "console" "controller" "metrics" "nodes" "registry" }}
{{- $ports := concat (list 8081 9404 9405) (untilStep 9070 9078 1) }}
{{- $hasTls := contains "SSL" (join "," .Values.nodes.protocols) }}
{{- range .Values.listeners }}
  {{- if or (has .name $names) (has (int .port) $ports) }}
    {{- fail (printf "The name or the port of the listener %s is already in use. Choose another one." .name) }}
  {{- end }}
  {{- $names = append $names .name }}
  {{- $ports = append $ports (int .port) }}
  {{- $hasTls = or $hasTls (hasSuffix "SSL" .protocol) }}
  {{- if and .requireClientCertificates (not (hasSuffix "SSL" .protocol)) }}
    {{- fail (printf "requireClientCertificates needs TLS. Give the listener %s the protocol SSL or SASL_SSL." .name) }}
  {{- end }}
  {{- if and .mechanisms (not (hasPrefix "SASL" .protocol)) }}
    {{- fail (printf "mechanisms need SASL. Give the listener %s the protocol SASL_SSL or SASL_PLAINTEXT." .name) }}
  {{- end }}
  {{- $type := .type | default "" }}
  {{- if and (eq $type "LoadBalancer") (not (contains "{id}" (.host | default ""))) }}
    {{- fail (printf "Each broker has its own load balancer. Give the listener %s a host with {id}, such as kafka-{id}.example.com." .name) }}
  {{- end }}
  {{- if eq (eq $type "NodePort") (empty .nodePort) }}
    {{- fail (printf "The listener %s needs both type: NodePort and a nodePort, such as 30092, or neither." .name) }}
  {{- end }}
  {{- if and .sourceRanges (ne $type "LoadBalancer") }}
    {{- fail (printf "sourceRanges protects only load balancers. Remove it from the listener %s, or change the type." .name) }}
  {{- end }}
{{- end }}
{{- /* A Secret without a use is refused too, because whoever sets it believes that it protects something. */}}
{{- if eq $hasTls (empty .Values.tls.secretName) }}
  {{- fail "TLS needs both tls.secretName and the protocol SSL or SASL_SSL in listeners or nodes.protocols. Set the other one." }}
{{- end }}
{{- if eq (contains "SASL" (join "," .Values.nodes.protocols)) (empty .Values.nodes.secretName) }}
  {{- fail "SASL between nodes needs both nodes.secretName and SASL_SSL or SASL_PLAINTEXT in nodes.protocols. Set the other one." }}
{{- end }}
{{- end }}

{{/* Refuses values that suggest a protection which only the network policy would give. */}}
{{- define "ottla.checksWithoutPolicy" -}}
{{- $hasPeers := or .Values.networkPolicy.metrics .Values.networkPolicy.console }}
{{- $isOpen := false }}
{{- range .Values.listeners }}
  {{- $hasPeers = or $hasPeers .peers }}
  {{- $isOpen = or $isOpen (not (or .requireClientCertificates (hasPrefix "SASL" .protocol))) }}
{{- end }}
{{- if $hasPeers }}
  {{- fail "The lists of peers would protect nothing. Set networkPolicy.enabled, or remove them." }}
{{- end }}
{{- if and (not $isOpen) (has "PLAINTEXT" .Values.nodes.protocols) }}
  {{- fail "All pods could avoid authentication through the nodes' ports. Remove PLAINTEXT from nodes.protocols, or set networkPolicy.enabled." }}
{{- end }}
{{- end }}
