{{- /*
Whoever reaches the inter-broker or the controller port without TLS can act as a node. `helm upgrade --reuse-values`
leaves out the defaults of values that are new in the chart, so they are repeated here.
*/}}
{{- $policy := .Values.networkPolicy | default dict }}
{{- if dig "enabled" true $policy }}
{{- $name := printf "%s-nodes" .Release.Name }}

{{- /* Policies add up, so admitting every client would undo another policy's restriction. */}}
{{- if not (or $policy.clients (lookup "networking.k8s.io/v1" "NetworkPolicy" .Release.Namespace $name)) }}
{{- $labels := merge (include "ottla.brokerLabels" . | fromYaml) .Values.podLabels }}
{{- range (lookup "networking.k8s.io/v1" "NetworkPolicy" .Release.Namespace "").items }}
{{- $applies := has "Ingress" .spec.policyTypes }}
{{- range $key, $value := dig "podSelector" "matchLabels" dict .spec }}
{{- $applies = and $applies (eq (get $labels $key) $value) }}
{{- end }}
{{- if $applies }}
{{- fail (printf "the NetworkPolicy %s may restrict the brokers' clients, and the chart's policy would admit all: list them in networkPolicy.clients, or set networkPolicy.enabled=false" .metadata.name) }}
{{- end }}
{{- end }}
{{- end }}
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ $name }}
  labels: {{- include "ottla.labels" . | nindent 4 }}
spec:
  podSelector:
    matchLabels: {{- include "ottla.brokerLabels" . | nindent 6 }}
  policyTypes: [Ingress]
  ingress:
    # The brokers and the decommission job of this release reach every port.
    - from:
        - podSelector:
            matchLabels: {{- include "ottla.labels" . | nindent 14 }}
    - ports:
        - {port: 9092}
        - {port: 8080}
        {{- if .Values.schemaRegistry.enabled }}
        - {port: 8081}
        {{- end }}
        {{- if .Values.external.type }}
        - {port: 9094}
        {{- end }}
      {{- with $policy.clients }}
      from: {{ toJson . }}
      {{- end }}
{{- end }}
