SELECT n.nspname AS schema,
       c.relname AS name,
       c.relkind = 'p' AS is_partitioned,
       a.names AS columns,
       a.generated AS generated_columns
FROM pg_catalog.pg_class AS c
JOIN pg_catalog.pg_namespace AS n ON n.oid = c.relnamespace,
LATERAL (
    SELECT pg_catalog.json_agg(attname ORDER BY attnum),
           pg_catalog.json_agg(attname) FILTER (WHERE attgenerated <> '')
    FROM pg_catalog.pg_attribute
    WHERE attrelid = c.oid AND attnum > 0 AND NOT attisdropped
) AS a(names, generated)
WHERE c.relkind IN ('r', 'p') AND c.oid >= 16384 AND NOT c.relispartition
ORDER BY c.oid
