# The image of packaging/Containerfile, in your registry. A published chart names the image of its release.
image: ""
imagePullSecrets: []

# A secret whose entry cluster.key is the file that `holdfast init --key-file` makes.
clusterKeySecret: holdfast-cluster-key

# The text of the fleet file. Give it with --set-file fleet=fleet.toml.
fleet: ""
# A secret whose entries the fleet file reads as { file = "secrets/ENTRY" }. Every pod has them in /run/fleet/secrets,
# so an address may say sslrootcert=/run/fleet/secrets/ENTRY.
fleetSecret: ""
# Whether an upgrade removes what the file no longer has. Backups always stay.
prune: false
# `helm uninstall` ends all protection, and drops the replication slots. With true, the slots stay and keep WAL, so that
# a new installation on the same volumes continues without a gap.
keepSlotsOnUninstall: false

# Further flags of `holdfast start`, for coordinators and workers.
extraArgs: []

# ---- For every pod

# An identity at the cloud provider. Azure also needs podLabels: {azure.workload.identity/use: "true"}.
serviceAccountName: default
podLabels: {}
podAnnotations: {}
extraEnv: []

# Further files, such as certificates or a shared directory for backups. Allow their paths in extraArgs:
#   extraVolumes: [{name: authorities, configMap: {name: authorities}}]
#   extraVolumeMounts: [{name: authorities, mountPath: /etc/authorities, readOnly: true}]
#   extraArgs: [--external-io-allow-file=/etc/authorities, --store-ca=/etc/authorities/store.pem]
extraVolumes: []
extraVolumeMounts: []

# Replaces {runAsNonRoot: true, fsGroup: 7420, seccompProfile: {type: RuntimeDefault}}. OpenShift chooses the group
# itself, so leave out fsGroup there.
podSecurityContext: {}
# Replaces {allowPrivilegeEscalation: false, readOnlyRootFilesystem: true, capabilities: {drop: [ALL]}}.
containerSecurityContext: {}

# The coordinators and each group of workers may have their own instead.
nodeSelector: {}
tolerations: []

# ---- For each kind of pod

coordinators:
  # This counts only at the first installation. OPERATIONS.md says how to add a coordinator later.
  replicas: 3
  storage: 10Gi
  storageClassName: ""
  resources:
    requests: {cpu: 100m, memory: 256Mi}

# One group for each locality. A group may also have a nodeSelector, tolerations and resources.
workers:
  - name: worker
    replicas: 2
    locality: ""
workerResources:
  requests: {cpu: 500m, memory: 1Gi}

# For the jobs that apply the fleet file and end the protection.
jobResources:
  requests: {cpu: 100m, memory: 128Mi}

# ---- Network and monitoring

# Admits only the cluster's own pods, except to the port of the metrics. A scrape there needs HTTPS and a token.
networkPolicy: true

# A ServiceMonitor for the Prometheus Operator. FLEET.md shows how to make its secret.
serviceMonitor:
  # A secret with the entries token and ca.crt. Without it, there is no ServiceMonitor.
  secret: ""
  # The labels by which your Prometheus selects ServiceMonitors.
  labels: {}
  # By default, that of your Prometheus.
  interval: ""
