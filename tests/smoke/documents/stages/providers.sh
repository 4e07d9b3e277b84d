# As at most providers, the administrator is no superuser, and cannot read the hashes of passwords.
export HOLDFAST_COORDINATOR=$ADDRESS1
create_managed_roles
psql -p "$DB9_PORT" -c "DROP ROLE app"

expect_access() { PGPORT=$DB9_PORT PGUSER=app says shop "SELECT count(*) FROM orders" 1000; }
