# Tests the image as its own user. $command is the image's default command.
$command >/dev/null 2>&1 &
until holdfast status; do sleep 0.1; done
pg_dump --version
sh -ex "$check/round_trip.sh" /var/lib/holdfast/shop
