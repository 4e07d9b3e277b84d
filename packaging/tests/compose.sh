#!/usr/bin/env bash
# Runs the commands of docs/guides/COMPOSE.md in a project of its own. It needs `docker compose` with an engine that
# has the two images of packaging/compose.yaml or can pull them, curl and openssl.
set -euo pipefail
shopt -s expand_aliases
root=$(realpath "$(dirname "$0")/../..")
port=${PORT:-27480}
export COMPOSE_PROJECT_NAME=holdfast-test-$$ COMPOSE_PROGRESS=quiet
unset COMPOSE_FILE POSTGRES_PASSWORD BACKUP_PASSPHRASE
backups=$COMPOSE_PROJECT_NAME-backups
directory=$(mktemp -d)
cd "$directory"
trap 'docker compose down --volumes; docker volume rm "$backups"; rm -rf "$directory"' EXIT
sed "s/shop-backups/$backups/; s/127.0.0.1:7480:/127.0.0.1:$port:/" "$root/packaging/compose.yaml" >compose.yaml

# Runs block number $2 of the guide's section $1, after the changes of the sed script $3.
follow_guide() {
    echo "--- $1, block $2" >&2
    awk -v section="## $1" -v wanted="$2" '
        /^## / { is_in_section = $0 == section }
        /^```/ { is_in_block = is_in_section && $0 == "```sh" && ++number == wanted; next }
        is_in_block' "$root/docs/guides/COMPOSE.md" | sed "s/shop-backups/$backups/; ${3:-}" >block.sh
    test -s block.sh
    # shellcheck source=/dev/null
    . ./block.sh
}

wait_for() {
    for _ in $(seq 120); do "$@" >/dev/null 2>&1 && return; sleep 1; done
    docker compose logs --tail 30 >&2
    "$@"
}

in_holdfast() { docker compose exec -T holdfast holdfast "$@"; }
query() { docker compose exec -T db psql --username postgres --no-align --tuples-only shop --command "$1"; }
expect() { [ "$(query "$1")" = "$2" ] || { echo "$1: expected $2, found $(query "$1")" >&2; return 1; }; }
has_protect_succeeded() { [ "$(docker compose ps --all --format '{{.State}} {{.ExitCode}}' protect)" = "exited 0" ]; }
is_well() { in_holdfast health | grep 'all is well'; }
reports_replacement() { { in_holdfast health || true; } | grep 'emptied or replaced'; }
find_transaction() { in_holdfast changes shop --table orders --key "id=$1" | awk -v kind="$2" '$5 == kind { print $3 }' | grep .; }

# Inserts an order, and waits until Holdfast has saved it.
save_order() {
    wait_for query "INSERT INTO orders VALUES ($1) ON CONFLICT DO NOTHING"
    wait_for find_transaction "$1" insert
}

follow_guide Start 1 | tee start.log
grep -q 'shop is protected' start.log
follow_guide Start 2

token=$(follow_guide "Open the console" 1)
console() { curl --silent --fail --insecure --location --cookie cookies --cookie-jar cookies "$@"; }
csrf=$(console "https://localhost:$port/" | sed -n 's/.*name="csrf" value="\([^"]*\)".*/\1/p')
console --data "csrf=$csrf&next=&user=&password=$token" "https://localhost:$port/login" >overview.html
grep -q Protected overview.html

query 'CREATE TABLE orders AS SELECT generate_series(1, 100) AS id; ALTER TABLE orders ADD PRIMARY KEY (id)'
save_order 101
docker compose restart
save_order 102
docker compose down
docker compose up --detach --wait
has_protect_succeeded
save_order 103

query 'DELETE FROM orders WHERE id > 50'
wait_for find_transaction 51 delete
follow_guide "Undo an accident" 1
follow_guide "Undo an accident" 2 "s/753/$(find_transaction 51 delete) --yes/"
expect 'SELECT count(*) FROM orders' 103

save_order 104
docker compose down
docker volume rm "${COMPOSE_PROJECT_NAME}_db"
follow_guide "Restore a lost database" 1
expect 'SELECT count(*) FROM orders' 104
follow_guide "Restore a lost database" 2
wait_for reports_replacement
follow_guide "Restore a lost database" 3
wait_for is_well

save_order 105
docker compose down --volumes
follow_guide "Restore after the loss of everything" 1
expect 'SELECT count(*) FROM orders' 105
wait_for reports_replacement
follow_guide "Restore after the loss of everything" 2
wait_for is_well

expect 'SELECT count(*) > 0 FROM pg_replication_slots' t
follow_guide Remove 1 's/--all/& --yes/'
expect 'SELECT (SELECT count(*) FROM pg_replication_slots) + (SELECT count(*) FROM pg_publication)' 0
echo "compose: ok"
