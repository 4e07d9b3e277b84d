. "$STAGES/cluster.sh"
on_db9 create_admin
stands_for /mnt/offsite "$HOME/offsite"
start_single
holdfast source add shop postgres://admin@db1.example/shop

# The incremental schedule becomes active first, and gets its next run a moment later.
wait_for_first_backup() { wait_until prints "incrementals:.* next at" holdfast schedule show nightly; }
deploy_a_mistake() { psql -d shop -c "UPDATE orders SET price = 0 WHERE id <= 10"; }
check_state_before_deploy() { says shop_before "SELECT sum(price) FROM orders" 5005000; }
wait_for_restore_test() { wait_until prints "last test: *passed" holdfast schedule show nightly; }
check_restore_from_copy() { on_db9 says shop "SELECT count(*) FROM orders" 1000; }

name_the_chain() {
  stands_for 2027/01/02-133052.03 "$(holdfast backups list | grep -oE -m1 '[0-9]{4}/[0-9]{2}/[0-9.-]+')"
}
