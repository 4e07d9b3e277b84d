export HOLDFAST_COORDINATOR=$ADDRESS1
create_managed_roles
psql -c "ALTER ROLE admin NOREPLICATION"

allow_replication() {
  test ! -e .local
  test ! -e holdfast-shop.passphrase
  psql -c "ALTER ROLE admin REPLICATION"
}

# A killed process stays as a zombie if nothing reaps orphans, as in some containers.
has_ended() { ! grep -sqv '^[0-9]* ([^)]*) Z' "/proc/$1"/task/*/stat; }

kill_cluster() {
  local process=$(cat ~/.local/state/holdfast/cluster/holdfast.pid)
  kill -9 "$process"
  wait_until has_ended "$process"
}

expect_protection() {
  holdfast schedule show shop | grep "last test: *passed"
  test "$(stat -c %a ~/holdfast-shop.passphrase)" = 600
  wait_until holdfast health
}

expect_that_a_second_run_only_restarts_the_cluster() {
  holdfast audit --action CreateSchedule >before
  kill_cluster
  holdfast protect postgres://admin@db1.example/shop INTO /backups/shop 2>&1 | grep "nothing was changed"
  holdfast audit --action CreateSchedule | diff - before
  wait_until holdfast health
}

# Only the collection and the passphrase survive.
lose_machine_and_restore() {
  kill_cluster
  rm -r ~/.local/state/holdfast ~/.config/holdfast
  holdfast restore FROM /backups/shop --to postgres://admin@db9.example --passphrase-file holdfast-shop.passphrase
}

expect_no_slots() { PGPORT=$DB9_PORT says postgres "SELECT count(*) FROM pg_replication_slots" 0; }
