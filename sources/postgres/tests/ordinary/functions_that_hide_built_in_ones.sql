-- A search path with pg_catalog at its end, and functions with the names of built-in ones.
DO $$ BEGIN
  EXECUTE format('ALTER DATABASE %I SET search_path = public, pg_catalog', current_database());
END $$;
CREATE FUNCTION public.starts_with(prefix text, whole text) RETURNS boolean LANGUAGE sql AS $$ SELECT whole LIKE prefix || '%' $$;
CREATE FUNCTION public.to_regclass(text) RETURNS regclass LANGUAGE sql AS 'SELECT oid::regclass FROM pg_class WHERE relname = $1';
CREATE TABLE item (id serial PRIMARY KEY, added date CHECK (added <= current_date));
INSERT INTO item (added) VALUES ('2020-01-01');
CREATE MATERIALIZED VIEW items AS SELECT count(*) FROM item;
