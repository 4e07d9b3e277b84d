SELECT
    c.oid AS oid,
    n.nspname::text AS schema,
    pg_catalog.convert_to(
        c.relname, CASE pg_catalog.getdatabaseencoding() WHEN 'SQL_ASCII' THEN 'SQL_ASCII' ELSE 'UTF8' END
    ) AS name,
    c.relkind IN ('r', 'p') AS is_table
FROM pg_catalog.pg_class c
JOIN pg_catalog.pg_namespace n ON n.oid = c.relnamespace
WHERE c.relkind IN ('r', 'p', 'f', 'v', 'm', 'S')
  AND c.relpersistence <> 't'
  AND c.oid >= 16384
  AND n.nspname !~ '^holdfast_restore_'
