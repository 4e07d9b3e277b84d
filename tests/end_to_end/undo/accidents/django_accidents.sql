-- Accidents of a Django application. `script.rs` describes the notation.

--- request
UPDATE auth_user SET last_login = :now WHERE id = 1 + :n * 7 % 100;
INSERT INTO django_session VALUES ('session :n', 'data :n', '2028-01-01')
--- request
INSERT INTO auth_user (id, password, is_superuser, username, email, is_staff, is_active, date_joined)
VALUES (10000 + :n, 'hash :n', false, 'new:n', 'new:n@example.com', false, true, :now)
--- request
INSERT INTO store_order (id, status, address, created, user_id)
VALUES (10000 + :n, 'new', ':n Example Road', :now, 1 + :n * 11 % 100);
INSERT INTO store_orderitem (id, quantity, order_id, product_id) VALUES (10000 + :n, 1, 10000 + :n, 1 + :n * 17 % 100);
UPDATE store_product SET stock = stock - 1 WHERE id = 1 + :n * 17 % 100
--- request
UPDATE store_order SET status = 'delivered' WHERE id = 1 + :n * 19 % 200
--- request
INSERT INTO auth_user_groups VALUES (10000 + :n, 1 + :n * 3 % 100, 3 + :n / 100)
--- request
DELETE FROM auth_user_groups WHERE user_id = 1 + :n * 13 % 100 AND group_id = 2

--- accident everyone_is_a_superuser
-- `User.objects.update(…)` lacks its filter.
--- deploy
ALTER TABLE auth_user ALTER username TYPE varchar(255);
INSERT INTO django_migrations VALUES (2, 'auth', '0002_longer_username', '2027-01-01')
--- mistake
UPDATE auth_user SET is_superuser = true, is_staff = true

--- accident users_deleted_with_their_orders
-- The ORM deletes the dependent rows itself, in one transaction.
--- deploy
ALTER TABLE store_order ADD COLUMN is_gift boolean DEFAULT false NOT NULL;
ALTER TABLE store_order ALTER COLUMN is_gift DROP DEFAULT;
INSERT INTO django_migrations VALUES (2, 'store', '0002_order_is_gift', '2027-01-01')
--- request
INSERT INTO store_order VALUES (20000 + :n, 'new', ':n Example Lane', :now, 1 + :n * 23 % 100, true)
--- mistake
DELETE FROM auth_user_groups WHERE user_id <= 60;
DELETE FROM store_orderitem WHERE order_id IN (SELECT id FROM store_order WHERE user_id <= 60);
DELETE FROM store_order WHERE user_id <= 60;
DELETE FROM auth_user WHERE id <= 60

--- accident category_deleted_with_set_null
--- deploy
ALTER TABLE store_category RENAME TO store_department;
ALTER TABLE store_product RENAME COLUMN category_id TO department_id;
INSERT INTO django_migrations VALUES (2, 'store', '0002_rename_category', '2027-01-01')
--- mistake
UPDATE store_product SET department_id = NULL WHERE department_id IN (1, 2, 3);
DELETE FROM store_department WHERE id IN (1, 2, 3)

--- accident data_migration_swaps_values
-- `RunPython` follows the migration that adds the column.
--- deploy
ALTER TABLE store_product ADD COLUMN slug varchar(200) DEFAULT '' NOT NULL;
ALTER TABLE store_product ALTER COLUMN slug DROP DEFAULT;
INSERT INTO django_migrations VALUES (2, 'store', '0002_product_slug', '2027-01-01')
--- mistake
UPDATE store_product SET slug = name, name = replace(name, ' ', '-');
INSERT INTO django_migrations VALUES (3, 'store', '0003_fill_slug', '2027-01-01')

--- accident backfill_in_batches
--- deploy
ALTER TABLE store_order ADD COLUMN country varchar(2) NULL;
INSERT INTO django_migrations VALUES (2, 'store', '0002_order_country', '2027-01-01')
--- batches 10
UPDATE store_order SET country = upper(left(address, 2)), address = substr(address, 3) WHERE (id - 1) / 20 = :n
--- undo --since $SINCE --until $UNTIL --column country

--- accident saved_one_by_one
-- A loop in the shell calls `save()`, which writes every column.
--- deploy
ALTER TABLE store_product ADD COLUMN currency varchar(3) DEFAULT 'EUR' NOT NULL;
ALTER TABLE store_product ALTER COLUMN currency DROP DEFAULT;
INSERT INTO django_migrations VALUES (2, 'store', '0002_product_currency', '2027-01-01')
--- batches 15
UPDATE store_product SET name = name, description = description || '', price = 0, stock = stock, currency = 'USD'
WHERE id = 1 + :n
--- undo --since $SINCE --until $UNTIL --table store_product --where "price = 0 AND old.price > 0"

