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
  {{- if ne (empty .sasl.usersSecretName) (empty .sasl.nodesSecretName) }}
    {{- fail "SASL needs both sasl.usersSecretName and sasl.nodesSecretName. Set the other one." }}
  {{- end }}
  {{- if and .sasl.nodesSecretName (eq .sasl.usersSecretName .sasl.nodesSecretName) }}
    {{- fail "Clients would get the rights of nodes. Use different Secrets for sasl.usersSecretName and sasl.nodesSecretName." }}
  {{- end }}
  {{- if and .acls.enabled (not .sasl.nodesSecretName) }}
    {{- fail "acls.enabled needs authentication. Set sasl.usersSecretName and sasl.nodesSecretName." }}
  {{- end }}
  {{- if and .tls.requireClientCertificates (not .tls.secretName) }}
    {{- fail "tls.requireClientCertificates needs TLS. Set tls.secretName." }}
  {{- end }}
  {{- if and (eq .external.type "LoadBalancer") (not (contains "{id}" .external.host)) }}
    {{- fail "Each broker has its own load balancer. Set external.host to a name with {id}, such as kafka-{id}.example.com." }}
  {{- end }}
  {{- if and .external.sourceRanges (ne .external.type "LoadBalancer") }}
    {{- fail "external.sourceRanges protects only load balancers. Remove it, or set external.type to LoadBalancer." }}
  {{- end }}
  {{- if and .monitoring.prometheusRule (not .monitoring.podMonitor) }}
    {{- fail "The alerts need the label job of the chart's PodMonitor. Set monitoring.podMonitor, too." }}
  {{- end }}
{{- end }}

{{- /* `helm template` sees no running release. Then the start script still protects the volumes. */}}
{{- with (lookup "v1" "ConfigMap" .Release.Namespace $name).data }}
  {{- if ne .quorum (include "ottla.quorum" $) }}
    {{- fail (printf "The cluster has %s, and these values are fixed. Restore them." .quorum) }}
  {{- end }}
  {{- if ne .protocol (include "ottla.protocol" $) }}
    {{- fail (printf "The nodes use %s, and could not reach nodes with %s. Uninstall the release, and install it again. The volumes stay." .protocol (include "ottla.protocol" $)) }}
  {{- end }}
{{- end }}
{{- end }}
