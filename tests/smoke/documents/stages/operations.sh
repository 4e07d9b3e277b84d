. "$STAGES/cluster.sh"
stands_for hf2.example:7420 "$ADDRESS2"
stands_for hf3.example:7420 "$ADDRESS3"
stands_for hf4.example:7420 "$ADDRESS4"
stands_for hf1.example:9404 "$ADDRESS5"
stands_for hf1.example:7480 "$ADDRESS6"
stands_for /var/lib/holdfast "$HOME/state"
stands_for /etc/holdfast "$HOME/etc"
stands_for s3://acme-backups/shop "file://$HOME/bucket/shop"
stands_for 's3://acme-backups?AUTH=implicit' "file://$HOME/bucket"
mkdir etc bucket

# Gives each machine the page's configuration, with its own number.
install_configurations() {
  local number
  cp -p cluster.key etc/
  as_in_test <coordinator.toml >etc/holdfast.toml
  for number in 2 3 4; do
    sed "/-addr/d; s/= 1/= $number/; s/hf1/hf$number/; s#lib/holdfast#&$number#" coordinator.toml |
      as_in_test >"etc/hf$number.toml"
  done
}

start_service() {
  HOLDFAST_COORDINATOR=$ADDRESS1 start_process "$1" --config "etc/$1.toml" --external-io-allow-dir ~/bucket
}

start_coordinators() {
  local name
  for name in "$@"; do
    start_service "$name"
    wait_for_coordinator "$name"
  done
}

start_workers() {
  local name
  for name in eu-1 eu-2; do
    sed "s/eu-1/$name/; s#lib/holdfast#&-$name#" worker.toml | as_in_test >"etc/$name.toml"
    start_service $name
    wait_until prints $name holdfast worker list
  done
}

wait_for_protection() {
  wait_for_backups 1
  wait_for_health
}

check_restore() { says shop_test "SELECT count(*) FROM orders" 1000; }
wait_for_slot_sizes() { wait_until prints " shop +holdfast_" holdfast hold list; }
