{{- define "holdfast.labels" -}}
app.kubernetes.io/name: holdfast
app.kubernetes.io/instance: {{ .Release.Name }}
{{- end }}

{{/* The addresses of all coordinators, with commas between them. */}}
{{- define "holdfast.coordinators" -}}
{{- $addresses := list }}
{{- range until (int .Values.coordinators.replicas) }}
{{- $addresses = append $addresses (printf "%s-coordinator-%d.%s-coordinator:7420" $.Release.Name (add1 .) $.Release.Name) }}
{{- end }}
{{- join "," $addresses }}
{{- end }}

{{- define "holdfast.pod" -}}
serviceAccountName: {{ .Values.serviceAccountName | quote }}
automountServiceAccountToken: false
# The variables of a service called holdfast-… would look like settings.
enableServiceLinks: false
imagePullSecrets: {{ toJson .Values.imagePullSecrets }}
securityContext:
  runAsNonRoot: true
  fsGroup: 7420
  seccompProfile: {type: RuntimeDefault}
{{- end }}

{{- define "holdfast.container" -}}
image: {{ required "name your image with --set image=REGISTRY/holdfast:TAG" .Values.image | quote }}
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: {drop: [ALL]}
{{- end }}

{{- define "holdfast.env" -}}
- {name: HOLDFAST_KEY_FILE, value: /run/secrets/holdfast/cluster.key}
- {name: POD_NAME, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
{{- range .Values.extraEnv }}
- {{ toJson . }}
{{- end }}
{{- end }}

{{- define "holdfast.startArgs" -}}
- --secure
- --log-json
{{- range .Values.extraArgs }}
- {{ quote . }}
{{- end }}
{{- end }}

{{- define "holdfast.keyVolume" -}}
- name: cluster-key
  secret: {secretName: {{ .Values.clusterKeySecret | quote }}, defaultMode: 0440}
{{- end }}
