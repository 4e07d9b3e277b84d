# Runs all pods of the manifests in one fresh system. $documented holds the commands of
# docs/guides/INSTALL.md, one file per section.
apt-get install ./holdfast_*.deb
cd "$HOME"
kubectl() {
    case "$1" in
    create) install -D "$6" /run/secrets/holdfast/cluster.key ;;
    apply) . "$check/pods" && export HOLDFAST_KEY_FILE=/run/secrets/holdfast/cluster.key ;;
    exec) shift 3 && until "$@"; do sleep 0.1; done ;;
    esac
}
. "$documented/kubernetes"
until [ "$(holdfast status --json | grep -c '"voter": true\|"connected": true')" = 5 ]; do sleep 0.1; done
[ "$(setpriv --reuid nobody --regid nogroup --clear-groups env -u HOLDFAST_KEY_FILE holdfast status >&2 || echo $?)" = 9 ]
sh -ex "$check/round_trip.sh" /var/backups/holdfast/shop
