export HOLDFAST_COORDINATOR=$ADDRESS1
create_managed_roles
# `products` is too large for the undo to alter by itself, as the tables of a real shop are.
commit "
  CREATE TABLE order_lines (id int PRIMARY KEY, order_id int REFERENCES orders ON DELETE CASCADE);
  INSERT INTO order_lines SELECT n, (n + 1) / 2 FROM generate_series(1, 2000) n;
  CREATE TABLE products (id int PRIMARY KEY, price numeric(10,2), note text, padding char(700) DEFAULT '')
    WITH (fillfactor = 10);
  INSERT INTO products SELECT n, n + 0.25, 'note ' || n FROM generate_series(1, 1000) n;
  CREATE TABLE schema_migrations (version text PRIMARY KEY)"
holdfast protect postgres://admin@db1.example/shop INTO /backups/shop --prove never --no-encryption

wait_for_changes() { wait_until holdfast point add saved; }
expect_prices() { says shop "SELECT sum(price) FROM orders" "$1"; }

# The page's period from 13:00 to 13:30 stands for the time in which the bug ran.
holdfast() {
  local words=("${@/#13:00/${BUG_START:-}}")
  command holdfast "${words[@]/#13:30/${BUG_END:-}}"
}

delete_orders() {
  export ACCIDENT=$(commit "DELETE FROM orders WHERE id > 500")
  commit "UPDATE orders SET item = 'lamp' WHERE id = 42"
  wait_for_changes
}

expect_orders() {
  expect_prices 5005000
  says shop "SELECT count(*) FROM order_lines" 2000
  says shop "SELECT item FROM orders WHERE id = 42" lamp
}

spoil_orders() {
  ACCIDENT=$(commit "UPDATE orders SET price = 0, item = 'test' WHERE id <= 100")
  commit "UPDATE orders SET price = 12 WHERE id = 1"
  wait_for_changes
}

expect_merge() {
  says shop "SELECT item, price FROM orders WHERE id = 1" "item 1|12"
  expect_prices 5005002
}

run_bug() {
  BUG_START=$(date -u +%FT%T.%NZ)
  for id in 201 202 203; do
    commit "UPDATE orders SET price = price * 100 WHERE id = $id"
    commit "UPDATE orders SET price = price + 1 WHERE id = $id + 100"
  done
  BUG_END=$(date -u +%FT%T.%NZ)
  wait_for_changes
}

migrate() {
  ACCIDENT=$(commit "$(cat migration.sql)")
  wait_for_changes
  commit "UPDATE products SET price = 99 WHERE id = 2; INSERT INTO products VALUES (1001, 5)"
  wait_for_changes
}

expect_products() {
  says shop "SELECT count(*) FROM products WHERE price = id + 0.25 AND note = 'note ' || id" 999
  says shop "SELECT price, note FROM products WHERE id = 2" "99.00|note 2"
  says shop "SELECT count(*) FROM products" 1001
  says shop "SELECT count(*) FROM schema_migrations" 0
}

drop_column() {
  commit "ALTER TABLE orders DROP COLUMN item"
  wait_for_changes
}

expect_column() { says shop "SELECT count(item) FROM orders" 1000; }
