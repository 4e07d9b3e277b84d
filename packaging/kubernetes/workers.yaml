# Workers are a StatefulSet only to get stable names: the cluster remembers each worker, and reports
# one that does not return. For another locality, add another set with --locality.
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: holdfast-worker
  labels: {app.kubernetes.io/name: holdfast, app.kubernetes.io/component: worker}
spec:
  # Workers do not listen on any port, so this Service does not exist.
  serviceName: holdfast-worker
  replicas: 2
  podManagementPolicy: Parallel
  selector:
    matchLabels: {app.kubernetes.io/name: holdfast, app.kubernetes.io/component: worker}
  template:
    metadata:
      labels: {app.kubernetes.io/name: holdfast, app.kubernetes.io/component: worker}
    spec:
      automountServiceAccountToken: false
      securityContext:
        runAsNonRoot: true
        fsGroup: 7420
        seccompProfile: {type: RuntimeDefault}
      containers:
        # No probes are needed. A worker exits if it cannot continue, and Kubernetes restarts it.
        - name: worker
          image: holdfast:0.7.0
          args:
            - start
            - --role=worker
            - --worker-id=$(POD_NAME)
            - --join=holdfast-coordinator-1.holdfast-coordinator:7420,holdfast-coordinator-2.holdfast-coordinator:7420,holdfast-coordinator-3.holdfast-coordinator:7420
            - --work-dir=/var/lib/holdfast/work
            - --key-file=/run/secrets/holdfast/cluster.key
            - --log-json
          env:
            - name: POD_NAME
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
          resources:
            requests: {cpu: 500m, memory: 1Gi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: work, mountPath: /var/lib/holdfast}
            - {name: temporary, mountPath: /tmp}
            - {name: cluster-key, mountPath: /run/secrets/holdfast, readOnly: true}
      volumes:
        - name: work
          emptyDir: {}
        - name: temporary
          emptyDir: {}
        - name: cluster-key
          secret: {secretName: holdfast-cluster-key, defaultMode: 0440}
