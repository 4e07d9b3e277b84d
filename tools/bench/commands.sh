#!/usr/bin/env bash
# Times single commands and their peers on one table, without a cluster. See docs/reference/BENCHMARKS.md.
#
# usage: sudo tools/bench/commands.sh HOLDFAST [ROWS]
source "$(dirname "$0")/measure.sh"
rows=${2:-4000000}

# Deletes rows, waits until the follower has stored the deletion, and measures the undo.
measure_undo() {
  local transaction
  transaction=$(run_sql "BEGIN; DELETE FROM lines WHERE id % $((rows / $1)) = 0; SELECT pg_current_xact_id(); COMMIT")
  "$holdfast" point add "deleted$1" stored/followed >/dev/null 2>&1
  measure "undo of $1 rows" "$holdfast" undo stored/followed --transaction "$transaction" --to $shop --yes
}

echo 'only a benchmark' >passphrase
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
printf '[small]\nkeep = "id"\n[lines]\nkeep = ["id", "account", "amount"]\nscramble = "note"\n' >mask.toml
measure_restore 'restore with --mask' stored/plain --mask mask.toml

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

start_follower
measure_undo 10
measure_undo 10000
run_sql "$update"
"$holdfast" point add updated stored/followed >/dev/null 2>&1
measure 'changes' "$holdfast" changes stored/followed
stop_follower
measure_restore 'restore with nothing in the log' stored/followed --as-of started
measure_restore 'restore with 5% updated in the log' stored/followed --as-of updated
