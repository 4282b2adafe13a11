{{/* Parts that the pods of nodes and of hooks share. */}}

{{- define "ottla.pod" -}}
automountServiceAccountToken: false
# A Service named kafka would add variables that look like settings, such as KAFKA_PORT.
enableServiceLinks: false
securityContext: {{ toJson .Values.podSecurityContext }}
nodeSelector: {{ toJson .Values.placement.nodeSelector }}
tolerations: {{ toJson .Values.placement.tolerations }}
{{- with .Values.placement.priorityClassName }}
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
image: "{{ .Values.image.repository }}:{{ .Values.image.tag | default .Chart.AppVersion }}"
imagePullPolicy: {{ .Values.image.pullPolicy }}
terminationMessagePolicy: FallbackToLogsOnError
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: {drop: [ALL]}
{{- end }}

{{/* The variables for scripts/library. The first brokers exist with each allowed number of replicas. */}}
{{- define "ottla.env" -}}
{{- $brokers := list }}
{{- range until (int .Values.replicationFactor) }}
  {{- $brokers = append $brokers (printf "%s-%d.%s:9091" (include "ottla.name" $) . (include "ottla.domain" $)) }}
{{- end -}}
- {name: BOOTSTRAP, value: {{ join "," $brokers | quote }}}
- {name: PROTOCOL, value: {{ include "ottla.protocol" . }}}
- {name: NODE_USER, value: {{ quote .Values.sasl.nodeUser }}}
{{- end }}

{{- define "ottla.mounts" -}}
- {name: chart, mountPath: /chart}
- {name: run, mountPath: /run/ottla}
- {name: tmp, mountPath: /tmp}
{{- if .Values.tls.secretName }}
- {name: tls, mountPath: /secrets/tls}
{{- end }}
{{- if .Values.sasl.nodesSecretName }}
- {name: nodes, mountPath: /secrets/nodes}
{{- end }}
{{- end }}

{{/* Each pod adds the volume `chart` itself. */}}
{{- define "ottla.volumes" -}}
- {name: run, emptyDir: {medium: Memory, sizeLimit: 16Mi}}
- {name: tmp, emptyDir: {}}
{{- with .Values.tls.secretName }}
- {name: tls, secret: {secretName: {{ quote . }}}}
{{- end }}
{{- with .Values.sasl.nodesSecretName }}
- {name: nodes, secret: {secretName: {{ quote . }}}}
{{- end }}
{{- end }}

{{/* The pod of a hook. Takes a list: the root, and the name of the script. */}}
{{- define "ottla.hookPod" -}}
{{- $script := last . }}
{{- with first . }}
{{- $users := and (eq $script "after-change") .Values.sasl.usersSecretName -}}
{{ include "ottla.pod" . }}
restartPolicy: Never
containers:
  - name: {{ $script }}
    {{- include "ottla.container" . | nindent 4 }}
    {{- if eq $script "before-change" }}
    # Tools that render the chart themselves may run this hook before the installation, too.
    command: [bash, -c, "[ ! -e /chart/before-change ] || exec /chart/before-change"]
    {{- else }}
    command: [/chart/{{ $script }}]
    {{- end }}
    env:
      {{- include "ottla.env" . | nindent 6 }}
      - {name: REPLICAS, value: {{ quote .Values.replicas }}}
      {{- with index .Values.config "ottla.balance.disk.limit.percent" }}
      - {name: DISK_LIMIT, value: {{ quote . }}}
      {{- end }}
    resources:
      requests: {cpu: 10m, memory: 64Mi}
      limits: {memory: 512Mi}
    volumeMounts:
      {{- include "ottla.mounts" . | nindent 6 }}
      {{- if $users }}
      - {name: users, mountPath: /secrets/users}
      {{- end }}
volumes:
  - {name: chart, configMap: {name: {{ include "ottla.name" . }}, defaultMode: 365, optional: {{ eq $script "before-change" }}}}
  {{- include "ottla.volumes" . | nindent 2 }}
  {{- with $users }}
  - {name: users, secret: {secretName: {{ quote . }}}}
  {{- end }}
{{- end }}
{{- end }}
