{{- define "ottla.tlsProperties" -}}
ssl.keystore.type=PEM
ssl.keystore.location=/run/ottla/keystore.pem
ssl.truststore.type=PEM
ssl.truststore.location=/secrets/tls/ca.crt
{{- end }}

{{/* Settings that `config` cannot set. scripts/configure adds those that differ between pods. */}}
{{- define "ottla.ownProperties" -}}
{{- $first := first .Values.listeners }}
{{- $controllers := include "ottla.nodeListeners" (list . "controller") | fromJsonArray }}
{{- $voters := list }}
{{- range until (int .Values.controllers.count) }}
  {{- $address := printf "%d.%s:%v" . (include "ottla.domain" $) (first $controllers).port }}
  {{- if $.Values.controllers.separate }}
    {{- $voters = append $voters (printf "%d@%s-controller-%s" (add 1000 .) (include "ottla.name" $) $address) }}
  {{- else }}
    {{- $voters = append $voters (printf "%d@%s-%s" . (include "ottla.name" $) $address) }}
  {{- end }}
{{- end -}}
controller.quorum.voters={{ join "," $voters }}
controller.listener.names={{ range $index, $it := $controllers }}{{ if $index }},{{ end }}{{ upper .name }}{{ end }}
inter.broker.listener.name={{ (include "ottla.nodeListeners" (list . "internal") | fromJsonArray | first).name | upper }}
{{- $listeners := include "ottla.allListeners" . | fromJsonArray }}
listener.security.protocol.map={{ range $index, $it := $listeners }}{{ if $index }},{{ end }}{{ upper .name }}:{{ .protocol }}{{ end }}
log.dirs=/var/lib/kafka/data/logs
{{- range list "default" "offsets.topic" "transaction.state.log" "share.coordinator.state.topic" }}
{{ . }}.replication.factor={{ $.Values.replicationFactor }}
{{- end }}
{{- if .Values.tls.secretName }}
{{ include "ottla.tlsProperties" . }}
{{- end }}
{{- if .Values.nodes.secretName }}
sasl.mechanism.inter.broker.protocol=PLAIN
sasl.mechanism.controller.protocol=PLAIN
{{- end }}
{{- range $listener := $listeners }}
  {{- if .requireClientCertificates }}
listener.name.{{ .name }}.ssl.client.auth=required
  {{- end }}
  {{- if hasPrefix "SASL" .protocol }}
    {{- $mechanisms := .mechanisms | default (list "SCRAM-SHA-512") }}
listener.name.{{ .name }}.sasl.enabled.mechanisms={{ join "," $mechanisms }}
    {{- range $mechanisms }}
      {{- if hasPrefix "SCRAM" . }}
listener.name.{{ $listener.name }}.{{ lower . }}.sasl.jaas.config=org.apache.kafka.common.security.scram.ScramLoginModule required;
      {{- end }}
    {{- end }}
  {{- end }}
{{- end }}
{{- if .Values.acls.enabled }}
authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer
{{- end }}
{{- if .Values.console.service }}
ottla.console.address=0.0.0.0:9405
ottla.console.ssl.enable={{ hasSuffix "SSL" $first.protocol }}
  {{- if $first.requireClientCertificates }}
listener.name.console.ssl.client.auth=required
  {{- end }}
  {{- $service := printf "%s-console" (include "ottla.name" .) }}
