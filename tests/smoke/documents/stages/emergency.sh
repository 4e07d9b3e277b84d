# A cluster has a schedule with the passphrase. Its first run is far away, so that the stage decides when backups run.
export HOLDFAST_COORDINATOR=$ADDRESS1
create_managed_roles
commit "CREATE SCHEMA audit; CREATE TABLE audit.log AS SELECT 1 AS id"
(umask 077; echo "a passphrase for this page" >holdfast-shop.passphrase)
holdfast start --single --data-dir cluster 2>log &
cluster=$!
wait_until holdfast source list
holdfast source add shop postgres://admin@db1.example/shop
backups=(shop INTO /backups/shop --database shop --passphrase-file holdfast-shop.passphrase)
holdfast schedule add "${backups[@]}" --label shop --recurring @weekly --full-backup ALWAYS \
  --first-run 2099-01-01T00:00:00Z

take_full() { holdfast backup "${backups[@]}" --start-chain; }
take_incremental() { holdfast backup "${backups[@]}" --append --revision-history; }
expect_orders() { says shop "SELECT count(*) FROM orders" "$1"; }
expect_prices() { says shop "SELECT sum(price) FROM $1" "$2"; }
restored_table() { psql -AtX -d shop -c "SELECT tablename FROM pg_tables WHERE tablename LIKE 'orders_20%'"; }

delete_orders() {
  take_full
  export ACCIDENT=$(commit "DELETE FROM orders WHERE id > 100")
  take_incremental
}

drop_table() {
  take_incremental
  commit "DROP TABLE orders"
}

# The page's command must also work if a backup has run between the drop and the restore.
restore_table_after_another_backup() {
  commit "DROP TABLE orders"
  take_incremental
  holdfast restore --table shop.public.orders --as-of latest
  expect_orders 1000
  holdfast backups confirm /backups/shop | grep "confirmed: "
}

# spoil_prices PRICE
spoil_prices() {
  take_incremental
  remember_time
  commit "UPDATE orders SET price = $1; DELETE FROM orders WHERE id > 900"
  take_incremental
}

# expect_both_tables SUM_OF_RESTORED_PRICES SUM_OF_LIVE_PRICES
expect_both_tables() {
  expect_prices "$(restored_table)" "$1"
  expect_prices orders "$2"
}

drop_schema() { commit "DROP SCHEMA audit CASCADE"; }
expect_schema() { says shop "SELECT count(*) FROM audit.log" 1; }

# The drop fails while the cluster checks the database's replication slot.
drop_database() { wait_until dropdb --force shop; }

# Whether the last run of the schedule has succeeded since the previous call.
has_new_backup() {
  local runs
  runs=$(holdfast job list --all --schedule shop | grep -c succeeded) && ((runs > ${known_runs:-0})) && known_runs=$runs
}

expect_backup_without_alarm() {
  wait_until has_new_backup
  holdfast health
}

lose_cluster() {
  kill $cluster
  wait $cluster || true
  export HOLDFAST_COORDINATOR=
  # From here on, the command line takes the backups by itself, in a new collection.
  rm -r ~/backups/shop
  backups=(postgres://admin@db1.example/shop INTO /backups/shop --passphrase-file holdfast-shop.passphrase)
  holdfast backup "${backups[@]}" --start-chain
}

leave_slot() {
  holdfast backup postgres://admin@db1.example/shop INTO /backups/other --start-chain
  wait_until says postgres "SELECT count(*) FROM pg_replication_slots WHERE active" 0
}

expect_no_slots() { says postgres "SELECT count(*) FROM pg_replication_slots" 0; }
