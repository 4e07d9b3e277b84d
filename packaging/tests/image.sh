# Tests the image as its own user. $command is the image's default command, and $versions are the
# versions of pg_dump that it must have.
$command >/dev/null 2>&1 &
until holdfast status; do sleep 0.1; done
pg_dump --version
for version in $versions; do "/usr/lib/postgresql/$version/bin/pg_dump" --version; done
sh -ex "$check/round_trip.sh" /var/backups/holdfast/shop
