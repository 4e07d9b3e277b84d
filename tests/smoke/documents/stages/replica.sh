. "$STAGES/cluster.sh"
echo "s#replica.example#127.0.0.1:$DB9_PORT#g" >>to_test.sed
echo "s#db9.example#replica.example#g" >>to_page.sed
holdfast protect postgres://admin@db1.example/shop INTO /backups/shop --prove never
on_db9 psql -c "ALTER SYSTEM SET hot_standby_feedback = on" -c "SELECT pg_reload_conf()"
PGUSER=admin wait_until on_db9 says shop "SHOW hot_standby_feedback" on

check_backup() {
  wait_for_backups 2
  holdfast restore --database shop --new-db-name shop_copy
  says shop_copy "SELECT count(*) FROM orders" 1000
}
