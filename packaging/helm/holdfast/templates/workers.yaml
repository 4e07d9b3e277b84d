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
    matchLabels: &labels
      {{- include "holdfast.labels" $ | nindent 6 }}
      app.kubernetes.io/component: {{ .name | quote }}
  template:
    metadata:
      labels: *labels
    spec:
      {{- include "holdfast.pod" $ | nindent 6 }}
      nodeSelector: {{ toJson (default dict .nodeSelector) }}
      tolerations: {{ toJson (default list .tolerations) }}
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
          resources: {{ toJson $.Values.workerResources }}
          volumeMounts:
            - {name: work, mountPath: /var/lib/holdfast}
            - {name: temporary, mountPath: /tmp}
            - {name: cluster-key, mountPath: /run/secrets/holdfast, readOnly: true}
      volumes:
        - {name: work, emptyDir: {}}
        - {name: temporary, emptyDir: {}}
        {{- include "holdfast.keyVolume" $ | nindent 8 }}
{{- end }}
