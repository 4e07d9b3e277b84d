-- A blog as Rails makes it: bigserial keys, timestamps, a counter cache, and join tables without a primary key.
CREATE TABLE schema_migrations (version varchar NOT NULL PRIMARY KEY);
CREATE TABLE ar_internal_metadata (
    key varchar NOT NULL PRIMARY KEY,
    value varchar,
    created_at timestamp(6) NOT NULL,
    updated_at timestamp(6) NOT NULL
);
CREATE TYPE post_status AS ENUM ('draft', 'published', 'archived');
CREATE TABLE users (
    id bigserial PRIMARY KEY,
    email varchar NOT NULL,
    name varchar,
    locale varchar DEFAULT 'en' NOT NULL,
    settings jsonb DEFAULT '{}' NOT NULL,
    last_seen_at timestamp(6),
    created_at timestamp(6) NOT NULL,
    updated_at timestamp(6) NOT NULL
);
CREATE UNIQUE INDEX index_users_on_email ON users (email);
CREATE INDEX index_users_on_locale ON users (locale);
CREATE TABLE posts (
    id bigserial PRIMARY KEY,
    user_id bigint NOT NULL REFERENCES users ON DELETE CASCADE,
    title varchar NOT NULL,
    body text,
    status post_status DEFAULT 'draft' NOT NULL,
    comments_count integer DEFAULT 0 NOT NULL,
    created_at timestamp(6) NOT NULL,
    updated_at timestamp(6) NOT NULL
);
CREATE INDEX index_posts_on_user_id ON posts (user_id);
CREATE TABLE comments (
    id bigserial PRIMARY KEY,
    post_id bigint NOT NULL REFERENCES posts ON DELETE CASCADE,
    body text NOT NULL,
    created_at timestamp(6) NOT NULL,
    updated_at timestamp(6) NOT NULL
);
CREATE INDEX index_comments_on_post_id ON comments (post_id);
CREATE TABLE tags (id bigserial PRIMARY KEY, name varchar NOT NULL);
CREATE TABLE posts_tags (
    post_id bigint NOT NULL REFERENCES posts ON DELETE CASCADE,
    tag_id bigint NOT NULL REFERENCES tags ON DELETE CASCADE
);
CREATE UNIQUE INDEX index_posts_tags_on_post_id_and_tag_id ON posts_tags (post_id, tag_id);
CREATE TABLE roles (id bigserial PRIMARY KEY, name varchar NOT NULL);
-- What `create_join_table` makes by default: no index and no foreign key.
CREATE TABLE roles_users (role_id bigint NOT NULL, user_id bigint NOT NULL);
CREATE TABLE subscriptions (
    id bigserial PRIMARY KEY,
    user_id bigint NOT NULL REFERENCES users ON DELETE CASCADE,
    price numeric(10, 2) NOT NULL,
    seats integer DEFAULT 1 NOT NULL,
    renews_at timestamp(6),
    created_at timestamp(6) NOT NULL,
    updated_at timestamp(6) NOT NULL
);

INSERT INTO schema_migrations VALUES ('20260101000000');
INSERT INTO ar_internal_metadata VALUES ('environment', 'production', '2026-01-01', '2026-01-01');
INSERT INTO users (email, name, locale, settings, created_at, updated_at)
SELECT 'user' || n || '@example.com', 'User ' || n, (ARRAY['en', 'de', 'fr'])[1 + n % 3],
    jsonb_build_object('plan', (ARRAY['free', 'pro', 'team'])[1 + n % 3], 'theme', 'light',
        'mail', jsonb_build_object('digest', n % 2 = 0)),
    '2026-01-01', '2026-01-01'
FROM generate_series(1, 100) n;
INSERT INTO posts (user_id, title, body, status, comments_count, created_at, updated_at)
SELECT 1 + n % 100, 'Post ' || n, repeat('Text of post ' || n || '. ', 30),
    (enum_range(NULL::post_status))[1 + n % 3], 2, '2026-02-01', '2026-02-01'
FROM generate_series(1, 200) n;
INSERT INTO comments (post_id, body, created_at, updated_at)
SELECT 1 + n / 2, 'Comment ' || n, timestamp '2026-03-01' + n * interval '1 hour', '2026-04-01'
FROM generate_series(0, 399) n;
INSERT INTO tags (name) SELECT 'tag ' || n FROM generate_series(1, 10) n;
INSERT INTO posts_tags SELECT post, tag FROM generate_series(1, 200) post, generate_series(1, 3) tag;
INSERT INTO roles (name) SELECT 'role ' || n FROM generate_series(1, 10) n;
INSERT INTO roles_users SELECT role, member FROM generate_series(1, 2) role, generate_series(1, 100) member;
INSERT INTO subscriptions (user_id, price, renews_at, created_at, updated_at)
SELECT n, 4.99 + n % 5 * 2.5, timestamp '2027-01-01 08:15' + n * interval '25 hours', '2026-01-01', '2026-01-01'
FROM generate_series(1, 100) n;
