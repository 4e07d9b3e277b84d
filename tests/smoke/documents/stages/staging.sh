create_managed_roles
commit "CREATE SCHEMA audit; CREATE TABLE audit.log AS SELECT generate_series(1, 500) AS id"
commit "CREATE TABLE users (id serial PRIMARY KEY, name text, email text UNIQUE, password text NOT NULL);
  INSERT INTO users SELECT n, 'user ' || n, n || '@example.org', md5(n::text) FROM generate_series(1, 20) n"
(umask 077; echo "a passphrase for this page" >holdfast-shop.passphrase)
holdfast backup postgres://admin@db1.example/shop INTO /backups/shop --passphrase-file holdfast-shop.passphrase
psql postgres://admin@db9.example/postgres -c "CREATE DATABASE shop"
psql postgres://admin@db9.example/shop -c "CREATE TABLE orders AS SELECT 1 AS id"

expect_fresh_staging() (
  export PGPORT=$DB9_PORT
  says shop "SELECT count(*) FROM orders" 1000
  says shop "SELECT count(*) FROM users WHERE name NOT LIKE 'user %' AND password = 'no login'" 20
  says shop "SELECT count(*) FROM audit.log" 0
  says shop "SELECT string_agg(datname, ' ' ORDER BY datname) FROM pg_database WHERE datname LIKE 'shop%'" "shop shop_before_restore"
)
