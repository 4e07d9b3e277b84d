. "$STAGES/cluster.sh"
on_db9 create_admin
psql -d shop -c "CREATE ROLE app LOGIN" -c "GRANT ALL ON orders TO app"
holdfast protect postgres://admin@db1.example/shop INTO /backups/shop --prove never

take_an_order() {
  psql -d shop -c "INSERT INTO orders VALUES (1001, 'lamp', 40)"
  wait_until on_db9 says shop "SELECT count(*) FROM orders" 1001
}

check_promotion() { on_db9 says shop "SELECT count(*) FROM orders" 1002; }

# The page shows a second way to promote, which needs a second standby.
lose_the_cluster() {
  on_db9 psql -c "DROP DATABASE shop WITH (FORCE)"
  holdfast standby add shop --into-source spare
  kill -9 "$(cat ~/.local/state/holdfast/cluster/holdfast.pid)"
}

check_promotion_without_cluster() { PGUSER=app on_db9 says shop "SELECT count(*) FROM orders" 1001; }