ottla.console.host.names={{ concat (list $service (printf "%s.%s.svc" $service .Release.Namespace)) .Values.console.hostNames | join "," }}
{{- end }}
{{- if .Values.schemaRegistry.enabled }}
ottla.schema.registry.address=0.0.0.0:8081
ottla.schema.registry.ssl.enable={{ hasSuffix "SSL" $first.protocol }}
  {{- if $first.requireClientCertificates }}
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
{{- if regexMatch "listener.security.protocol.map=.*:(SSL|SASL)" $own }}
  {{- /* Otherwise each listener with authentication, even one between nodes, would change who may use these two. */}}
  {{- $_ := set $keys "ottla.console.authentication.listener" (upper (first .Values.listeners).name) }}
  {{- if .Values.schemaRegistry.enabled }}
    {{- $_ := set $keys "ottla.schema.registry.authentication.listener" (upper (first .Values.listeners).name) }}
  {{- end }}
{{- end }}
{{- range .Values.env }}
  {{- /* A variable overrides the file. For example, KAFKA_LOG_DIRS would put the data beside the volume. */}}
  {{- $key := regexReplaceAll "^KAFKA_(CFG_)?" .name "" | lower | replace "___" "-" | replace "_" "." }}
  {{- /* The image also knows these names of Bitnami. */}}
  {{- $key = get (dict "logs.dirs" "log.dirs" "tls.client.auth" "ssl.client.auth") $key | default $key }}
  {{- $key = regexReplaceAll `^tls\.(.+)\.client\.auth$` $key "listener.name.${1}.ssl.client.auth" }}
  {{- if or (eq .name "CLUSTER_ID") (and (hasPrefix "KAFKA_" .name) (has $key (append $taken "min.insync.replicas"))) }}
    {{- fail (printf "The chart sets %s itself. Remove %s from env, and use the chart's values." $key .name) }}
  {{- end }}
{{- end }}
{{- range $key, $value := .Values.config }}
  {{- if has $key $taken }}
    {{- fail (printf "The chart sets %s itself. Remove it from config, and use the chart's values." $key) }}
  {{- end }}
  {{- $_ := set $keys $key $value }}
{{- end }}
{{- $own }}
{{- range $key, $value := $keys }}
{{ include "ottla.setting" (list $key $value) | replace "\\" "\\\\" }}
{{- end }}
{{- end }}

{{/* KEY=VALUE. Takes a list of the two. */}}
{{- define "ottla.setting" -}}
{{- $value := last . }}
{{- /* Helm reads the numbers of a file as floats, which are exact only below 2^53. */}}
{{- if and (kindIs "float64" $value) (ge $value 9007199254740992.0) }}
  {{- fail (printf "Helm would round the large number of %s. Put it in quotes." (first .)) }}
{{- end }}
{{- /* Without toJson, Helm would print a large number with an exponent. */}}
{{- first . }}={{ kindIs "string" $value | ternary (toString $value) (toJson $value) }}
{{- end }}

{{/* The commands with which scripts/after-change creates topics and ACLs. */}}
{{- define "ottla.topicsAndAcls" -}}
{{- range .Values.topics }}
retry /chart/admin topic create {{ .name }} --if-not-exists
  {{- with .partitions }} --partitions={{ int . }}{{ end }}
  {{- with .replicationFactor }} --replication-factor={{ int . }}{{ end }}
  {{- range $key, $value := .config }} --config={{ include "ottla.setting" (list $key $value) | include "ottla.shellWord" }}{{ end }}
{{- end }}
{{- range .Values.acls.rules }}
retry /chart/admin acl create --yes
  {{- range $key, $value := . }}
    {{- if not (kindIs "bool" $value) }} --{{ kebabcase $key }}={{ join "," $value | include "ottla.shellWord" }}
    {{- else if $value }} --{{ $key }}
    {{- end }}
  {{- end }}
{{- end }}
{{- end }}

{{- define "ottla.shellWord" -}}
'{{ replace "'" `'\''` . }}'
{{- end }}

{{/* The files in /chart. */}}
{{- define "ottla.files" -}}
# The next change compares its values with these three.
quorum: {{ include "ottla.quorum" . | quote }}
protocols: {{ join "," .Values.nodes.protocols }}
replicas: {{ quote .Values.replicas }}
server.properties: |
  {{- include "ottla.properties" . | nindent 2 }}
tls.properties: |
  {{- include "ottla.tlsProperties" . | nindent 2 }}
topics-and-acls: {{ include "ottla.topicsAndAcls" . | quote }}
{{ (.Files.Glob "scripts/*").AsConfig }}
{{- end }}
