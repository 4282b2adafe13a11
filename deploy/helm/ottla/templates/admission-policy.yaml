{{- if .Values.refuseManualScaling -}}
{{- $name := include "ottla.name" . }}
{{- $policy := printf "%s.%s" $name .Release.Namespace -}}
# Only Helm may change the number of pods, because its hook drains the brokers first.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: {{ $policy }}
  labels: {{- include "ottla.labels" . | nindent 4 }}
spec:
  matchConstraints:
    namespaceSelector:
      matchLabels: {kubernetes.io/metadata.name: {{ quote .Release.Namespace }}}
    resourceRules:
      - apiGroups: [apps]
        apiVersions: [v1]
        operations: [UPDATE]
        resources: [statefulsets, statefulsets/scale]
        resourceNames: [{{ quote $name }}{{ if .Values.controllers.separate }}, {{ $name }}-controller{{ end }}]
  variables:
    # The subresource omits a zero, and has no annotations.
    - {name: old, expression: "oldObject.spec.?replicas.orValue(0)"}
    - {name: new, expression: "object.spec.?replicas.orValue(0)"}
    - {name: wanted, expression: "object.metadata.?annotations[?'ottla-replicas'].orValue('')"}
  validations:
    - expression: variables.new == variables.old || string(variables.new) == variables.wanted
      message: >-
        Change the value `replicas` with helm upgrade instead, which drains brokers before it removes them.
        To stop all pods, run helm uninstall, which keeps the volumes.
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: {{ $policy }}
  labels: {{- include "ottla.labels" . | nindent 4 }}
spec:
  policyName: {{ $policy }}
  validationActions: [Deny]
{{- end }}
