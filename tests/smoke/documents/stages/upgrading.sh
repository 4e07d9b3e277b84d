# The page's checks run around a restart of the current release. The end-to-end tests upgrade from earlier releases.
. "$STAGES/cluster.sh"
start_single
holdfast protect postgres://admin@db1.example/shop INTO /backups/shop --prove never
wait_for_follow_job
wait_for_health

restart_the_cluster() {
  stop_process single
  start_single
  wait_for_health
}
