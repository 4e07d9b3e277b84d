WITH RECURSIVE heir(oid, root) AS (
    SELECT i.inhrelid, i.inhparent
    FROM pg_catalog.pg_inherits i
    WHERE i.inhparent = ANY ($1)
    UNION
    SELECT i.inhrelid, h.root
    FROM heir h
    JOIN pg_catalog.pg_inherits i ON i.inhparent = h.oid
)
SELECT
    c.oid AS oid,
    n.nspname::text AS schema,
    c.relname::text AS name,
    h.root::pg_catalog.regclass::text AS root_name,
    h.root AS root_oid,
    c.relispartition AS is_partition
FROM heir h
JOIN pg_catalog.pg_class c ON c.oid = h.oid
JOIN pg_catalog.pg_namespace n ON n.oid = c.relnamespace
WHERE c.relkind IN ('r', 'p', 'f')
ORDER BY c.oid
