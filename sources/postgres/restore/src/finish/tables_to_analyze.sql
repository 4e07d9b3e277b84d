WITH RECURSIVE mixed(oid) AS (
    SELECT i.inhparent
    FROM pg_catalog.pg_inherits AS i JOIN pg_catalog.pg_class AS f ON f.oid = i.inhrelid AND f.relkind = 'f'
    UNION
    SELECT i.inhparent FROM mixed JOIN pg_catalog.pg_inherits AS i ON i.inhrelid = mixed.oid
)
SELECT pg_catalog.quote_ident(n.nspname) || '.' || pg_catalog.quote_ident(c.relname) AS reference,
       pg_catalog.pg_table_size(c.oid) AS bytes,
       n.nspname AS schema,
       c.relname AS name
FROM pg_catalog.pg_class AS c
JOIN pg_catalog.pg_namespace AS n ON n.oid = c.relnamespace
WHERE c.relkind IN ('r', 'p', 'm') AND c.oid NOT IN (SELECT oid FROM mixed)
  AND (NOT c.relispartition
       OR EXISTS (SELECT FROM pg_catalog.pg_inherits AS i JOIN mixed ON mixed.oid = i.inhparent
                  WHERE i.inhrelid = c.oid))
  AND c.relpersistence <> 't' AND n.nspname NOT IN ('information_schema', 'pg_toast')
  AND NOT (n.nspname = 'pg_catalog' AND (c.relisshared OR pg_catalog.pg_relation_size(c.oid) < 1048576))
ORDER BY c.relkind = 'p', 2, 1 DESC
