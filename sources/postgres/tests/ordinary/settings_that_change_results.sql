-- Materialized views, checks and generated columns whose results follow from the database's own settings.
DO $$ BEGIN
  EXECUTE format('ALTER DATABASE %I SET timezone = ''Asia/Tokyo''', current_database());
  EXECUTE format('ALTER DATABASE %I SET default_text_search_config = ''pg_catalog.german''', current_database());
  EXECUTE format('ALTER DATABASE %I SET datestyle = ''German, DMY''', current_database());
  EXECUTE format('ALTER DATABASE %I SET "app.tenant" = ''north''', current_database());
END $$;
SET timezone = 'Asia/Tokyo'; SET default_text_search_config = 'pg_catalog.german'; SET datestyle = 'German, DMY'; SET app.tenant = 'north';
CREATE TABLE visit (id int PRIMARY KEY, at timestamptz NOT NULL, day date NOT NULL CHECK (day = at::date), said text, tenant text CHECK (tenant = current_setting('app.tenant')));
INSERT INTO visit SELECT n, timestamptz '2026-01-01 00:00+00' + n * interval '5 hours', (timestamptz '2026-01-01 00:00+00' + n * interval '5 hours')::date, 'die Häuser ' || n, 'north'
  FROM generate_series(1, 200) AS n;
CREATE MATERIALIZED VIEW visits AS SELECT date_trunc('day', at)::text AS day, count(*) AS n, to_tsvector(max(said)) AS words, current_setting('app.tenant') AS tenant FROM visit GROUP BY 1;
CREATE FUNCTION local_day(timestamptz) RETURNS date LANGUAGE plpgsql IMMUTABLE AS 'BEGIN RETURN $1::date; END';
CREATE TABLE closing (at timestamptz PRIMARY KEY, day date GENERATED ALWAYS AS (local_day(at)) STORED);
-- In UTC these are on one day, and the constraint cannot be built.
INSERT INTO closing VALUES ('2026-01-01 23:00'), ('2026-01-02 01:00');
ALTER TABLE closing ADD EXCLUDE (local_day(at) WITH =);
