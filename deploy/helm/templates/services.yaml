# For bootstrap.servers, the console and the schema registry.
apiVersion: v1
kind: Service
metadata:
  name: {{ .Release.Name }}
  labels: {{- include "ottla.labels" . | nindent 4 }}
spec:
  selector: {{- include "ottla.brokerLabels" . | nindent 4 }}
  ports:
    - {name: kafka, port: 9092}
    - {name: http, port: 8080}
    {{- if .Values.schemaRegistry.enabled }}
    - {name: registry, port: 8081}
    {{- end }}
---
# The pods' host names. A broker serves clients and other nodes before it is ready.
apiVersion: v1
kind: Service
metadata:
  name: {{ .Release.Name }}-nodes
  labels: {{- include "ottla.labels" . | nindent 4 }}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {{- include "ottla.brokerLabels" . | nindent 4 }}
  ports:
    - {name: kafka, port: 9092}
    - {name: internal, port: 9091}
    - {name: controller, port: 9093}
{{- with .Values.external }}
{{- range $id := until (.type | empty | ternary 0 (int $.Values.replicas)) }}
{{- $external := $.Values.external }}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ $.Release.Name }}-{{ $id }}-external
  labels: {{- include "ottla.labels" $ | nindent 4 }}
  annotations: {{ toJson $external.annotations | replace "{id}" (toString $id) }}
spec:
  type: {{ $external.type }}
  publishNotReadyAddresses: true
  selector:
    {{- include "ottla.brokerLabels" $ | nindent 4 }}
    apps.kubernetes.io/pod-index: {{ quote $id }}
  {{- with $external.sourceRanges }}
  loadBalancerSourceRanges: {{ toJson . }}
  {{- end }}
  ports:
    - name: external
      port: 9094
      {{- if eq $external.type "NodePort" }}
      nodePort: {{ add $external.firstNodePort $id }}
      {{- end }}
{{- end }}
{{- end }}
