-- Each personal text and each secret has the marker `zqxprivate`, or the digits 73915824601357.
CREATE EXTENSION citext;
CREATE EXTENSION hstore;
CREATE EXTENSION postgres_fdw;
CREATE ROLE app LOGIN PASSWORD 'md573915824601357aaaaaaaaaaaaaaaaaa';
ALTER ROLE app SET app.token = 'zqxprivate';
ALTER DATABASE shop SET app.key = 'zqxprivate';
ALTER DATABASE shop SET work_mem = '9MB';
CREATE SERVER warehouse FOREIGN DATA WRAPPER postgres_fdw OPTIONS (dbname 'warehouse');
CREATE SERVER vault FOREIGN DATA WRAPPER postgres_fdw OPTIONS (dbname 'postgres://app:zqxprivate@vault');
CREATE USER MAPPING FOR app SERVER warehouse OPTIONS (user 'app', password 'zqxprivate');
CREATE FUNCTION sign() RETURNS int LANGUAGE sql SET app.signing_key = 'zqxprivate' AS 'SELECT 1';
CREATE SUBSCRIPTION feed CONNECTION 'password=zqxprivate' PUBLICATION feed WITH (connect = false, slot_name = NONE);
SELECT lo_from_bytea(0, 'zqxprivate');

CREATE TYPE mood AS ENUM ('glad', 'sad');
CREATE DOMAIN handle AS varchar(40) NOT NULL;
CREATE TABLE users (
    id serial PRIMARY KEY, email citext UNIQUE, login handle UNIQUE, code char(20), pin int2 UNIQUE, phone int8,
    salary numeric(12, 2), weight float8, height real, born date, woke time, seen timestamptz, token uuid, photo bytea,
    ip inet, aliases text[], lucky int8[], profile jsonb, raw json, words tsvector, extra hstore, home point, mood mood,
    shout text GENERATED ALWAYS AS (upper(login)) STORED
);
INSERT INTO users SELECT n, 'zqxprivate' || n || '@x.org', 'zqxprivate' || n, 'zqxprivate' || n, n, 7391582000 + n,
    7391582 + n / 100.0, 7391582.5, 1.5 + n, '1990-01-01'::date + n, '12:00', now(), gen_random_uuid(), 'zqxprivate',
    '10.1.2.3', ARRAY['zqxprivate', NULL], ARRAY[[7391582, -n]], '{"a": ["zqxprivate\n\"é\"", 73915824601357.50, 0], "b": {}}',
    format('{ "a" : "zqxprivate%s" }', n)::json, 'zqxprivate', 'a=>zqxprivate', '(7391582, 1)', 'sad'
FROM generate_series(1, 300) n;
CREATE UNIQUE INDEX ON users (lower(login));
CREATE MATERIALIZED VIEW logins AS SELECT login FROM users;
CREATE TABLE constants AS SELECT code, pin, salary, weight, born, woke, seen, token, photo, ip, aliases, profile, raw, mood
FROM users;
CREATE UNLOGGED TABLE cache AS SELECT login FROM users;

CREATE FUNCTION wait_at_barrier(int) RETURNS bool IMMUTABLE LANGUAGE plpgsql AS $$ BEGIN
    WHILE EXISTS (SELECT FROM pg_roles WHERE rolname = 'barrier') LOOP PERFORM pg_sleep(600); END LOOP;
    RETURN true;
END $$;
CREATE TABLE letters (id int PRIMARY KEY, sender citext REFERENCES users (email), body text) PARTITION BY RANGE (id);
CREATE TABLE letters_old PARTITION OF letters FOR VALUES FROM (1) TO (9000);
CREATE TABLE letters_new PARTITION OF letters (CHECK (wait_at_barrier(id))) DEFAULT;
INSERT INTO letters SELECT n, 'ZQXprivate' || 1 + n % 300 || '@x.org', repeat('zqxprivate ' || md5(n::text), 12)
FROM generate_series(1, 9050) n;

-- Its rows are loaded last, because the generated column reads another table.
CREATE FUNCTION count_users(int) RETURNS int8 IMMUTABLE LANGUAGE sql AS 'SELECT count(*) FROM public.users';
CREATE TABLE cards (id int PRIMARY KEY, holder text, rivals int8 GENERATED ALWAYS AS (count_users(id)) STORED);
INSERT INTO cards VALUES (1, 'zqxprivate');
ANALYZE;
