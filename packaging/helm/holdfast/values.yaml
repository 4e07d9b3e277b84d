# The image of packaging/Containerfile, in your registry.
image: ""
imagePullSecrets: []

# A secret whose entry cluster.key is the file that `holdfast init --key-file` makes.
clusterKeySecret: holdfast-cluster-key

# The text of the fleet file. Give it with --set-file fleet=fleet.toml.
fleet: ""
# A secret whose entries the fleet file reads as { file = "secrets/ENTRY" }.
fleetSecret: ""
# Whether an upgrade removes what the file no longer has. Backups always stay.
prune: false

# For coordinators and workers alike: an identity at the cloud provider, further flags and variables.
serviceAccountName: default
extraArgs: []
extraEnv: []

coordinators:
  # This counts only at the first installation. OPERATIONS.md says how to add a coordinator later.
  replicas: 3
  storage: 10Gi
  storageClassName: ""
  resources:
    requests: {cpu: 100m, memory: 256Mi}

# One group for each locality. A group may also have a nodeSelector and tolerations.
workers:
  - name: worker
    replicas: 2
    locality: ""
workerResources:
  requests: {cpu: 500m, memory: 1Gi}

# Admits only the cluster's own pods, and anybody to the metrics.
networkPolicy: true
