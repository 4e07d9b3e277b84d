# Runs before each page, and before the page's own stage.
set -eu
trap 'kill $(jobs -p) $(cat ~/.local/state/holdfast/*/holdfast.pid 2>/dev/null) 2>/dev/null || true' EXIT
export PATH="$HOME/bin:$PATH" PGHOST=localhost PGUSER=postgres TZ=UTC
mkdir bin
ln -s "$STAGES/translate" bin/holdfast
ln -s "$STAGES/translate" bin/psql

# says DATABASE QUERY RESULT
says() { test "$(psql -AtX -d "$1" -c "$2")" = "$3"; }

# wait_until COMMAND…
wait_until() { until "$@"; do sleep 0.2; done; }

# Turns the test's hosts and paths in an output back into those of the page. A key's random identifier gets a
# digit if it has none, because only words with digits may differ from the page.
as_on_page() {
  sed -E "s#(localhost|127.0.0.1):$DB1_PORT#db1.example:5432#g; s#(localhost|127.0.0.1):$DB9_PORT#db9.example:5432#g
    s#$HOME/backups#/backups#g; s#$HOME#~#g; s#^[a-f]{8}  passphrase#cba3b034  passphrase#"
}

# Gives both servers the roles of a managed service: `admin`, which owns `shop` and is no superuser, and the
# application's role `app`. From here on, an address on the page logs in as the role that it names.
create_managed_roles() {
  export KEEP_ROLES=1
  for port in "$DB1_PORT" "$DB9_PORT"; do
    psql -p "$port" -c "CREATE ROLE admin LOGIN CREATEDB CREATEROLE REPLICATION" -c "CREATE ROLE app LOGIN"
  done
  psql -d shop -c "ALTER DATABASE shop OWNER TO admin; ALTER TABLE orders OWNER TO admin; GRANT ALL ON orders TO app"
}

# commit STATEMENTS: runs the statements in `shop` as `admin`, and prints the number of their transaction.
commit() { psql -qAtX -U admin -d shop -c "$1; SELECT pg_current_xact_id()"; }

# Makes the present moment the time that the page means by `--as-of "10 minutes ago"`.
remember_time() { export AS_OF=$(date -u +%FT%T.%NZ); }
