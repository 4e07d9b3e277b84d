-- A database for an old application, in which a backslash is an escape character in every literal.
DO $$ BEGIN
  EXECUTE format('ALTER DATABASE %I SET standard_conforming_strings = off', current_database());
END $$;
SET standard_conforming_strings = off;
SET escape_string_warning = off;
CREATE TYPE slash AS ENUM ('/', '\\');
CREATE FUNCTION digits(text, text DEFAULT '\\') RETURNS text LANGUAGE plpgsql IMMUTABLE AS $$ BEGIN RETURN regexp_replace($1, '\\D', '', 'g'); END $$;
CREATE TABLE "it's a \\ file" (
  path text DEFAULT 'C:\\temp\\' CHECK (path ~ '^\\w:\\\\') CHECK (digits(path) ~ '^\\d+$'),
  kind slash, bytes bytea DEFAULT '\\x00ff', number text GENERATED ALWAYS AS (digits(path) || '\\') STORED);
INSERT INTO "it's a \\ file" (path, kind) SELECT 'C:\\' || n, '\\' FROM generate_series(1, 20) AS n;
CREATE UNIQUE INDEX ON "it's a \\ file" (digits(path)) WHERE path <> 'it\'s\\';
CREATE MATERIALIZED VIEW names AS SELECT split_part(path, '\\', 2), digits(path) FROM "it's a \\ file";
COMMENT ON TYPE slash IS 'one \\ and two \\\\';
