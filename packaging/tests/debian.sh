# Tests the Debian package in a fresh system. $documented holds the commands of docs/guides/INSTALL.md, one
# file per section.
. "$documented/install"
systemd-analyze verify holdfast.service
systemd-analyze security --threshold=20 holdfast.service >/dev/null
man --where holdfast
sh -ex "$check/round_trip.sh" /var/backups/holdfast/shop
sh -ex "$check/postgresql.sh" /var/backups/holdfast/server

. "$documented/several-processes-on-one-machine"
status="holdfast status --coordinator 127.0.0.1:7421 --json"
until $status | grep '"connected": true'; do sleep 0.1; done
for command in "$status" "holdfast status"; do
    [ "$(setpriv --reuid nobody --regid nogroup --clear-groups $command >&2 || echo $?)" = 9 ]
done

# Upgrade to the same package, relabelled as the next release.
dpkg-deb -R holdfast_*.deb "$HOME/next"
sed -i 's/^Version: .*/&+next/' "$HOME/next/DEBIAN/control"
dpkg-deb -Znone -b "$HOME/next" "$HOME/holdfast_next.deb"
before=$(systemctl show --property MainPID holdfast holdfast@worker)
echo '# changed' | tee -a /etc/holdfast/holdfast.toml
(cd "$HOME" && . "$documented/upgrade")
after=$(systemctl show --property MainPID holdfast holdfast@worker)
[ "$before" != "$after" ]
systemctl is-active holdfast holdfast@coordinator holdfast@worker
tail -1 /etc/holdfast/holdfast.toml | grep changed
until holdfast job list | grep succeeded; do sleep 0.1; done

. "$check/leftovers.sh"
[ "$(count_leftovers)" -gt 0 ]
. "$documented/remove-the-debian-package"
[ "$(count_leftovers)" = 0 ]
[ -f /var/lib/holdfast/raft.redb ] && [ -f /etc/holdfast/holdfast.toml ]
[ -z "$(systemctl list-units --plain --no-legend --state=running 'holdfast*')" ]

mkdir /var/lib/holdfast/somebodys
touch /var/lib/holdfast/somebodys/data
. "$documented/remove-with-all-state"
[ "$(find /var/lib/holdfast -type f)" = /var/lib/holdfast/somebodys/data ]
[ ! -e /etc/holdfast/holdfast.toml ]
[ -d /var/backups/holdfast/shop/metadata ]
