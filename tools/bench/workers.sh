#!/usr/bin/env bash
# Times a backup and a restore with 1, 2 and 4 workers, each in a network namespace of its own behind
# a link of limited speed. See docs/reference/BENCHMARKS.md.
#
# usage: sudo tools/bench/workers.sh HOLDFAST [MEGABITS [ROWS]]
set -euo pipefail

# Everything runs in new namespaces, so nothing of it outlives the script.
if [ "${FIRST_PROCESS-}" != $$ ]; then
  FIRST_PROCESS=1 exec unshare --net --mount --pid --fork --kill-child --mount-proc bash "$0" "$@"
fi

holdfast=$(realpath "$1") megabits=${2:-100} rows=${3:-8000000}
PATH=$(pg_config --bindir):$PATH
work=$(mktemp -d)
# In its own PID namespace, this kills only what the script has started.
trap 'kill -9 -1; rm -rf "$work"' EXIT
chmod 755 "$work"
cd "$work"
mkdir -p /run/netns
mount -t tmpfs none /run/netns
ip link set lo up
ip link add name hub type bridge
ip address add 10.47.0.1/24 dev hub
ip link set hub up

install -d -o nobody data
runuser -u nobody -- initdb --username=postgres --auth=trust -D data >/dev/null
echo 'host all,replication all 10.47.0.0/24 trust' >>data/pg_hba.conf
runuser -u nobody -- pg_ctl -D data -l data/log -w start >/dev/null \
  -o "-h 10.47.0.1 -k '' -c wal_level=logical -c shared_buffers=512MB -c max_wal_size=4GB"
server=postgres://postgres@10.47.0.1
psql -Xq "$server/postgres" -c 'CREATE DATABASE shop'
psql -Xq "$server/shop" -c "CREATE TABLE lines AS SELECT n AS id, md5(n::text) AS name, repeat(md5((-n)::text), 4) AS note
  FROM generate_series(1::int8, $rows) AS n" -c 'ALTER TABLE lines ADD PRIMARY KEY (id)' -c VACUUM

export HOLDFAST_KEY_FILE=$work/cluster.key HOLDFAST_COORDINATOR=10.47.0.1:7420
"$holdfast" init --key-file cluster.key >/dev/null
"$holdfast" start --role coordinator --node-id 1 --listen "$HOLDFAST_COORDINATOR" --data-dir coordinator \
  --external-io-allow-dir "$work" >coordinator.log 2>&1 & disown
until "$holdfast" init --members "1=$HOLDFAST_COORDINATOR" >/dev/null 2>&1; do sleep 0.2; done

start_worker() {
  local name=worker$1 limit="root tbf rate ${megabits}mbit burst 256k latency 50ms"
  ip netns add "$name"
  ip link add name "$name" type veth peer name link netns "$name"
  ip link set "$name" master hub up
  ip -n "$name" address add "10.47.0.1$1/24" dev link
  ip -n "$name" link set dev link up
  tc qdisc add dev "$name" $limit
  tc -n "$name" qdisc add dev link $limit
  ip netns exec "$name" "$holdfast" start --role worker --worker-id "$name" --slots 2 \
    --join "$HOLDFAST_COORDINATOR" --work-dir "$name" --external-io-allow-dir "$work" >"$name.log" 2>&1 & disown
  until "$holdfast" status | grep "$name" >/dev/null; do sleep 0.2; done
}

# Prints the seconds that a command takes.
measure() {
  local TIMEFORMAT=%1R
  { time "$holdfast" "$@" >last.log 2>&1; } 2>&1 || { cat last.log >&2; exit 1; }
}

for count in 1 2 3 4; do
  start_worker $count
  case $count in
    1) "$holdfast" source add shop --member "db=$server/postgres" >/dev/null ;;
    3) continue ;;
  esac
  backup=$(measure backup shop INTO "$work/backups$count" --database shop --split-tables)
  restore=$(measure restore --from "$work/backups$count" --database shop --new-db-name copy)
  psql -Xq "$server/postgres" -c 'DROP DATABASE copy'
  echo "workers: $count, at $megabits Mbit/s each: backup $backup s, restore $restore s"
done
