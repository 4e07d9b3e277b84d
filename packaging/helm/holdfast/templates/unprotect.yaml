{{- /* Whoever only renders the chart may know no hooks, and would start this job at once. A lookup is empty then. */}}
{{- if and (not .Values.keepSlotsOnUninstall) (lookup "batch/v1" "Job" .Release.Namespace "") }}
# If a server keeps a slot, this job fails, and Helm removes nothing. The job's log has the SQL that drops the slot.
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ .Release.Name }}-unprotect
  annotations:
    helm.sh/hook: pre-delete
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
    helm.sh/hook-output-log-policy: hook-failed
spec:
  backoffLimit: 0
  # Nothing else removes a job that has failed.
  ttlSecondsAfterFinished: 86400
  template:
    metadata:
      {{- include "holdfast.podMetadata" (list . "unprotect") | nindent 6 }}
    spec:
      {{- include "holdfast.pod" . | nindent 6 }}
      {{- include "holdfast.placement" (list . dict) | nindent 6 }}
      restartPolicy: Never
      containers:
        - name: unprotect
          {{- include "holdfast.container" . | nindent 10 }}
          args:
            - unprotect
            - --all
            - --yes
            - --coordinator={{ include "holdfast.coordinators" . }}
          env:
            {{- include "holdfast.env" . | nindent 12 }}
          resources: {{ toJson (default dict .Values.jobResources) }}
          volumeMounts:
            {{- include "holdfast.mounts" . | nindent 12 }}
      volumes:
        {{- include "holdfast.volumes" . | nindent 8 }}
{{- end }}
