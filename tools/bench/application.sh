#!/usr/bin/env bash
# Compares backups and restores of an application's database with pg_dump and pg_restore. See
# docs/reference/BENCHMARKS.md.
#
# usage: sudo tools/bench/application.sh HOLDFAST [TASKS [ROUNDS]]
source "$(dirname "$0")/measure.sh"
fill_like_an_application "${2:-400000}"

# Records how long it takes from now until the database `copy` exists.
time_opening() {
  run_sql "DO \$\$ BEGIN
      WHILE NOT EXISTS (SELECT FROM pg_database WHERE datname = 'copy') LOOP PERFORM pg_sleep(0.02); COMMIT; END LOOP;
    END \$\$;
    SELECT extract(epoch FROM now() - backend_start) FROM pg_stat_activity WHERE pid = pg_backend_pid()" >>times/opening
}

echo "| command | time | own CPU | server CPU | memory | stored |"
for _ in $(seq "${3:-3}"); do
  rm -rf stored/*
  measure 'pg_dump' pg_dump -Fd -j2 -Z1 -f stored/dump $shop
  measure 'backup' "$holdfast" backup $shop INTO stored/plain
  run_sql 'CREATE DATABASE copy'
  measure 'pg_restore' pg_restore -j2 -d $server/copy stored/dump
  run_sql 'DROP DATABASE copy'
  time_opening &
  measure_restore 'restore' stored/plain
  wait $!
  if [ ! -e mask.toml ]; then
    # An empty file gets a draft, and the command fails.
    touch empty.toml
    "$holdfast" restore stored/plain --to $server/copy --dry-run --mask empty.toml >mask.toml 2>last.log || true
  fi
  measure_restore 'masked restore' stored/plain --mask mask.toml
  measure_restore 'one customer' stored/plain --for "organizations=$(run_sql 'SELECT id FROM organizations LIMIT 1')"
  run_sql 'CREATE DATABASE copy'
  measure_restore 'a table of 50 rows' stored/plain --table setting_1
done

compare 'backup' 'pg_dump'
compare 'opening' 'pg_restore'
compare 'restore' 'pg_restore'
for kind in 'masked restore' 'one customer' 'a table of 50 rows'; do compare "$kind" 'restore'; done
