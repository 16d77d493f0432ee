{{- /*
Only the chart may change the number of brokers, because it decommissions them first and must know how many there
are. Scaling to zero and back only stops and starts the cluster. A request to `scale` carries no annotations.
*/}}
{{- if .Values.scaleGuard }}
{{- $name := printf "ottla-scale.%s.%s" .Release.Namespace .Release.Name }}
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: {{ $name }}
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
        resourceNames: [{{ quote .Release.Name }}]
  variables:
    - {name: before, expression: "oldObject.spec.?replicas.orValue(0)"}
    - {name: after, expression: "object.spec.?replicas.orValue(0)"}
  validations:
    - expression: >-
        variables.after == variables.before || variables.after == 0 ||
        (variables.before == 0 && variables.after == {{ .Values.replicas }}) ||
        string(variables.after) == object.metadata.?annotations[?'ottla/replicas'].orValue('')
      message: change the number of brokers with the chart's value `replicas`, which moves their data first
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: {{ $name }}
  labels: {{- include "ottla.labels" . | nindent 4 }}
spec:
  policyName: {{ $name }}
  validationActions: [Deny]
{{- end }}
