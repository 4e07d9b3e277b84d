{{- $monitor := default dict .Values.serviceMonitor }}
{{- if $monitor.secret }}
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: {{ .Release.Name }}
  labels: {{ toJson (default dict $monitor.labels) }}
spec:
  # The scrape job is named after the release.
  jobLabel: app.kubernetes.io/instance
  selector:
    matchLabels:
      {{- include "holdfast.labels" . | nindent 6 }}
      app.kubernetes.io/component: coordinator
  endpoints:
    - port: metrics
      scheme: https
      {{- with $monitor.interval }}
      interval: {{ quote . }}
      {{- end }}
      authorization:
        credentials: {name: {{ quote $monitor.secret }}, key: token}
      tlsConfig:
        serverName: holdfast-node
        ca:
          secret: {name: {{ quote $monitor.secret }}, key: ca.crt}
{{- end }}
