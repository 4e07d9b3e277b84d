{{- if and .Values.prune (not .Values.fleet) }}
{{- fail "prune without a fleet file would end every protection: add --set-file fleet=fleet.toml" }}
{{- end }}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ .Release.Name }}-fleet
data:
  fleet.toml: {{ toJson .Values.fleet }}
---
# This is no hook. With --wait, a hook would run only after the coordinators are ready, and they need this job for that.
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ include "holdfast.applyJob" . }}
spec:
  # The first attempts may precede the coordinators.
  backoffLimit: 6
  template:
    metadata:
      {{- include "holdfast.podMetadata" (list . "apply") | nindent 6 }}
    spec:
      {{- include "holdfast.pod" . | nindent 6 }}
      {{- include "holdfast.placement" (list . dict) | nindent 6 }}
      restartPolicy: Never
      containers:
        - name: apply
          {{- include "holdfast.container" . | nindent 10 }}
          args:
            - apply
            - /run/fleet/fleet.toml
            - --coordinator={{ include "holdfast.coordinators" . }}
            - --init
            - --yes
            {{- if .Values.prune }}
            - --prune
            {{- end }}
          env:
            {{- include "holdfast.env" . | nindent 12 }}
          resources: {{ toJson (default dict .Values.jobResources) }}
          volumeMounts:
            - {name: fleet, mountPath: /run/fleet/fleet.toml, subPath: fleet.toml, readOnly: true}
            {{- include "holdfast.mounts" . | nindent 12 }}
      volumes:
        - name: fleet
          configMap: {name: {{ .Release.Name }}-fleet}
        {{- include "holdfast.volumes" . | nindent 8 }}
