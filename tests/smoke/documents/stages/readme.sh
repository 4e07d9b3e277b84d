. "$STAGES/moving.sh"
psql -c "ALTER DATABASE shop SET timezone = 'UTC'"
on_db9 psql -U admin -d postgres -c "CREATE ROLE app LOGIN"

delete_orders() {
  echo "s#^750\$#$(commit "DELETE FROM orders WHERE id > 500")#" >>to_test.sed
  wait_until holdfast point add deleted
}

check_the_undo() {
  says shop "SELECT count(*) FROM orders" 1000
  wait_until holdfast point add undone
}

prepare_the_move() {
  on_db9 says shop "SELECT count(*) FROM orders" 1000
  on_db9 psql -c "DROP DATABASE shop WITH (FORCE)"
  holdfast source add spare postgres://admin@db9.example/postgres
  holdfast standby add shop --into-source spare
  start_application
}

check_the_move() {
  check_that_no_order_failed_or_was_lost
  PGPORT=$DB9_PORT
}

check_the_copy() { says shop_copy "SELECT count(*) FROM orders" "$(cat last_order)"; }
