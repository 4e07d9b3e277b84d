# Backs up the local PostgreSQL server to directory $1, and restores one database under another
# name. The chain leaves a slot, which the removal must drop.
cd /
psql() { sudo -u postgres psql --no-psqlrc --quiet --tuples-only --no-align "$@"; }
systemctl start postgresql
psql -c 'ALTER SYSTEM SET wal_level = logical' -c "CREATE ROLE backup SUPERUSER LOGIN PASSWORD 'secret'" -c 'CREATE DATABASE shop'
systemctl restart postgresql
psql -d shop -c 'CREATE TABLE prices (name text PRIMARY KEY, price int)' -c "INSERT INTO prices VALUES ('apple', 3)"
export PGPASSWORD=secret
holdfast source add server --member only=postgres://backup@127.0.0.1/postgres
holdfast backup server --into "file://$1" --start-chain
psql -d shop -c 'UPDATE prices SET price = 4'
holdfast restore --from "file://$1" --database shop --new-db-name shop_before
[ "$(psql -d shop_before -c 'SELECT price FROM prices')" = 3 ]
