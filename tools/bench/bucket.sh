#!/usr/bin/env bash
# Times commands on a long chain, in a bucket that is 25 ms away and in a directory. WEED is the program of
# SeaweedFS. See docs/reference/BENCHMARKS.md.
#
# usage: sudo tools/bench/bucket.sh HOLDFAST WEED [TASKS [INCREMENTALS]]
weed=$(realpath "$2")
source "$(dirname "$0")/measure.sh"
fill_like_an_application "${3:-40000}"

# pgBackRest needs TLS, and a real bucket has it too.
openssl req -x509 -newkey rsa:2048 -nodes -keyout key.pem -out cert.pem -subj /CN=localhost \
  -addext subjectAltName=DNS:localhost -addext basicConstraints=CA:FALSE 2>/dev/null
echo '{"identities": [{"name": "bench", "credentials": [{"accessKey": "k", "secretKey": "s"}], "actions": ["Admin"]}]}' >s3.json
mkdir s3
"$weed" -logdir s3 server -dir s3 -ip 127.0.0.1 -master.volumeSizeLimitMB 256 -volume.max 50 \
  -s3 -s3.config s3.json -s3.port.https 8443 -s3.cert.file cert.pem -s3.key.file key.pem >s3.log 2>&1 & disown
set_delay() {
  pkill -f delay.py && sleep 0.5
  python3 "$scripts/delay.py" 9443 8443 "$1" 2>delay.log & disown
  sleep 1
}
set_delay 25
until curl -sf --noproxy '*' --aws-sigv4 aws:amz:us-east-1:s3 -u k:s -H 'x-amz-content-sha256: UNSIGNED-PAYLOAD' \
  -X PUT http://127.0.0.1:8333/backups; do sleep 1; done
export SSL_CERT_FILE=$work/cert.pem
in_bucket() { echo "s3://backups/$1?AWS_ACCESS_KEY_ID=k&AWS_SECRET_ACCESS_KEY=s&AWS_ENDPOINT=https://localhost:9443"; }
in_directory() { echo "file://$work/stored/$1"; }

echo 'only a benchmark' >passphrase
key=(--passphrase-file passphrase)
echo "| command | time | own CPU | server CPU | memory | stored |"

if command -v pgbackrest >/dev/null; then
  install -d -o nobody peer
  peer=(runuser -u nobody -- pgbackrest --no-config --stanza=bench --lock-path="$work/peer" --log-level-file=off
    --repo1-type=s3 --repo1-path=/peer --repo1-s3-bucket=backups --repo1-s3-endpoint=localhost --repo1-storage-port=9443
    --repo1-s3-region=us-east-1 --repo1-s3-uri-style=path --repo1-storage-verify-tls=n)
  live=(--pg1-path="$work/data" --pg1-user=postgres)
  export PGHOST=127.0.0.1 PGBACKREST_REPO1_S3_KEY=k PGBACKREST_REPO1_S3_KEY_SECRET=s
  "${peer[@]}" "${live[@]}" stanza-create
  measure 'pgBackRest backup' "${peer[@]}" "${live[@]}" --type=full --compress-type=zst --compress-level=1 \
    --process-max=4 --repo1-bundle --no-archive-check --start-fast backup
  measure 'pgBackRest restore' "${peer[@]}" --pg1-path="$work/peer/data" --spool-path="$work/peer" --type=none \
    --process-max=4 restore
fi
for place in bucket directory; do
  measure "full, $place" "$holdfast" backup $shop INTO "$(in_$place single)" "${key[@]}"
  measure_restore "its restore, $place" "$(in_$place single)" "${key[@]}"
done

set_delay 0
"$holdfast" backup $shop INTO "$(in_bucket chain)" "${key[@]}" --start-chain --revision-history >last.log 2>&1
append=(--append --revision-history "${key[@]}")
for hour in $(seq "${4:-86}"); do
  run_sql "UPDATE tasks SET state = 'hour $hour' WHERE id IN (SELECT id FROM tasks TABLESAMPLE BERNOULLI (0.2));
    INSERT INTO setting_$((1 + hour % 120)) (name) VALUES ('hour $hour')"
  "$holdfast" backup $shop INTO "$(in_bucket chain)" "${append[@]}" >last.log 2>&1
done
transaction=$(run_sql 'BEGIN; DELETE FROM setting_1 WHERE id = 1; SELECT pg_current_xact_id(); COMMIT')
set_delay 25
measure 'incremental, bucket' "$holdfast" backup $shop INTO "$(in_bucket chain)" "${append[@]}"
drop_slots
measure 'copy into a directory' "$holdfast" copy "$(in_bucket chain)" stored/chain

commands=('changes' 'plan of an undo' 'small table' 'restore' 'verify' 'copy')
for place in bucket directory; do
  chain=("$(in_$place chain)" "${key[@]}")
  measure "changes, $place" "$holdfast" changes "${chain[@]}" --largest
  measure "plan of an undo, $place" "$holdfast" undo "${chain[@]}" --transaction "$transaction" --to $shop
  run_sql 'CREATE DATABASE copy'
  measure_restore "small table, $place" "${chain[@]}" --table setting_1
  measure_restore "restore, $place" "${chain[@]}"
  measure "verify, $place" "$holdfast" verify "${chain[@]}"
  measure "copy, $place" "$holdfast" copy "$(in_$place chain)" "$(in_$place second)"
done

# A cluster keeps what it has read, so each place gets a new one. The command line reaches it by gRPC.
for place in bucket directory; do
  "$holdfast" start --single --secure=false --sql-trust-loopback --sql-addr 127.0.0.1:7432 --data-dir "cluster-$place" \
    >cluster.log 2>&1 & disown
  client=(env HOLDFAST_COORDINATOR=127.0.0.1:7420 "$holdfast")
  until "${client[@]}" source add shop $shop >last.log 2>&1; do sleep 1; done
  uri=$(in_$place chain) sql=(psql -X -v ON_ERROR_STOP=1 postgres://127.0.0.1:7432 -c)
  with="WITH encryption_passphrase = '$(cat passphrase)'"
  measure "changes in SQL, $place" "${sql[@]}" "SHOW CHANGES IN '$uri' $with, largest"
  measure "plan in SQL, $place" "${sql[@]}" "UNDO TRANSACTION $transaction IN '$uri' INTO SOURCE shop DRY RUN $with"
  measure "layers in SQL, $place" "${sql[@]}" "SHOW BACKUP FROM LATEST IN '$uri' $with"
  measure "changes by gRPC, $place" "${client[@]}" changes "$uri" "${key[@]}" --largest
  measure "plan by gRPC, $place" "${client[@]}" undo "$uri" "${key[@]}" --transaction "$transaction" --into-source shop
  pkill -f 'start --single' && sleep 2
done
commands+=('changes in SQL' 'plan in SQL' 'layers in SQL' 'changes by gRPC' 'plan by gRPC')

for command in 'full' 'its restore' "${commands[@]}"; do compare "$command, bucket" "$command, directory"; done
compare 'restore, directory' 'its restore, directory'
if [ -e peer ]; then
  compare 'full, bucket' 'pgBackRest backup'
  compare 'its restore, bucket' 'pgBackRest restore'
fi
