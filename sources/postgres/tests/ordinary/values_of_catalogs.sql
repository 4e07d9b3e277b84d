-- Values that only the text input of their type accepts, under a search path that hides a built-in type.
CREATE TABLE signature (id int PRIMARY KEY, types oidvector, columns int2vector);
INSERT INTO signature VALUES (1, '', ''), (2, '23 4000000000', '1 -2'), (3, NULL, NULL);
CREATE TABLE audited (relation regclass);
INSERT INTO audited VALUES ('signature'), (4000000000), (0);
CREATE TYPE text AS (body varchar);
DO $$ BEGIN EXECUTE format('ALTER DATABASE %I SET search_path = public, pg_catalog', current_database()); END $$;
