SELECT
    n.nspname::text || '.' || x.name::text AS qualified_name
FROM (
    SELECT relname AS name, relnamespace AS place
    FROM pg_catalog.pg_class
    UNION ALL
    SELECT typname, typnamespace
    FROM pg_catalog.pg_type
    UNION ALL
    SELECT stxname, stxnamespace
    FROM pg_catalog.pg_statistic_ext
) AS x
JOIN pg_catalog.pg_namespace AS n ON n.oid = x.place
