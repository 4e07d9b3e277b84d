WITH present AS MATERIALIZED (
    SELECT n.nspname::text || '.' || c.relname::text AS name
    FROM pg_catalog.pg_class c
    JOIN pg_catalog.pg_namespace n ON n.oid = c.relnamespace
    WHERE c.relkind IN ('r', 'p', 'f', 'm') AND c.relpersistence <> 't'
)
SELECT
    wanted
FROM unnest($1::text[]) AS wanted
WHERE NOT EXISTS (SELECT FROM present WHERE present.name = wanted)
UNION ALL
SELECT prefix || '*'
FROM unnest($2::text[]) AS prefix
WHERE NOT EXISTS (SELECT FROM present WHERE pg_catalog.starts_with(present.name, prefix))
