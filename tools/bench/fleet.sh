#!/usr/bin/env bash
# Measures what a cluster of three processes costs while it follows many small databases, thirty on each server.
# See docs/reference/BENCHMARKS.md.
#
# usage: sudo tools/bench/fleet.sh HOLDFAST SERVERS
set -euo pipefail

# Everything runs in new namespaces, so nothing of it outlives the script.
if [ "${FIRST_PROCESS-}" != $$ ]; then
  FIRST_PROCESS=1 exec unshare --net --ipc --mount --pid --fork --kill-child --mount-proc bash "$0" "$@"
fi

holdfast=$(realpath "$1") servers=$2 seconds=30
PATH=$(pg_config --bindir):$PATH
work=$(mktemp -d)
# In its own PID namespace, this kills only what the script has started.
trap 'kill -9 -1; rm -rf "$work"' EXIT
chmod 755 "$work"
cd "$work"
ip link set lo up
mount -t tmpfs none /dev/shm

cat >fleet.toml <<END
[defaults]
into = "file://$work/backups/{name}"
passphrase = { command = "echo only a benchmark" }
prove = "never"
END
for number in $(seq "$servers"); do
  port=$((5432 + number))
  install -d -o nobody "data$number"
  runuser -u nobody -- initdb --no-sync --username=postgres --auth=trust -D "data$number" >/dev/null
  runuser -u nobody -- pg_ctl -D "data$number" -l "data$number/log" -w start >/dev/null \
    -o "-p $port -k '' -c wal_level=logical -c max_slot_wal_keep_size=16GB -c max_replication_slots=100 -c fsync=off"
  {
    echo 'CREATE TABLE notes (id serial PRIMARY KEY);'
    seq --format 'CREATE DATABASE tenant%g STRATEGY file_copy;' 29
  } | psql -Xq "postgres://postgres@127.0.0.1:$port/template1"
  printf '[servers.db%s]\naddress = "postgres://postgres@127.0.0.1:%s"\n' "$number" $port >>fleet.toml
done

export HOLDFAST_KEY_FILE=$work/cluster.key HOLDFAST_COORDINATOR=127.0.0.1:7421,127.0.0.1:7422,127.0.0.1:7423
"$holdfast" init --key-file cluster.key >/dev/null
processes=()
for id in 1 2 3; do
  "$holdfast" start --role both --node-id $id --worker-id hf$id --data-dir hf$id \
    --listen 127.0.0.1:742$id --join $HOLDFAST_COORDINATOR --external-io-allow-dir "$work" >hf$id.log 2>&1 & disown
  processes+=("/proc/$!")
done

SECONDS=0
"$holdfast" apply fleet.toml --init --yes >/dev/null
echo "apply: $SECONDS s"
until [ "$("$holdfast" job list | grep -c 'running, following')" = "$servers" ]; do sleep 2; done
echo "all $((servers * 30)) databases are followed after $SECONDS s"
sleep 20

# Prints the processor time that the three processes have used, in hundredths of a second.
count_ticks() { awk '{ sum += $14 + $15 } END { print sum }' "${processes[@]/%//stat}"; }
before=$(count_ticks)
sleep $seconds
echo "CPU: $((($(count_ticks) - before) / seconds))% of a core"
awk '/RssAnon/ { sum += $2 } END { printf "memory: %d MiB\n", sum / 1024 }' "${processes[@]/%//status}"
psql -XAt postgres://postgres@127.0.0.1:5433/template1 \
  -c "SELECT 'connections to one server: ' || count(*) - 1 FROM pg_stat_activity WHERE client_addr IS NOT NULL"
