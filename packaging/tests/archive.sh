# Tests the archive in a fresh system. $documented holds the commands of docs/guides/INSTALL.md, one file
# per section.
. "$documented/install-the-archive"
systemd-analyze verify holdfast.service holdfast@worker.service
man --where holdfast
sh -ex "$check/round_trip.sh" /var/backups/holdfast/shop
. "$documented/upgrade-the-archive"
until holdfast job list | grep succeeded; do sleep 0.1; done
sh -ex "$check/postgresql.sh" /var/backups/holdfast/server
. "$check/leftovers.sh"
[ "$(count_leftovers)" -gt 0 ]
eval "$(sed 's/--all/& --yes/' "$documented/remove")"
[ "$(count_leftovers)" = 0 ]
. "$documented/remove-the-archive"
[ -z "$(find /usr/local -name '*holdfast*' ! -type d)" ]
[ -f /var/lib/holdfast/raft.redb ]