--- accident migration_cuts_descriptions
-- A `TextField` becomes a `CharField`. The cast cuts the values without an error.
--- mistake
ALTER TABLE store_product ALTER COLUMN description TYPE varchar(100) USING description::varchar(100);
INSERT INTO django_migrations VALUES (2, 'store', '0002_alter_description', '2027-01-01')

--- accident migration_drops_a_unique_column
--- deploy
ALTER TABLE store_product ADD COLUMN barcode varchar(13) NULL;
INSERT INTO django_migrations VALUES (2, 'store', '0002_product_barcode', '2027-01-01')
--- request
UPDATE store_product SET sku = 'NEW-:n' WHERE id = 1 + :n * 29 % 100
--- mistake
ALTER TABLE store_product DROP COLUMN sku CASCADE;
INSERT INTO django_migrations VALUES (3, 'store', '0003_remove_sku', '2027-01-01')

--- accident rename_taken_for_remove_and_add
-- `makemigrations` has not recognised a renamed field.
--- mistake
ALTER TABLE store_product DROP COLUMN attributes CASCADE;
ALTER TABLE store_product ADD COLUMN properties jsonb DEFAULT '{}' NOT NULL;
ALTER TABLE store_product ALTER COLUMN properties DROP DEFAULT;
INSERT INTO django_migrations VALUES (2, 'store', '0002_remove_attributes_add_properties', '2027-01-01')

--- accident fixture_overwrites_products
-- `loaddata` writes a developer's rows over those with the same keys.
--- deploy
ALTER TABLE store_product DROP COLUMN sku CASCADE;
INSERT INTO django_migrations VALUES (2, 'store', '0002_remove_sku', '2027-01-01')
--- mistake
UPDATE store_product SET name = 'test ' || id, description = 'test', price = 1, attributes = '{}' WHERE id <= 40;
INSERT INTO store_product (id, name, description, price, stock, attributes)
SELECT n, 'test ' || n, 'test', 1, 0, '{}' FROM generate_series(101, 120) n

--- accident groups_replaced
-- `group.user_set.set(…)` was meant to be `add(…)`.
--- deploy
ALTER TABLE auth_user_groups ADD COLUMN expires timestamptz NULL;
INSERT INTO django_migrations VALUES (2, 'auth', '0002_membership_expires', '2027-01-01')
--- mistake
DELETE FROM auth_user_groups WHERE group_id = 1 AND user_id > 3

--- accident sessions_deleted_between_migrations
--- deploy
ALTER TABLE django_session ADD COLUMN user_agent text NULL;
INSERT INTO django_migrations VALUES (2, 'sessions', '0002_user_agent', '2027-01-01')
--- deploy
ALTER TABLE django_session ALTER COLUMN session_key TYPE varchar(64);
INSERT INTO django_migrations VALUES (3, 'sessions', '0003_longer_key', '2027-01-01')
--- mistake
DELETE FROM django_session WHERE expire_date > '2026-07-01'
--- deploy
ALTER TABLE django_session RENAME COLUMN user_agent TO browser;
INSERT INTO django_migrations VALUES (4, 'sessions', '0004_rename_user_agent', '2027-01-01')

--- accident delete_reaches_a_new_table
--- deploy
CREATE TABLE store_shipment (
    id bigint NOT NULL PRIMARY KEY GENERATED BY DEFAULT AS IDENTITY,
    tracking varchar(40) NOT NULL,
    order_id bigint NOT NULL
);
ALTER TABLE store_shipment ADD FOREIGN KEY (order_id) REFERENCES store_order DEFERRABLE INITIALLY DEFERRED;
INSERT INTO django_migrations VALUES (2, 'store', '0002_shipment', '2027-01-01')
--- deploy
INSERT INTO store_shipment (tracking, order_id) SELECT 'T' || id, id FROM store_order ORDER BY id;
INSERT INTO django_migrations VALUES (3, 'store', '0003_fill_shipments', '2027-01-01')
--- request
INSERT INTO store_shipment VALUES (10000 + :n, 'R:n', 1 + :n * 31 % 200)
--- mistake
DELETE FROM store_shipment WHERE order_id IN (SELECT id FROM store_order WHERE status <> 'shipped');
DELETE FROM store_orderitem WHERE order_id IN (SELECT id FROM store_order WHERE status <> 'shipped');
DELETE FROM store_order WHERE status <> 'shipped'

--- accident all_orders_cancelled
-- The warehouse goes on setting the status of some of them.
--- deploy
ALTER TABLE store_order ADD CONSTRAINT known_status
    CHECK (status IN ('new', 'paid', 'shipped', 'delivered', 'cancelled'));
ALTER TABLE store_order ADD COLUMN cancelled timestamptz NULL;
INSERT INTO django_migrations VALUES (2, 'store', '0002_order_cancelled', '2027-01-01')
--- mistake
UPDATE store_order SET status = 'cancelled', cancelled = now()
