WITH RECURSIVE names(oid, schema, name) AS NOT MATERIALIZED (
    SELECT c.oid, n.nspname::text, c.relname::text
    FROM pg_class c
    JOIN pg_namespace n ON n.oid = c.relnamespace
), up(schema, name, oid) AS (
    SELECT schema, name, oid FROM names WHERE (schema, name) IN (SELECT * FROM unnest($1::text[], $2::text[]))
    UNION
    SELECT schema, name, inhparent FROM up JOIN pg_inherits ON inhrelid = oid
)
SELECT up.schema AS table_schema,
       up.name AS table_name,
       names.schema AS ancestor_schema,
       names.name AS ancestor_name,
       oid AS ancestor_oid
FROM up
JOIN names USING (oid)
