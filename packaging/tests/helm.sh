#!/usr/bin/env bash
# Installs, upgrades and removes the chart on a real API server, which has no nodes. The namespace enforces the
# restricted Pod Security Standard. It needs helm, kubectl, etcd, kube-apiserver, kube-controller-manager and openssl.
set -euo pipefail
chart=$(realpath "$(dirname "$0")/../helm/holdfast")
port=${PORT:-26443}
directory=$(mktemp -d)
cd "$directory"
trap 'kill -KILL $(jobs -p); rm -rf "$directory"' EXIT

wait_for() {
    for _ in $(seq 120); do "$@" >/dev/null 2>&1 && return; sleep 1; done
    tail ./*.log >&2
    "$@"
}

# Fails unless the field $2 of the object $1 is $3.
expect() {
    local found
    found=$(kubectl get "$1" -o "jsonpath={$2}")
    [ "$found" = "$3" ] || { echo "$1: $2 is '$found', and not '$3'" >&2; return 1; }
}
pod=.spec.template.spec

token=$(openssl rand -hex 16)
echo "$token,admin,1,system:masters" >tokens.csv
openssl genrsa -out accounts.key 2>/dev/null
etcd=http://127.0.0.1:$((port + 1))
etcd --listen-client-urls "$etcd" --advertise-client-urls "$etcd" \
    --listen-peer-urls "http://127.0.0.1:$((port + 2))" --unsafe-no-fsync >etcd.log 2>&1 &
kube-apiserver --etcd-servers "$etcd" --bind-address 127.0.0.1 --secure-port "$port" --cert-dir . \
    --advertise-address 127.0.0.1 --endpoint-reconciler-type none --token-auth-file tokens.csv \
    --service-account-issuer https://localhost --service-account-key-file accounts.key \
    --service-account-signing-key-file accounts.key >api.log 2>&1 &

export KUBECONFIG=$directory/config
wait_for test -s apiserver.crt
kubectl config set-cluster test --server "https://127.0.0.1:$port" --certificate-authority apiserver.crt
kubectl config set-credentials admin --token "$token"
kubectl config set-context test --cluster test --user admin --namespace backups
kubectl config use-context test
wait_for kubectl get --raw /readyz
kube-controller-manager --kubeconfig config --secure-port 0 --leader-elect=false \
    --controllers statefulset,job,serviceaccount,garbagecollector >controllers.log 2>&1 &
kubectl create namespace backups
kubectl label namespace backups pod-security.kubernetes.io/enforce=restricted
wait_for kubectl get serviceaccount default

printf '[servers.shop]\naddress = "postgres://backup@db/shop?a=b&c={name}"\n' >fleet.toml
values=(--set image=holdfast:test --set fleetSecret=secrets --set-file fleet=fleet.toml)
helm lint --strict "$chart" "${values[@]}"

# Applying the rendered chart ends no protection, and another fleet file gives a new job.
list_rendered_jobs() {
    helm template holdfast "$chart" "${values[@]}" "$@" | kubectl create --dry-run=server --filename - -o name | grep ^job
}
[[ $(list_rendered_jobs) == job.batch/holdfast-apply-1-???????? ]]
[ "$(list_rendered_jobs)" = "$(list_rendered_jobs)" ]
[ "$(list_rendered_jobs)" != "$(list_rendered_jobs --set-file fleet=/dev/null)" ]

find_apply_job() { kubectl get jobs -o name | grep "holdfast-apply-$1-"; }
helm install holdfast "$chart" "${values[@]}"
wait_for kubectl get pod holdfast-coordinator-{1,2,3} holdfast-worker-{0,1}
kubectl get configmap holdfast-fleet -o 'jsonpath={.data.fleet\.toml}' | cmp - fleet.toml

helm upgrade holdfast "$chart" "${values[@]}" --set prune=true \
    --set-json 'workers=[{"name": "eu", "replicas": 1, "locality": "region=eu", "nodeSelector": {"region": "eu"}}]'
wait_for kubectl get pod holdfast-eu-0
kubectl wait "$(find_apply_job 2)" --for 'jsonpath={.status.active}=1'
expect statefulset/holdfast-eu "$pod.securityContext.fsGroup" 7420
expect statefulset/holdfast-eu "$pod.volumes[?(@.name=='fleet-secrets')].secret.secretName" secrets

# The Prometheus Operator's definition, or else one that accepts any fields.
kubectl create --filename "${SERVICE_MONITOR_CRD:--}" <<END
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: servicemonitors.monitoring.coreos.com}
spec:
  group: monitoring.coreos.com
  scope: Namespaced
  names: {kind: ServiceMonitor, plural: servicemonitors}
  versions:
    - {name: v1, served: true, storage: true, schema: {openAPIV3Schema: {type: object, x-kubernetes-preserve-unknown-fields: true}}}
END
wait_for kubectl get servicemonitors
cat >production.yaml <<END
podLabels: {azure.workload.identity/use: true, app.kubernetes.io/name: another}
podAnnotations: {example.com/team: data}
extraVolumes: [{name: authorities, configMap: {name: authorities}}]
extraVolumeMounts: [{name: authorities, mountPath: /etc/authorities}]
podSecurityContext: {runAsNonRoot: true, seccompProfile: {type: RuntimeDefault}}
containerSecurityContext: {runAsUser: 1000650000, allowPrivilegeEscalation: false, capabilities: {drop: [ALL]}}
nodeSelector: {pool: backups}
tolerations: [{key: backups, operator: Exists}]
workers: [{name: eu, replicas: 1, nodeSelector: {pool: eu}, resources: {requests: {cpu: 2}}}]
serviceMonitor: {secret: scraping, labels: {release: prometheus}, interval: 20s}
END
helm upgrade holdfast "$chart" "${values[@]}" --values production.yaml
for object in statefulset/holdfast-{coordinator,eu} "$(find_apply_job 3)"; do
    expect "$object" '.spec.template.metadata.labels.azure\.workload\.identity/use' true
    expect "$object" '.spec.template.metadata.labels.app\.kubernetes\.io/name' holdfast
    expect "$object" '.spec.template.metadata.annotations.example\.com/team' data
    expect "$object" "$pod.containers[0].volumeMounts[?(@.name=='authorities')].mountPath" /etc/authorities
    expect "$object" "$pod.securityContext.fsGroup" ""
    expect "$object" "$pod.containers[0].securityContext.runAsUser" 1000650000
    expect "$object" "$pod.tolerations[0].key" backups
done
expect statefulset/holdfast-coordinator "$pod.nodeSelector.pool" backups
expect statefulset/holdfast-eu "$pod.nodeSelector.pool" eu
expect statefulset/holdfast-eu "$pod.containers[0].resources.requests.cpu" 2
expect servicemonitor/holdfast '.spec.endpoints[0].tlsConfig.ca.secret.name' scraping
selector=$(kubectl get servicemonitor holdfast -o \
    'go-template={{range $name, $value := .spec.selector.matchLabels}}{{$name}}={{$value}},{{end}}')
[ "$(kubectl get services --selector "${selector%,}" -o name)" = service/holdfast-coordinator ]

# No node runs the pod of the hook, so this ends it with the given phase.
uninstall_with_hook() {
    helm uninstall holdfast --timeout 60s &
    local uninstallation=$!
    wait_for find_hook_pod
    kubectl patch "$(find_hook_pod)" --subresource status --patch "{\"status\": {\"phase\": \"$1\"}}"
    wait "$uninstallation"
}
find_hook_pod() {
    kubectl get pods --selector app.kubernetes.io/component=unprotect --field-selector status.phase=Pending -o name |
        grep .
}
if uninstall_with_hook Failed; then
    echo "helm has removed the cluster, although a server is not clean" >&2
    exit 1
fi
expect job/holdfast-unprotect "$pod.containers[0].args[:3]" "unprotect --all --yes"
kubectl get statefulset holdfast-coordinator holdfast-eu
uninstall_with_hook Succeeded
[ -z "$(kubectl get statefulsets,jobs -o name)" ]

helm install second "$chart" "${values[@]}" --set keepSlotsOnUninstall=true
helm uninstall second --timeout 20s
echo "helm: ok"
