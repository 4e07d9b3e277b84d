# Starts a server with the database `shop`, and measures commands on it. The first argument is the program.
set -euo pipefail

# Everything runs in new namespaces, so nothing of it outlives the script.
if [ "${FIRST_PROCESS-}" != $$ ]; then
  FIRST_PROCESS=1 exec unshare --net --ipc --mount --pid --fork --kill-child --mount-proc bash "$0" "$@"
fi

holdfast=$(realpath "$1") scripts=$(realpath "$(dirname "$0")")
PATH=$(pg_config --bindir):$PATH
work=$(mktemp -d)
# In its own PID namespace, this kills only what the script has started.
trap 'kill -9 -1; rm -rf "$work"' EXIT
chmod 755 "$work"
cd "$work"
ip link set lo up
mount -t tmpfs none /dev/shm
export XDG_STATE_HOME=$work/state HOLDFAST_COORDINATOR=
server=postgres://postgres@127.0.0.1
shop=$server/shop

start_server() {
  runuser -u nobody -- pg_ctl -D data -l data/log -w start -o "-k '' -c shared_buffers=512MB -c autovacuum=off $*" >/dev/null
}

run_sql() { psql -XqAt -v ON_ERROR_STOP=1 "$shop" <<<"$1"; }

# Prints the processor time of the server and its ended sessions, in hundredths of a second.
count_ticks() { awk '{ print $14 + $15 + $16 + $17 }' "/proc/$(head -n 1 data/postmaster.pid)/stat"; }

count_stored_bytes() { find stored -type f -printf '%s\n' | awk '{ sum += $1 } END { printf "%.0f", sum }'; }

# Runs a command, and prints a row of the table.
measure() {
  local name=$1 ticks bytes
  shift
  ticks=$(count_ticks) bytes=$(count_stored_bytes)
  /usr/bin/time --format '%e %U %S %M' --output usage "$@" >last.log 2>&1 || { cat last.log >&2; exit 1; }
  # The server counts a session only after the session's process has ended.
  sleep 0.2
  awk -v name="$name" -v ticks=$(($(count_ticks) - ticks)) -v bytes=$(($(count_stored_bytes) - bytes)) '{
    printf "| %s | %.1f s | %.1f s | %.1f s | %d MiB | %.2f MiB |\n", name, $1, $2 + $3, ticks / 100, $4 / 1024, bytes / 2^20
  }' usage
  cut -d ' ' -f 1 usage >>"times/$name"
}

# Prints the median of the ratios between the times of two measurements, round by round.
compare() {
  paste "times/$1" "times/$2" | awk '{ print $1 / $2, $1, $2 }' | sort -g | awk -v what="$1, against $2" '
    { rounds[NR] = sprintf("%.2f (%.1f s, %.1f s)", $1, $2, $3) }
    END { print "| " what " | " rounds[int((NR + 1) / 2)] " |" }'
}

fill_like_an_application() {
  psql -Xq -v ON_ERROR_STOP=1 -v tasks="$1" -f "$scripts/application.sql" $shop
  echo "a database of $(run_sql "SELECT pg_size_pretty(pg_database_size('shop'))")"
}

measure_restore() {
  measure "$1" "$holdfast" restore "${@:2}" --to $server/copy
  run_sql 'DROP DATABASE copy'
}

# Backs the database up, and goes on collecting its changes.
start_follower() {
  "$holdfast" backup $shop INTO stored/followed --recovery-point 2s --state-dir follower >follower.log 2>&1 & disown
  follower=$!
  until "$holdfast" point add started stored/followed >/dev/null 2>&1; do
    kill -0 $follower || { cat follower.log >&2; exit 1; }
    sleep 1
  done
}

drop_slots() { run_sql 'SELECT pg_drop_replication_slot(slot_name) FROM pg_replication_slots' >/dev/null; }

# A follower would decode the WAL of a restore on the same server.
stop_follower() {
  kill -9 $follower
  while [ "$(run_sql 'SELECT count(*) FROM pg_replication_slots WHERE active')" != 0 ]; do sleep 0.2; done
  drop_slots
  run_sql CHECKPOINT
}

install -d -o nobody data
mkdir stored times
runuser -u nobody -- initdb --no-sync --username=postgres --auth=trust --locale=C.UTF-8 -D data >/dev/null
start_server -c wal_level=logical
psql -Xq $server -c 'CREATE DATABASE shop'
