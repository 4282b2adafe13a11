{{/* Parts that the pods of nodes and of hooks share. */}}

{{- define "ottla.pod" -}}
automountServiceAccountToken: false
# A Service named kafka would add variables that look like settings, such as KAFKA_PORT.
enableServiceLinks: false
securityContext: {{ toJson .Values.podSecurityContext }}
nodeSelector: {{ toJson .Values.nodeSelector }}
tolerations: {{ toJson .Values.tolerations }}
{{- with .Values.priorityClassName }}
priorityClassName: {{ quote . }}
{{- end }}
{{- with .Values.image.pullSecrets }}
imagePullSecrets:
  {{- range . }}
  - name: {{ quote . }}
  {{- end }}
{{- end }}
{{- end }}

{{- define "ottla.container" -}}
image: "{{ .Values.image.repository }}{{ with .Values.image.digest }}@{{ . }}{{ else }}:{{ .Values.image.tag | default .Chart.AppVersion }}{{ end }}"
imagePullPolicy: {{ .Values.image.pullPolicy }}
terminationMessagePolicy: FallbackToLogsOnError
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: {drop: [ALL]}
{{- with .Values.tiering.secretName }}
envFrom:
  - secretRef: {name: {{ quote . }}}
{{- end }}
{{- end }}

{{/* The variables for the scripts. Takes a list: the root, and "broker" or "controller". */}}
{{- define "ottla.env" -}}
{{- $component := last . }}
{{- $isBroker := eq $component "broker" }}
{{- $root := first . }}
{{- with $root }}
{{- $internal := include "ottla.nodeListeners" (list . "internal") | fromJsonArray }}
{{- /* These first brokers exist with each allowed number of replicas. */}}
{{- $brokers := list }}
{{- range until (int .Values.replicationFactor) }}
  {{- $brokers = append $brokers (printf "%s-%d.%s:%v" (include "ottla.name" $root) . (include "ottla.domain" $root) (first $internal).port) }}
{{- end -}}
- {name: BOOTSTRAP, value: {{ join "," $brokers | quote }}}
- {name: PROTOCOL, value: {{ first .Values.nodes.protocols }}}
- {name: NODE_USER, value: {{ quote .Values.nodes.user }}}
- {name: DOMAIN, value: {{ include "ottla.domain" . }}}
- {name: COMPONENT, value: {{ $component }}}
# The number of pods in this set that are controllers.
- {name: VOTERS, value: {{ and $isBroker .Values.controllers.separate | ternary 0 .Values.controllers.count | quote }}}
- {name: CLUSTER_ID, value: {{ include "ottla.clusterId" . | quote }}}
- {name: SUPER_USERS, value: "{{ range .Values.acls.superUsers }}User:{{ . }};{{ end }}"}
- {name: HOST_IP, valueFrom: {fieldRef: {fieldPath: status.hostIP}}}
- {name: BROKER_LISTENERS, value: {{ $isBroker | ternary (concat $internal .Values.listeners) list | include "ottla.listenerEntries" }}}
- {name: CONTROLLER_LISTENERS, value: {{ include "ottla.nodeListeners" (list . "controller") | fromJsonArray | include "ottla.listenerEntries" }}}
{{- range .Values.env }}
- {{ toJson . }}
{{- end }}
{{- end }}
{{- end }}

{{- define "ottla.mounts" -}}
- {name: chart, mountPath: /chart}
- {name: run, mountPath: /run/ottla}
- {name: tmp, mountPath: /tmp}
{{- if .Values.tls.secretName }}
- {name: tls, mountPath: /secrets/tls}
{{- end }}
{{- if .Values.nodes.secretName }}
- {name: nodes, mountPath: /secrets/nodes}
{{- end }}
{{- range .Values.extraVolumeMounts }}
- {{ toJson . }}
{{- end }}
{{- end }}

{{/* Each pod adds the volume `chart` itself. */}}
{{- define "ottla.volumes" -}}
- {name: run, emptyDir: {medium: Memory, sizeLimit: 16Mi}}
- {name: tmp, emptyDir: {}}
{{- with .Values.tls.secretName }}
- {name: tls, secret: {secretName: {{ quote . }}}}
{{- end }}
{{- with .Values.nodes.secretName }}
- {name: nodes, secret: {secretName: {{ quote . }}}}
{{- end }}
{{- range .Values.extraVolumes }}
- {{ toJson . }}
{{- end }}
{{- end }}

{{/* The pod of a hook. Takes a list: the root, and the name of the script. */}}
{{- define "ottla.hookPod" -}}
{{- $script := last . }}
{{- $isBefore := eq $script "before-change" }}
{{- with first . }}
{{- $name := include "ottla.name" . }}
{{- $users := and (eq $script "after-change") .Values.users -}}
{{ include "ottla.pod" . }}
{{- /* Rules about other pods are meant for nodes, and could leave no machine for a hook. */}}
affinity: {{ pick .Values.affinity "nodeAffinity" | toJson }}
restartPolicy: Never
containers:
  - name: {{ $script }}
    {{- include "ottla.container" . | nindent 4 }}
    command: [/chart/{{ $script }}]
    env:
      - {name: NAME, value: {{ quote $name }}}
      - {name: SEPARATE_CONTROLLERS, value: {{ .Values.controllers.separate | ternary .Values.controllers.count 0 | quote }}}
      - {name: SKIP_CHECKS, value: {{ quote .Values.skipChecks }}}
      {{- with index .Values.config "ottla.balance.disk.limit.percent" }}
      - {name: DISK_LIMIT, value: {{ quote . }}}
      {{- end }}
      {{- include "ottla.env" (list . "broker") | nindent 6 }}
    resources:
      requests: {cpu: 10m, memory: 64Mi}
      limits: {memory: 512Mi}
    volumeMounts:
      {{- include "ottla.mounts" . | nindent 6 }}
      {{- if $isBefore }}
      - {name: running, mountPath: /running}
      {{- else if $users }}
      - {name: users, mountPath: /secrets/users}
      {{- end }}
volumes:
  - {name: chart, configMap: {name: {{ $name }}{{ if $isBefore }}-before-change{{ end }}, defaultMode: 365}}
  {{- include "ottla.volumes" . | nindent 2 }}
  {{- if $isBefore }}
  - {name: running, configMap: {name: {{ $name }}, optional: true}}
  {{- else if $users }}
  - name: users
    projected:
      sources:
        {{- range $users }}
        - secret: {name: {{ quote .secretName }}, items: [{key: {{ .secretKey | default "password" | quote }}, path: {{ quote .name }}}]}
        {{- end }}
  {{- end }}
{{- end }}
{{- end }}
