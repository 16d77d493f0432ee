apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ .Release.Name }}
  labels: {{- include "ottla.labels" . | nindent 4 }}
  annotations:
    # The claims outlast `helm uninstall`, and so must what is known about them.
    helm.sh/resource-policy: keep
data:
  # The next upgrade or installation compares its values with these two.
  replicas: {{ .Values.replicas | quote }}
  layout: {{ include "ottla.layout" . | quote }}
  client.properties: |
    {{- if .Values.tls.secret }}
    security.protocol=SSL
    ssl.key.location=/etc/ottla/tls/tls.key
    ssl.certificate.location=/etc/ottla/tls/tls.crt
    ssl.ca.location=/etc/ottla/tls/ca.crt
    {{- else }}
    security.protocol=PLAINTEXT
    {{- end }}
