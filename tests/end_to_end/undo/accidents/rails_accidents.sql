-- Accidents of a Rails application. `script.rs` describes the notation.

--- request
UPDATE users SET last_seen_at = :now, updated_at = :now WHERE id = 1 + :n * 7 % 100
--- request
UPDATE users SET settings = settings || '{"theme": "theme :n"}', updated_at = :now WHERE id = 1 + :n * 11 % 100
--- request
INSERT INTO users (id, email, created_at, updated_at) VALUES (10000 + :n, 'new:n@example.com', :now, :now)
--- request
INSERT INTO comments (id, post_id, body, created_at, updated_at)
VALUES (10000 + :n, 1 + :n * 17 % 200, 'Reply :n', :now, :now);
UPDATE posts SET comments_count = comments_count + 1 WHERE id = 1 + :n * 17 % 200
--- request
UPDATE posts SET title = 'Edit :n', updated_at = :now WHERE id = 1 + :n * 19 % 200
--- request
INSERT INTO posts_tags (post_id, tag_id) VALUES (1 + :n * 23 % 200, 4 + :n / 200)
--- request
DELETE FROM posts_tags WHERE post_id = 1 + :n * 29 % 200 AND tag_id = 2
--- request
INSERT INTO roles_users (role_id, user_id) VALUES (3 + :n / 100, 1 + :n * 31 % 100)
--- request
DELETE FROM roles_users WHERE role_id = 2 AND user_id = 1 + :n * 37 % 100
--- request
UPDATE subscriptions SET seats = seats + 1, updated_at = :now WHERE id = 1 + :n * 13 % 100

--- accident posts_deleted_with_their_tags
--- deploy
ALTER TABLE posts ADD featured boolean DEFAULT false NOT NULL;
INSERT INTO schema_migrations VALUES ('20270101000001')
--- mistake
DELETE FROM posts WHERE status <> 'archived'

--- accident users_destroyed_one_by_one
-- `destroy_all` has a transaction for each user, and clears the join table itself.
--- deploy
ALTER TABLE users ADD confirmed_at timestamp(6);
INSERT INTO schema_migrations VALUES ('20270101000001')
--- batches 12
DELETE FROM roles_users WHERE user_id = 1 + :n * 5;
DELETE FROM users WHERE id = 1 + :n * 5
--- undo --since $SINCE --until $UNTIL --where "confirmed_at IS NULL" --kind delete

--- accident tags_merged_wrongly
--- deploy
ALTER TABLE tags RENAME name TO label;
ALTER TABLE posts_tags ADD position integer;
INSERT INTO schema_migrations VALUES ('20270101000001')
--- mistake
UPDATE posts_tags SET tag_id = 10 WHERE tag_id = 1;
DELETE FROM tags WHERE id IN (1, 3)

--- accident settings_replaced
-- `update_all(settings: …)` replaces the whole value, and was meant to add a key.
--- deploy
ALTER TABLE users ALTER settings SET DEFAULT '{"beta": false}';
INSERT INTO schema_migrations VALUES ('20270101000001')
--- mistake
UPDATE users SET settings = '{"beta": true}', updated_at = now()

--- accident backfill_from_a_pasted_list
--- deploy
ALTER TABLE users ADD admin boolean DEFAULT false NOT NULL;
INSERT INTO schema_migrations VALUES ('20270101000001')
--- deploy
CREATE INDEX CONCURRENTLY index_users_on_admin ON users (admin)
--- batches 10
UPDATE users SET admin = true, name = NULL, updated_at = now() WHERE (id - 1) / 10 = :n
--- undo --transaction "$PASTED"

--- accident migration_makes_prices_integers
-- The cast to cents comes before the multiplication.
--- deploy
ALTER TABLE subscriptions ADD currency varchar DEFAULT 'EUR' NOT NULL;
INSERT INTO schema_migrations VALUES ('20270101000001')
--- mistake
ALTER TABLE subscriptions ALTER COLUMN price TYPE integer USING price::integer * 100;
INSERT INTO schema_migrations VALUES ('20270101000002')

--- accident migration_makes_times_dates
--- mistake
ALTER TABLE subscriptions ALTER COLUMN renews_at TYPE date;
INSERT INTO schema_migrations VALUES ('20270101000001')
--- deploy
ALTER TABLE subscriptions ADD cancelled_at timestamp(6);
INSERT INTO schema_migrations VALUES ('20270101000002')

--- accident migration_drops_an_indexed_column
--- request
UPDATE users SET locale = 'es', updated_at = :now WHERE id = 1 + :n * 3 % 100
--- mistake
ALTER TABLE users DROP COLUMN locale;
INSERT INTO schema_migrations VALUES ('20270101000001')

--- accident migration_splits_names
-- One migration adds a column, fills it wrongly, and drops the old one.
--- mistake
ALTER TABLE users ADD first_name varchar;
UPDATE users SET first_name = split_part(name, ',', 2);
ALTER TABLE users DROP COLUMN name;
INSERT INTO schema_migrations VALUES ('20270101000001')

--- accident new_enum_label_for_all
--- deploy
ALTER TYPE post_status ADD VALUE 'hidden'
--- deploy
INSERT INTO schema_migrations VALUES ('20270101000001')
--- mistake
UPDATE posts SET status = 'hidden', updated_at = now()

--- accident delete_in_a_renamed_table
--- deploy
ALTER TABLE comments RENAME TO replies;
ALTER INDEX comments_pkey RENAME TO replies_pkey;
ALTER SEQUENCE comments_id_seq RENAME TO replies_id_seq;
INSERT INTO schema_migrations VALUES ('20270101000001')
--- request
INSERT INTO replies VALUES (20000 + :n, 1 + :n * 3 % 200, 'Reply :n', :now, :now)
--- mistake
DELETE FROM replies

--- accident seeds_run_again
-- `db:seed` adds its rows a second time, also equal ones to a table without a key.
--- deploy
ALTER TABLE roles ADD description text;
DROP TABLE subscriptions;
INSERT INTO schema_migrations VALUES ('20270101000001')
--- mistake
INSERT INTO roles (name, description) SELECT 'role ' || n, 'seeded' FROM generate_series(1, 10) n;
INSERT INTO roles_users SELECT 1, n FROM generate_series(1, 100) n

--- accident join_table_truncated
--- deploy
ALTER TABLE posts ALTER comments_count TYPE bigint;
INSERT INTO schema_migrations VALUES ('20270101000001')
--- deploy
CREATE INDEX index_posts_tags_on_tag_id ON posts_tags (tag_id);
INSERT INTO schema_migrations VALUES ('20270101000002')
--- mistake
TRUNCATE posts_tags

--- accident counter_cache_reset
-- New comments count on from the wrong value. No undo can know that, but it must say so.
--- deploy
ALTER TABLE posts ADD likes_count integer DEFAULT 0 NOT NULL;
INSERT INTO schema_migrations VALUES ('20270101000001')
--- mistake
UPDATE posts SET comments_count = 0
