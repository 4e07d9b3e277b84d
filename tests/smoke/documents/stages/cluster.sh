# Shared by the pages that operate a cluster. These pages name several coordinators, stores and receivers, also in files
# and variables. So a table that each stage extends takes the place of `translate`. No page logs in as a superuser.
export HOLDFAST_COORDINATOR=$ADDRESS1
mkdir -p backups

# stands_for TEXT_ON_PAGE TEXT_IN_TEST
stands_for() {
  echo "s#$1#$2#g" >>~/to_test.sed
  echo "s#$2#$1#g" >>~/to_page.sed
}

as_in_test() { sed -f ~/to_test.sed; }
as_on_page() { sed -f ~/to_page.sed -e "s#$HOME#~#g"; }

stands_for /backups "$HOME/backups"
stands_for db1.example:5432 "127.0.0.1:$DB1_PORT"
stands_for db9.example:5432 "127.0.0.1:$DB9_PORT"
stands_for hf1.example:7420 "$ADDRESS1"
echo "s#db1.example#127.0.0.1:$DB1_PORT#g; s#db9.example#127.0.0.1:$DB9_PORT#g" >>to_test.sed

# run_translated PROGRAM ARGUMENT…
run_translated() {
  local words
  mapfile -t words < <(printf '%s\n' "$HOLDFAST_COORDINATOR" "${@:2}" | as_in_test)
  HOLDFAST_COORDINATOR=${words[0]} "$1" "${words[@]:1}"
}

psql() { run_translated "$PSQL" -X "$@"; }

# Answers the questions that a reader answers at the terminal.
holdfast() {
  case "$*" in
    *--dry-run* | *--check*) ;;
    apply* | protect* | unprotect* | "standby cutover"*) set -- "$@" --yes ;;
    "user add"*) set -- "$@" --password-file ~/shop.passphrase ;;
  esac
  # These options make `protect` start a cluster, so they are left out if a cluster runs.
  if [[ $1 = protect && ! -e single.pid && ! -e .local/state/holdfast/cluster ]]; then
    set -- "$@" --listen "$ADDRESS1" --http-addr "$ADDRESS8"
  fi
  case "$1" in
    apply)
      as_in_test <"$2" >translated.toml
      run_translated "$HOLDFAST_BIN" apply translated.toml "${@:3}"
      ;;
    *) run_translated "$HOLDFAST_BIN" "$@" ;;
  esac
}

on_db9() { PGPORT=$DB9_PORT "$@"; }

# prints PATTERN COMMAND…
prints() { "${@:2}" | grep -E "$1"; }

# Gives a server the login that a provider hands out.
create_admin() {
  psql -c "CREATE ROLE admin LOGIN CREATEDB CREATEROLE REPLICATION IN ROLE pg_signal_backend, pg_monitor"
}

# start_process NAME OPTION…
start_process() {
  "$HOLDFAST_BIN" start "${@:2}" >"$1.out" &
  echo $! >"$1.pid"
}

stop_process() {
  kill "$(cat "$1.pid")"
  wait "$(cat "$1.pid")" || true
}

# A coordinator prints its address as soon as it listens.
wait_for_coordinator() { wait_until test -s "$1.out"; }

start_single() {
  start_process single --single --data-dir cluster --listen "$ADDRESS1" "$@"
  wait_until prints w1 holdfast worker list
}

has_backups() { test "$(holdfast job list --state succeeded | grep -cE '^[0-9]+ +BACKUP ')" -ge "$1"; }
wait_for_backups() { wait_until has_backups "$1"; }
wait_for_follow_job() { wait_until prints "FOLLOW +running, following" holdfast job list; }
wait_for_health() { wait_until holdfast health; }

create_admin
psql -d shop -c "ALTER DATABASE shop OWNER TO admin" -c "ALTER TABLE orders OWNER TO admin"
echo "correct horse battery staple" >shop.passphrase
chmod 600 shop.passphrase
