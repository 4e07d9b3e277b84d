-- Accidents of the test application. `script.rs` describes the notation.

--- request
INSERT INTO orders VALUES (10000 + :n, 1 + :n * 7 % 50, 9.99, :now);
INSERT INTO order_tags VALUES (10000 + :n, 2)
--- request
DELETE FROM order_tags WHERE order_id = 1 + :n * 13 % 100 AND tag_id = 1
--- request
UPDATE customers SET profile = profile || '{"theme": "theme :n"}' WHERE id = 1 + :n * 11 % 50
--- request
UPDATE products SET name = 'edition :n' WHERE id = 1 + :n * 17 % 200

--- accident update_without_where
--- deploy
ALTER TABLE products ADD on_sale boolean NOT NULL DEFAULT false;
INSERT INTO migrations VALUES (2)
--- mistake
UPDATE products SET price = 4.99, on_sale = true

--- accident delete_across_partitions
-- The condition is the wrong way round, and the delete cascades into a join table without any index.
--- deploy
ALTER TABLE orders ADD note text;
INSERT INTO migrations VALUES (2)
--- request
UPDATE orders SET note = 'note :n' WHERE id = 1 + :n * 3 % 100
--- mistake
DELETE FROM orders WHERE placed_at > '2026-02-01'

--- accident truncate_cascades
-- A script that resets test data runs against production.
--- deploy
CREATE TABLE coupons (code text PRIMARY KEY, percent int NOT NULL);
ALTER TABLE orders ADD coupon text REFERENCES coupons;
INSERT INTO coupons VALUES ('WELCOME', 10), ('SPRING', 20);
INSERT INTO migrations VALUES (2)
--- mistake
TRUNCATE coupons CASCADE

--- accident double_import
--- deploy
ALTER TABLE products ADD supplier text;
INSERT INTO migrations VALUES (2)
--- deploy
INSERT INTO products (name, price, supplier) SELECT 'import ' || n, n, 'supplier 1' FROM generate_series(1, 300) n
--- mistake
INSERT INTO products (name, price, supplier) SELECT 'import ' || n, n, 'supplier 1' FROM generate_series(1, 300) n

--- accident jsonb_key_beside_a_trigger
-- The trigger and the customers go on writing other keys of the same values.
--- deploy
CREATE INDEX CONCURRENTLY customers_plan ON customers ((profile ->> 'plan'))
--- mistake
UPDATE customers SET profile = jsonb_set(profile, '{plan}', '"trial"')

--- accident migration_rounds_prices
--- mistake
ALTER TABLE products ALTER price TYPE numeric(10, 0);
INSERT INTO migrations VALUES (2)

--- accident prices_multiplied_twice
-- A job that converts prices to cents is retried after it has succeeded.
--- deploy
ALTER TABLE products ALTER price TYPE numeric(14, 2);
INSERT INTO migrations VALUES (2)
--- deploy
UPDATE products SET price = price * 100
--- batches 8
UPDATE products SET price = price * 100 WHERE (id - 1) / 25 = :n
--- undo --since $SINCE --until $UNTIL --table products --where "price = old.price * 100 AND old.price > id + 1"

--- accident anonymised_in_production
--- deploy
ALTER TABLE customers RENAME email TO login;
INSERT INTO migrations VALUES (2)
--- mistake
UPDATE customers SET login = 'anonymous' || id || '@example.com', region = 'none'

--- accident delete_after_a_rewrite
--- deploy
ALTER TABLE products ALTER id TYPE bigint;
ALTER SEQUENCE products_id_seq AS bigint;
INSERT INTO migrations VALUES (2)
--- mistake
DELETE FROM products WHERE price > 20 OR price < 10

--- accident new_partition_emptied
--- deploy
ALTER TABLE tags ADD colour text;
CREATE TABLE events (id bigint, day date, payload jsonb, PRIMARY KEY (id, day)) PARTITION BY RANGE (day);
CREATE TABLE events_2026 PARTITION OF events FOR VALUES FROM ('2026-01-01') TO ('2027-01-01');
CREATE TABLE events_2027 PARTITION OF events FOR VALUES FROM ('2027-01-01') TO ('2028-01-01');
INSERT INTO events SELECT id, placed_at, jsonb_build_object('total', total) FROM orders;
INSERT INTO migrations VALUES (2)
--- request
INSERT INTO events VALUES (20000 + :n, :now, '{"page": :n}')
--- mistake
DELETE FROM events_2027

--- accident tags_deleted_without_a_deploy
--- mistake
DELETE FROM order_tags

--- accident table_dropped_by_hand
-- The migration's spare copy was meant.
--- deploy
CREATE TABLE products_copy AS TABLE products;
INSERT INTO migrations VALUES (2)
--- mistake
DROP TABLE products
--- restore --table $DATABASE.shop.products --as-of latest
