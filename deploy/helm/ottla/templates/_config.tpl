{{- define "ottla.tlsProperties" -}}
ssl.keystore.type=PEM
ssl.keystore.location=/run/ottla/keystore.pem
ssl.truststore.type=PEM
ssl.truststore.location=/secrets/tls/ca.crt
{{- end }}

{{/* Settings that `config` cannot set. The start script adds those that differ between pods. */}}
{{- define "ottla.ownProperties" -}}
{{- $protocol := include "ottla.protocol" . }}
{{- $voters := list }}
{{- range until (int .Values.controllers.count) }}
  {{- if $.Values.controllers.separate }}
    {{- $voters = append $voters (printf "%d@%s-controller-%d.%s:9093" (add 1000 .) (include "ottla.name" $) . (include "ottla.domain" $)) }}
  {{- else }}
    {{- $voters = append $voters (printf "%d@%s-%d.%s:9093" . (include "ottla.name" $) . (include "ottla.domain" $)) }}
  {{- end }}
{{- end -}}
controller.quorum.voters={{ join "," $voters }}
controller.listener.names=CONTROLLER
inter.broker.listener.name=INTERNAL
listener.security.protocol.map=CONTROLLER:{{ $protocol }},INTERNAL:{{ $protocol }},CLIENTS:{{ $protocol }},EXTERNAL:{{ $protocol }}
log.dirs=/var/lib/kafka/data/logs
{{- range list "default" "offsets.topic" "transaction.state.log" "share.coordinator.state.topic" }}
{{ . }}.replication.factor={{ $.Values.replicationFactor }}
{{- end }}
{{- if .Values.tls.secretName }}
{{ include "ottla.tlsProperties" . }}
  {{- if eq $protocol "SSL" }}
listener.name.internal.ssl.client.auth=required
listener.name.controller.ssl.client.auth=required
  {{- end }}
  {{- if .Values.tls.requireClientCertificates }}
listener.name.clients.ssl.client.auth=required
listener.name.external.ssl.client.auth=required
listener.name.console.ssl.client.auth=required
  {{- end }}
{{- end }}
{{- if .Values.sasl.nodesSecretName }}
sasl.mechanism.inter.broker.protocol=PLAIN
sasl.mechanism.controller.protocol=PLAIN
  {{- range list "internal" "controller" }}
listener.name.{{ . }}.sasl.enabled.mechanisms=PLAIN
  {{- end }}
  {{- range list "clients" "external" }}
listener.name.{{ . }}.sasl.enabled.mechanisms=SCRAM-SHA-512
listener.name.{{ . }}.scram-sha-512.sasl.jaas.config=org.apache.kafka.common.security.scram.ScramLoginModule required;
  {{- end }}
{{- end }}
{{- if .Values.acls.enabled }}
authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer
{{- end }}
{{- if .Values.console.service }}
ottla.console.address=0.0.0.0:9405
ottla.console.ssl.enable={{ not (empty .Values.tls.secretName) }}
  {{- $service := printf "%s-console" (include "ottla.name" .) }}
ottla.console.host.names={{ concat (list $service (printf "%s.%s.svc" $service .Release.Namespace)) .Values.console.hostNames | join "," }}
{{- end }}
{{- if .Values.schemaRegistry.enabled }}
ottla.schema.registry.address=0.0.0.0:8081
ottla.schema.registry.ssl.enable={{ not (empty .Values.tls.secretName) }}
  {{- if .Values.tls.requireClientCertificates }}
listener.name.registry.ssl.client.auth=required
  {{- end }}
{{- end }}
{{- with .Values.tiering.url }}
ottla.remote.storage.url={{ . }}
{{- end }}
{{- end }}

{{- define "ottla.properties" -}}
{{- $own := include "ottla.ownProperties" . }}
{{- $taken := list "node.id" "broker.id" "process.roles" "listeners" "advertised.listeners" "broker.rack" "super.users" }}
{{- $taken = concat $taken (list "log.dir" "metadata.log.dir" "controller.quorum.bootstrap.servers") }}
{{- $taken = concat $taken (list "authorizer.class.name" "ottla.http.address" "ottla.schema.registry.address") }}
{{- range splitList "\n" $own }}
  {{- $taken = append $taken (splitList "=" . | first) }}
{{- end }}
{{- $inSync := ge (int .Values.replicationFactor) 3 | ternary 2 1 }}
{{- $keys := dict "ottla.balance.enable" true "ottla.http.address" "0.0.0.0:9404" }}
{{- range list "min.insync.replicas" "transaction.state.log.min.isr" "share.coordinator.state.topic.min.isr" }}
  {{- $_ := set $keys . $inSync }}
{{- end }}
{{- if and (eq (include "ottla.protocol" .) "SSL") (not .Values.tls.requireClientCertificates) }}
  {{- /* Otherwise the console asks for a login because the nodes present certificates, and no visitor has one. */}}
  {{- $_ := set $keys "ottla.console.authentication.listener" "CLIENTS" }}
  {{- if .Values.schemaRegistry.enabled }}
    {{- $_ := set $keys "ottla.schema.registry.authentication.listener" "CLIENTS" }}
  {{- end }}
{{- end }}
{{- range .Values.env }}
  {{- /* A variable overrides the file. For example, KAFKA_LOG_DIRS would put the data beside the volume. */}}
  {{- $key := regexReplaceAll "^KAFKA_(CFG_)?" .name "" | lower | replace "___" "-" | replace "_" "." }}
  {{- /* The image also knows these names of Bitnami. */}}
  {{- $key = get (dict "logs.dirs" "log.dirs" "tls.client.auth" "ssl.client.auth") $key | default $key }}
  {{- $key = regexReplaceAll `^tls\.(.+)\.client\.auth$` $key "listener.name.${1}.ssl.client.auth" }}
  {{- if or (eq .name "CLUSTER_ID") (and (hasPrefix "KAFKA_" .name) (has $key $taken)) }}
    {{- fail (printf "The chart sets %s itself. Remove %s from env, and use the chart's values." $key .name) }}
  {{- end }}
{{- end }}
{{- range $key, $value := .Values.config }}
  {{- if has $key $taken }}
    {{- fail (printf "The chart sets %s itself. Remove it from config, and use the chart's values." $key) }}
  {{- end }}
  {{- /* Helm reads the numbers of a file as floats, which are exact only below 2^53. */}}
  {{- if and (kindIs "float64" $value) (ge $value 9007199254740992.0) }}
    {{- fail (printf "Helm would round the large number of %s. Put it in quotes." $key) }}
  {{- end }}
  {{- $_ := set $keys $key $value }}
{{- end }}
{{- $own }}
{{- range $key, $value := $keys }}
{{- /* Without toJson, Helm would print a large number with an exponent. */}}
{{ $key }}={{ kindIs "string" $value | ternary (toString $value | replace "\\" "\\\\") (toJson $value) }}
{{- end }}
{{- end }}
