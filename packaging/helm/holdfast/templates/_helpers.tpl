{{- define "holdfast.labels" -}}
app.kubernetes.io/name: holdfast
app.kubernetes.io/instance: {{ quote .Release.Name }}
{{- end }}

{{/* The addresses of all coordinators, with commas between them. */}}
{{- define "holdfast.coordinators" -}}
{{- $addresses := list }}
{{- range until (int .Values.coordinators.replicas) }}
{{- $addresses = append $addresses (printf "%s-coordinator-%d.%s-coordinator:7420" $.Release.Name (add1 .) $.Release.Name) }}
{{- end }}
{{- join "," $addresses }}
{{- end }}

{{/* The metadata of a pod. It takes a list of the root and the component. The chart's own labels win. */}}
{{- define "holdfast.podMetadata" -}}
{{- $root := first . }}
{{- $own := set (include "holdfast.labels" $root | fromYaml) "app.kubernetes.io/component" (last .) }}
{{- $labels := merge $own (default dict $root.Values.podLabels) -}}
labels:
  {{- range $name, $value := $labels }}
  {{ $name }}: {{ toString $value | quote }}
  {{- end }}
{{- with $root.Values.podAnnotations }}
annotations:
  {{- range $name, $value := . }}
  {{ $name }}: {{ toString $value | quote }}
  {{- end }}
{{- end }}
{{- end }}

{{/* Where a pod runs. It takes a list of the root and the settings of the pod's group, which win. */}}
{{- define "holdfast.placement" -}}
{{- $all := (first .).Values }}
{{- $group := last . -}}
nodeSelector: {{ toJson ($group.nodeSelector | default $all.nodeSelector | default dict) }}
tolerations: {{ toJson ($group.tolerations | default $all.tolerations | default list) }}
{{- end }}

{{- define "holdfast.pod" -}}
serviceAccountName: {{ .Values.serviceAccountName | quote }}
automountServiceAccountToken: false
# The variables of a service called holdfast-… would look like settings.
enableServiceLinks: false
imagePullSecrets: {{ toJson .Values.imagePullSecrets }}
securityContext:
  {{- with .Values.podSecurityContext }}
  {{- toYaml . | nindent 2 }}
  {{- else }}
  runAsNonRoot: true
  fsGroup: 7420
  seccompProfile: {type: RuntimeDefault}
  {{- end }}
{{- end }}

{{- define "holdfast.container" -}}
image: {{ required "name your image with --set image=REGISTRY/holdfast:TAG" .Values.image | quote }}
securityContext:
  {{- with .Values.containerSecurityContext }}
  {{- toYaml . | nindent 2 }}
  {{- else }}
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: {drop: [ALL]}
  {{- end }}
{{- end }}

{{- define "holdfast.env" -}}
- {name: HOLDFAST_KEY_FILE, value: /run/secrets/holdfast/cluster.key}
- {name: POD_NAME, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
{{- range .Values.extraEnv }}
- {{ toJson . }}
{{- end }}
{{- end }}

{{- define "holdfast.startArgs" -}}
- --log-json
{{- if .Values.fleetSecret }}
- --external-io-allow-file=/run/fleet/secrets
{{- end }}
{{- range .Values.extraArgs }}
- {{ quote . }}
{{- end }}
{{- end }}

{{/* The mounts and the volumes that every pod has. */}}
{{- define "holdfast.mounts" -}}
- {name: cluster-key, mountPath: /run/secrets/holdfast, readOnly: true}
{{- if .Values.fleetSecret }}
- {name: fleet-secrets, mountPath: /run/fleet/secrets, readOnly: true}
{{- end }}
{{- range .Values.extraVolumeMounts }}
- {{ toJson . }}
{{- end }}
{{- end }}

{{- define "holdfast.volumes" -}}
- name: cluster-key
  secret: {secretName: {{ .Values.clusterKeySecret | quote }}, defaultMode: 0440}
{{- with .Values.fleetSecret }}
- name: fleet-secrets
  secret: {secretName: {{ quote . }}, defaultMode: 0440}
{{- end }}
{{- range .Values.extraVolumes }}
- {{ toJson . }}
{{- end }}
{{- end }}

{{- /* A job runs once, and cannot be changed. A rendered chart always has revision 1, so its checksum counts too. */}}
{{- define "holdfast.applyJob" -}}
{{ .Release.Name }}-apply-{{ .Release.Revision }}-{{ list .Chart.Version .Values | toJson | sha256sum | trunc 8 }}
{{- end }}
