. "$STAGES/cluster.sh"
on_db9 create_admin
psql -d shop -c "CREATE ROLE app LOGIN" -c "GRANT ALL ON orders TO app"
holdfast protect postgres://admin@db1.example/shop INTO /backups/shop --prove never

take_an_order() {
  psql -d shop -c "INSERT INTO orders VALUES (1001, 'lamp', 40)"
  wait_until on_db9 says shop "SELECT count(*) FROM orders" 1001
}

check_promotion() {
  on_db9 says shop "SELECT count(*) FROM orders" 1002
  says postgres "SELECT datallowconn FROM pg_database WHERE datname = 'shop'" f
  wait_until says postgres "SELECT count(*) FROM pg_replication_slots" 0
  wait_until holdfast health
}

# The page shows a second way to promote, which needs a second standby. So the source goes back to the old server.
lose_the_cluster() {
  psql -c "ALTER DATABASE shop ALLOW_CONNECTIONS true"
  holdfast source update shop postgres://admin@db1.example/shop
  wait_until on_db9 says postgres "SELECT count(*) FROM pg_replication_slots" 0
  on_db9 psql -c "DROP DATABASE shop WITH (FORCE)"
  holdfast backup shop INTO /backups/shop --passphrase-file ~/holdfast-shop.passphrase
  holdfast standby add shop --into-source spare
  kill -9 "$(cat ~/.local/state/holdfast/cluster/holdfast.pid)"
}

check_promotion_without_cluster() { PGUSER=app on_db9 says shop "SELECT count(*) FROM orders" 1001; }
