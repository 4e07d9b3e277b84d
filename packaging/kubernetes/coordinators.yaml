# Three coordinators. Their node IDs are their pod ordinals: 1, 2 and 3.
apiVersion: v1
kind: Service
metadata:
  name: holdfast-coordinator
  labels: {app.kubernetes.io/name: holdfast, app.kubernetes.io/component: coordinator}
spec:
  clusterIP: None
  # Coordinators must find each other before they can form a cluster and become ready.
  publishNotReadyAddresses: true
  selector: {app.kubernetes.io/name: holdfast, app.kubernetes.io/component: coordinator}
  ports:
    - {name: grpc, port: 7420}
    - {name: metrics, port: 9404}
    - {name: console, port: 7480}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: holdfast-coordinator
  labels: {app.kubernetes.io/name: holdfast, app.kubernetes.io/component: coordinator}
spec:
  serviceName: holdfast-coordinator
  replicas: 3
  ordinals: {start: 1}
  podManagementPolicy: Parallel
  selector:
    matchLabels: {app.kubernetes.io/name: holdfast, app.kubernetes.io/component: coordinator}
  template:
    metadata:
      labels: {app.kubernetes.io/name: holdfast, app.kubernetes.io/component: coordinator}
    spec:
      automountServiceAccountToken: false
      securityContext:
        runAsNonRoot: true
        fsGroup: 7420
        seccompProfile: {type: RuntimeDefault}
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: {app.kubernetes.io/name: holdfast, app.kubernetes.io/component: coordinator}
      containers:
        - name: coordinator
          image: holdfast:0.7.0
          args:
            - start
            - --role=coordinator
            - --node-id=$(NODE_ID)
            - --listen=0.0.0.0:7420
            - --advertise=$(POD_NAME).holdfast-coordinator:7420
            - --metrics-addr=0.0.0.0:9404
            - --http-addr=0.0.0.0:7480
            - --data-dir=/var/lib/holdfast/node
            - --log-json
          env:
            # Commands under `kubectl exec` read it too.
            - {name: HOLDFAST_KEY_FILE, value: /run/secrets/holdfast/cluster.key}
            - name: NODE_ID
              valueFrom: {fieldRef: {fieldPath: "metadata.labels['apps.kubernetes.io/pod-index']"}}
            - name: POD_NAME
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
          ports:
            - {name: grpc, containerPort: 7420}
            - {name: metrics, containerPort: 9404}
            - {name: console, containerPort: 7480}
          # A coordinator is ready while it knows a leader. It is not restarted for lack of one,
          # because the others need its vote.
          readinessProbe:
            grpc: {port: 7420}
          livenessProbe:
            tcpSocket: {port: grpc}
            periodSeconds: 20
            failureThreshold: 6
          resources:
            requests: {cpu: 100m, memory: 256Mi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: data, mountPath: /var/lib/holdfast}
            - {name: cluster-key, mountPath: /run/secrets/holdfast, readOnly: true}
      volumes:
        - name: cluster-key
          secret: {secretName: holdfast-cluster-key, defaultMode: 0440}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: {storage: 10Gi}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: holdfast-coordinator
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {app.kubernetes.io/name: holdfast, app.kubernetes.io/component: coordinator}
