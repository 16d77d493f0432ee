{{/* What the brokers and the decommission job have in common. */}}

{{- define "ottla.labels" -}}
app.kubernetes.io/name: ottla
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end }}

{{- define "ottla.brokerLabels" -}}
{{ include "ottla.labels" . }}
app.kubernetes.io/component: broker
{{- end }}

{{/* The domain of the pods' host names. */}}
{{- define "ottla.domain" -}}
{{ .Release.Name }}-nodes.{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain }}
{{- end }}

{{- define "ottla.pod" -}}
automountServiceAccountToken: false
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
{{- $tag := .Values.image.tag | default .Chart.AppVersion -}}
image: {{ printf "%s:%v" .Values.image.repository (kindIs "string" $tag | ternary $tag (int64 $tag)) | quote }}
imagePullPolicy: {{ .Values.image.pullPolicy }}
terminationMessagePolicy: FallbackToLogsOnError
securityContext:
  readOnlyRootFilesystem: true
  allowPrivilegeEscalation: false
  capabilities: {drop: [ALL]}
{{- end }}

{{/* With these three, `ottla` commands in a container act as a node. */}}
{{- define "ottla.clientEnv" -}}
{{- $servers := list }}
{{- range until (int .Values.controllers) }}
{{- $servers = append $servers (printf "%s-%d.%s:9091" $.Release.Name . (include "ottla.domain" $)) }}
{{- end -}}
- {name: OTTLA_BOOTSTRAP, value: {{ join "," $servers | quote }}}
- {name: OTTLA_COMMAND_CONFIG, value: /etc/ottla/client/client.properties}
{{- end }}

{{- define "ottla.clientMounts" -}}
- {name: client, mountPath: /etc/ottla/client, readOnly: true}
{{- if .Values.tls.secret }}
- {name: tls, mountPath: /etc/ottla/tls, readOnly: true}
{{- end }}
{{- end }}

{{- define "ottla.clientVolumes" -}}
- name: client
  # A tool such as Argo CD runs the hook before the first installation too.
  configMap: {name: {{ .Release.Name }}, optional: true}
{{- with .Values.tls.secret }}
- name: tls
  secret: {secretName: {{ quote . }}}
{{- end }}
{{- end }}
