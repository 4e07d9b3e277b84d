# Backs up a table of the embedded store to directory $1, and restores it under another name.
# Expects a cluster at the default address, whose key is in HOLDFAST_KEY_FILE or else in file $2.
holdfast mvcc serve --data-dir "$(mktemp -d)" --key-file "${HOLDFAST_KEY_FILE:-${2:-/var/lib/holdfast/cluster.key}}" \
    >/dev/null 2>&1 &
until holdfast mvcc create-table shop.prices; do sleep 0.1; done
holdfast mvcc put shop.prices apple 3
until holdfast source add shop --member only=127.0.0.1:7430; do sleep 0.1; done
holdfast backup shop --into "file://$1"
holdfast mvcc put shop.prices apple 4
holdfast restore --from "file://$1" --database shop --new-db-name shop_before
holdfast mvcc get shop_before.prices apple | grep -w 3
holdfast source remove shop
kill $!
