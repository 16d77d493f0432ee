# Empties the brokers that an upgrade or a rollback removes. If it fails, Helm changes nothing.
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ .Release.Name }}-decommission
  labels: {{- include "ottla.labels" . | nindent 4 }}
  annotations:
    helm.sh/hook: pre-upgrade,pre-rollback
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
spec:
  backoffLimit: 0
  template:
    metadata:
      labels: {{- merge (dict "app.kubernetes.io/component" "decommission") (include "ottla.labels" . | fromYaml) .Values.podLabels | toYaml | nindent 8 }}
    spec:
      {{- include "ottla.pod" . | nindent 6 }}
      restartPolicy: Never
      containers:
        - name: decommission
          {{- include "ottla.container" . | nindent 10 }}
          command:
            - sh
            - -euc
            - |
              before=${REPLICAS_BEFORE:-0} after={{ .Values.replicas }}
              staying=$(seq {{ .Values.controllers }} $(((before < after ? before : after) - 1)))
              leaving=$(seq $after $((before - 1)))
              # Exit code 3 means that the broker is not registered, so it has no replicas.
              decommission() {
                ids=$1 && shift
                for id in $ids; do ottla broker decommission "$id" --yes "$@" || [ $? = 3 ] || return 1; done
              }
              # Undo an abandoned scale-down. A cluster that is down must not prevent the upgrade that repairs it.
              decommission "$staying" --cancel --timeout 10s || true
              # Mark all brokers before waiting, so that no replica moves twice.
              if ! { decommission "$leaving" && decommission "$leaving" --wait; }; then
                decommission "$leaving" --cancel
                exit 1
              fi
          env:
            # Helm updates the ConfigMap only after this job.
            - {name: REPLICAS_BEFORE, valueFrom: {configMapKeyRef: {name: {{ .Release.Name }}, key: replicas, optional: true}}}
            {{- include "ottla.clientEnv" . | nindent 12 }}
          resources:
            requests: {cpu: 10m, memory: 64Mi}
          volumeMounts: {{- include "ottla.clientMounts" . | nindent 12 }}
      volumes: {{- include "ottla.clientVolumes" . | nindent 8 }}
