. "$STAGES/cluster.sh"
on_db9 create_admin
psql -d shop -c "CREATE ROLE app LOGIN" -c "GRANT ALL ON orders TO app"
psql -c "ALTER SYSTEM SET timezone = 'Europe/Berlin'" -c "SELECT pg_reload_conf()"
on_db9 psql -c "ALTER SYSTEM SET timezone = 'UTC'" -c "SELECT pg_reload_conf()"
stands_for localhost:6432 "$ADDRESS5"
stands_for /etc/pgbouncer "$HOME/pooler"
echo "s#host=127.0.0.1 port=$DB1_PORT#host=db1.example port=5432#
s#host=127.0.0.1 port=$DB9_PORT#host=db9.example port=5432#" >>to_page.sed

mkdir pooler
printf '"%s" ""\n' app pooler_admin >pooler/users
cat >pooler/pgbouncer.ini <<END
[databases]
shop = host=127.0.0.1 port=$DB1_PORT
[pgbouncer]
listen_addr = 127.0.0.1
listen_port = ${ADDRESS5#*:}
unix_socket_dir =
pool_mode = transaction
auth_type = trust
auth_file = $HOME/pooler/users
admin_users = pooler_admin
log_connections = 0
log_disconnections = 0
END
# PgBouncer must be given another user if root starts it.
if [ "$(id -u)" = 0 ]; then
  echo "user = nobody" >>pooler/pgbouncer.ini
  chmod o+x "$HOME"
  chown -R nobody pooler
fi
# `cargo xtask test` unpacks PgBouncer into the last of these directories, if the machine has none.
pgbouncer=$(PATH=$PATH:/usr/sbin:$STAGES/../../../../target/servers/pgbouncer/bin type -P pgbouncer) ||
  { echo 'this page needs PgBouncer: run `cargo xtask test`, which fetches it' >&2 && exit 1; }
"$pgbouncer" "$HOME/pooler/pgbouncer.ini" &

head() { run_translated "$(type -P head)" "$@"; }

# Inserts orders through PgBouncer, and ends at the first error.
run_application() {
  local id=1000
  until [ -e stop ]; do
    id=$((id + 1))
    "$PSQL" -qX "postgres://app@$ADDRESS5/shop" -c "INSERT INTO orders VALUES ($id, 'lamp', 40)"
    echo $id >last_order
    sleep 0.2
  done
}

start_application() {
  run_application &
  application=$!
  wait_until test -s last_order
}

check_that_no_order_failed_or_was_lost() {
  touch stop
  wait $application
  on_db9 says shop "SELECT count(*) FROM orders" "$(cat last_order)"
  says "postgres://app@localhost:6432/shop" "SHOW port" "$DB9_PORT"
  says postgres "SELECT datallowconn FROM pg_database WHERE datname = 'shop'" f
  wait_until says postgres "SELECT count(*) FROM pg_replication_slots" 0
  wait_until holdfast health
}
