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
    --controllers statefulset,job,serviceaccount >controllers.log 2>&1 &
kubectl create namespace backups
kubectl label namespace backups pod-security.kubernetes.io/enforce=restricted
wait_for kubectl get serviceaccount default

printf '[servers.shop]\naddress = "postgres://backup@db/shop?a=b&c={name}"\n' >fleet.toml
values=(--set image=holdfast:test --set fleetSecret=secrets --set-file fleet=fleet.toml)
helm lint --strict "$chart" "${values[@]}"
helm install holdfast "$chart" "${values[@]}"
wait_for kubectl get pod holdfast-coordinator-{1,2,3} holdfast-worker-{0,1}
kubectl get configmap holdfast-fleet -o 'jsonpath={.data.fleet\.toml}' | cmp - fleet.toml

helm upgrade holdfast "$chart" "${values[@]}" --set prune=true \
    --set-json 'workers=[{"name": "eu", "replicas": 1, "locality": "region=eu", "nodeSelector": {"region": "eu"}}]'
wait_for kubectl get pod holdfast-eu-0
kubectl wait job/holdfast-apply-2 --for 'jsonpath={.status.active}=1'
helm uninstall holdfast
echo "helm: ok"
