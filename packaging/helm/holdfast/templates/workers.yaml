{{- range .Values.workers }}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $.Release.Name }}-{{ .name }}
spec:
  serviceName: {{ $.Release.Name }}-{{ .name }}
  replicas: {{ .replicas }}
  podManagementPolicy: Parallel
  selector:
    matchLabels:
      {{- include "holdfast.labels" $ | nindent 6 }}
      app.kubernetes.io/component: {{ .name | quote }}
  template:
    metadata:
      {{- include "holdfast.podMetadata" (list $ .name) | nindent 6 }}
    spec:
      {{- include "holdfast.pod" $ | nindent 6 }}
      {{- include "holdfast.placement" (list $ .) | nindent 6 }}
      containers:
        - name: worker
          {{- include "holdfast.container" $ | nindent 10 }}
          args:
            - start
            - --role=worker
            - --worker-id=$(POD_NAME)
            - --join={{ include "holdfast.coordinators" $ }}
            - --work-dir=/var/lib/holdfast/work
            {{- with .locality }}
            - --locality={{ . }}
            {{- end }}
            {{- include "holdfast.startArgs" $ | nindent 12 }}
          env:
            {{- include "holdfast.env" $ | nindent 12 }}
          resources: {{ toJson (default $.Values.workerResources .resources) }}
          volumeMounts:
            - {name: work, mountPath: /var/lib/holdfast}
            - {name: temporary, mountPath: /tmp}
            {{- include "holdfast.mounts" $ | nindent 12 }}
      volumes:
        - {name: work, emptyDir: {}}
        - {name: temporary, emptyDir: {}}
        {{- include "holdfast.volumes" $ | nindent 8 }}
{{- end }}
