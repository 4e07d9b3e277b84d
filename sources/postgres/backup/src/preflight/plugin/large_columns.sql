SELECT
    schema,
    name,
    attname
FROM (
    SELECT
        n.nspname::text AS schema,
        c.relname::text AS name,
        a.attname::text,
        sum(pg_catalog.pg_relation_size(c.oid)) OVER (ORDER BY c.relpages, c.oid, a.attnum) AS bytes
    FROM pg_catalog.pg_attribute a
    JOIN pg_catalog.pg_class c ON c.oid = a.attrelid
    JOIN pg_catalog.pg_namespace n ON n.oid = c.relnamespace
    WHERE a.atttypid = 'pg_catalog.bytea'::pg_catalog.regtype
      AND NOT a.attisdropped
      AND c.relkind = 'r'
      AND c.relpersistence = 'p'
      AND CASE
          WHEN c.oid >= 16384
              AND a.atttypid = 'pg_catalog.bytea'::pg_catalog.regtype
              AND c.relpersistence = 'p'
                  THEN pg_catalog.pg_relation_size(nullif(c.reltoastrelid, 0)) > 2 << 20
      END
) AS found
WHERE bytes <= 128 << 20
