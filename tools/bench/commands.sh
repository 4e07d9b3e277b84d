#!/usr/bin/env bash
# Times single commands and their peers on one table, without a cluster. See docs/reference/BENCHMARKS.md.
#
# usage: sudo tools/bench/commands.sh HOLDFAST [ROWS]
set -euo pipefail

# Everything runs in new namespaces, so nothing of it outlives the script.
if [ "${FIRST_PROCESS-}" != $$ ]; then
  FIRST_PROCESS=1 exec unshare --net --ipc --mount --pid --fork --kill-child --mount-proc bash "$0" "$@"
fi

holdfast=$(realpath "$1") rows=${2:-4000000}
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
}

measure_restore() {
  measure "$1" "$holdfast" restore "${@:2}" --to $server/copy
  run_sql 'DROP DATABASE copy'
}

drop_slots() { run_sql 'SELECT pg_drop_replication_slot(slot_name) FROM pg_replication_slots' >/dev/null; }

# Deletes rows, waits until the follower has stored the deletion, and measures the undo.
measure_undo() {
  local transaction
  transaction=$(run_sql "BEGIN; DELETE FROM lines WHERE id % $((rows / $1)) = 0; SELECT pg_current_xact_id(); COMMIT")
  "$holdfast" point add "deleted$1" stored/followed >/dev/null 2>&1
  measure "undo of $1 rows" "$holdfast" undo stored/followed --transaction "$transaction" --to $shop --yes
}

install -d -o nobody data
mkdir stored
echo 'only a benchmark' >passphrase
runuser -u nobody -- initdb --no-sync --username=postgres --auth=trust --locale=C.UTF-8 -D data >/dev/null
start_server -c wal_level=logical
psql -Xq $server -c 'CREATE DATABASE shop'
run_sql "CREATE TABLE lines AS SELECT n AS id, n * 7919 % 100000 AS account, n % 997 AS amount, md5(n::text) AS note
    FROM generate_series(1::int8, $rows) AS n;
  ALTER TABLE lines ADD PRIMARY KEY (id);
  CREATE INDEX ON lines (account);
  CREATE TABLE small (id int PRIMARY KEY);
  VACUUM ANALYZE;
  CHECKPOINT"
echo "$rows rows in $(run_sql "SELECT pg_size_pretty(pg_table_size('lines'))")"
echo "| command | time | own CPU | server CPU | memory | stored |"

measure 'pg_dump' pg_dump -Fd -j2 -Z1 -f stored/dump $shop
measure 'backup' "$holdfast" backup $shop INTO stored/plain
measure 'encrypted backup' "$holdfast" backup $shop INTO stored/encrypted --passphrase-file passphrase
measure 'export' "$holdfast" export stored/plain --format directory -o stored/export
measure 'copy' "$holdfast" copy stored/plain stored/second
measure 'query of a small table' "$holdfast" query stored/plain 'TABLE small'
run_sql 'CREATE DATABASE copy'
measure 'pg_restore' pg_restore -j2 -d $server/copy stored/dump
run_sql 'DROP DATABASE copy'
measure_restore 'restore' stored/plain

runuser -u nobody -- pg_ctl -D data -w stop >/dev/null
start_server -c wal_level=minimal -c max_wal_senders=0 -c max_wal_size=4GB
measure_restore 'restore with minimal WAL' stored/plain
runuser -u nobody -- pg_ctl -D data -w stop >/dev/null
start_server -c wal_level=logical

measure 'full of a chain' "$holdfast" backup $shop INTO stored/chain --start-chain
measure 'incremental without changes' "$holdfast" backup $shop INTO stored/chain --append
measure 'incremental with --compare' "$holdfast" backup $shop INTO stored/chain --append --compare
run_sql 'ALTER TABLE lines ADD COLUMN added int DEFAULT 1'
measure 'incremental after ADD COLUMN' "$holdfast" backup $shop INTO stored/chain --append
measure 'full with --publication' "$holdfast" backup $shop INTO stored/published --start-chain --publication
update="UPDATE lines SET amount = amount + 1 WHERE id % 20 = 0"
run_sql "$update"
measure 'incremental of 5%, test_decoding' "$holdfast" backup $shop INTO stored/chain --append
measure 'incremental of 5%, pgoutput' "$holdfast" backup $shop INTO stored/published --append
drop_slots

"$holdfast" backup $shop INTO stored/followed --recovery-point 2s --state-dir follower >follower.log 2>&1 & disown
until "$holdfast" point add started stored/followed >/dev/null 2>&1; do
  kill -0 $! || { cat follower.log >&2; exit 1; }
  sleep 1
done
measure_undo 10
measure_undo 10000
run_sql "$update"
"$holdfast" point add updated stored/followed >/dev/null 2>&1
measure 'changes' "$holdfast" changes stored/followed
measure_restore 'restore with 5% updated in the log' stored/followed --as-of updated
