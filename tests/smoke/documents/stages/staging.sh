export HOLDFAST_COORDINATOR=$ADDRESS1
create_managed_roles
commit "CREATE SCHEMA audit; CREATE TABLE audit.log AS SELECT generate_series(1, 500) AS id"
commit "CREATE TABLE users (id serial PRIMARY KEY, name text, email text UNIQUE, password text NOT NULL, is_staff bool);
  INSERT INTO users SELECT n, 'user ' || n, n || '@example.org', md5(n::text), n = 1 FROM generate_series(1, 20) n"
holdfast protect postgres://admin@db1.example/shop INTO /backups/shop --prove never
psql postgres://admin@db9.example/postgres -c "CREATE DATABASE shop"
psql postgres://admin@db9.example/shop -c "CREATE TABLE orders AS SELECT 1 AS id"

expect_fresh_staging() (
  export PGPORT=$DB9_PORT
  says shop "SELECT count(*) FROM orders" 1000
  says shop "SELECT string_agg(name, ' ') FROM users WHERE name LIKE 'user %' OR password = md5(id::text)" "user 1"
  says shop "SELECT count(*) FROM audit.log" 0
  says shop "SELECT string_agg(datname, ' ' ORDER BY datname) FROM pg_database WHERE datname LIKE 'shop%'" "shop shop_before_restore"
)

add_a_column() {
  commit "ALTER TABLE users ADD phone text; UPDATE users SET phone = '+49 30 12345' || id"
  wait_until holdfast point add deployed
}

expect_the_column() { PGPORT=$DB9_PORT says shop "SELECT count(*) FROM users WHERE phone <> '+49 30 12345' || id" 19; }
