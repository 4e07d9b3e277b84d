# expect_orders DATABASE COUNT
expect_orders() { says "$1" "SELECT count(*) FROM orders" "$2"; }

delete_orders() {
  remember_time
  psql -d shop -c "DELETE FROM orders WHERE id > 900"
}

expect_logs_of_cron() {
  grep succeeded ~/full.log
  grep succeeded ~/hourly.log
  grep "nothing to remove" ~/expire.log
}

# This page's server is on the reader's own machine.
as_on_page() { sed -E "s#:$DB1_PORT#:5432#g; s#$HOME#~#g"; }
