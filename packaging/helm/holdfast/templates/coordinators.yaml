apiVersion: v1
kind: Service
metadata:
  name: {{ .Release.Name }}-coordinator
  labels:
    {{- include "holdfast.labels" . | nindent 4 }}
    app.kubernetes.io/component: coordinator
spec:
  clusterIP: None
  # Coordinators must find each other before any of them is ready.
  publishNotReadyAddresses: true
  selector:
    {{- include "holdfast.labels" . | nindent 4 }}
    app.kubernetes.io/component: coordinator
  ports:
    - {name: grpc, port: 7420}
    - {name: metrics, port: 9404}
    - {name: console, port: 7480}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ .Release.Name }}-coordinator
spec:
  serviceName: {{ .Release.Name }}-coordinator
  replicas: {{ .Values.coordinators.replicas }}
  ordinals: {start: 1}
  podManagementPolicy: Parallel
  selector:
    matchLabels: &labels
      {{- include "holdfast.labels" . | nindent 6 }}
      app.kubernetes.io/component: coordinator
  template:
    metadata:
      {{- include "holdfast.podMetadata" (list . "coordinator") | nindent 6 }}
    spec:
      {{- include "holdfast.pod" . | nindent 6 }}
      {{- include "holdfast.placement" (list . .Values.coordinators) | nindent 6 }}
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: *labels
      containers:
        - name: coordinator
          {{- include "holdfast.container" . | nindent 10 }}
          args:
            - start
            - --role=coordinator
            - --node-id=$(NODE_ID)
            - --listen=0.0.0.0:7420
            - --advertise=$(POD_NAME).{{ .Release.Name }}-coordinator:7420
            - --metrics-addr=0.0.0.0:9404
            - --http-addr=0.0.0.0:7480
            - --data-dir=/var/lib/holdfast/node
            {{- include "holdfast.startArgs" . | nindent 12 }}
          env:
            {{- include "holdfast.env" . | nindent 12 }}
            - name: NODE_ID
              valueFrom: {fieldRef: {fieldPath: "metadata.labels['apps.kubernetes.io/pod-index']"}}
          ports:
            - {name: grpc, containerPort: 7420}
            - {name: metrics, containerPort: 9404}
            - {name: console, containerPort: 7480}
          readinessProbe:
            grpc: {port: 7420}
          livenessProbe:
            tcpSocket: {port: grpc}
            periodSeconds: 20
            failureThreshold: 6
          resources: {{ toJson .Values.coordinators.resources }}
          volumeMounts:
            - {name: data, mountPath: /var/lib/holdfast}
            {{- include "holdfast.mounts" . | nindent 12 }}
      volumes:
        {{- include "holdfast.volumes" . | nindent 8 }}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.coordinators.storageClassName }}
        storageClassName: {{ quote . }}
        {{- end }}
        resources:
          requests: {storage: {{ .Values.coordinators.storage | quote }}}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ .Release.Name }}-coordinator
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      {{- include "holdfast.labels" . | nindent 6 }}
      app.kubernetes.io/component: coordinator
