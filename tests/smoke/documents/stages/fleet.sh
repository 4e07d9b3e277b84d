. "$STAGES/cluster.sh"
on_db9 create_admin
on_db9 psql -c "CREATE DATABASE billing OWNER admin"
on_db9 psql -U admin -d billing -c "CREATE TABLE invoices (id int PRIMARY KEY)" \
  -c "INSERT INTO invoices SELECT generate_series(1, 250)"
stands_for hf2.example:7420 "$ADDRESS2"
stands_for hf3.example:7420 "$ADDRESS3"
stands_for fleet.toml translated.toml
echo "s#file:///backups#s3://acme-backups/pg#g" >>to_page.sed

start_three_machines() {
  local number address
  for number in 1 2 3; do
    address=ADDRESS$number
    start_process "hf$number" --role both --node-id $number --worker-id "hf$number" --data-dir "hf$number" \
      --listen "${!address}" --join "$ADDRESS1,$ADDRESS2,$ADDRESS3" --coordinator "$ADDRESS1" \
      --external-io-allow-dir ~/backups
    wait_for_coordinator "hf$number"
  done
}

use_a_directory_as_the_bucket() { echo "file://$HOME/backups" >secrets/store; }

take_a_right_away() { on_db9 psql -c "ALTER ROLE admin NOREPLICATION"; }
give_the_right_back() { on_db9 psql -c "ALTER ROLE admin REPLICATION"; }

wait_for_protection() {
  wait_until prints "^$1 .*/backups/$1" holdfast health
  wait_for_health
}

wait_for_restore_test() { wait_until prints "last test: *passed" holdfast schedule show billing; }

keep_billing_longer() { echo 'keep = "90d"' >>fleet.toml; }
delete_billing() { sed -i '/^\[servers.billing\]/,$d' fleet.toml; }

check_that_only_backups_are_left() {
  wait_until on_db9 says postgres "SELECT count(*) FROM pg_replication_slots" 0
  test -n "$(ls backups/billing)"
}
