WITH locked(oid) AS (
    SELECT relation FROM pg_catalog.pg_locks WHERE pid = pg_catalog.pg_backend_pid() AND relation >= 16384
), unstable(root) AS (
    SELECT pg_catalog.pg_partition_root(partrelid)
    FROM pg_catalog.pg_partitioned_table
    WHERE partstrat = 'h' OR partstrat = 'r' AND 0 <> ANY (partcollation)
    INTERSECT
    SELECT pg_catalog.pg_partition_root(oid) FROM locked
)
SELECT n.nspname AS schema, c.relname AS name
FROM pg_catalog.pg_class AS c
JOIN pg_catalog.pg_namespace AS n ON n.oid = c.relnamespace
WHERE c.relkind = 'r' AND c.oid IN (
    TABLE locked
    UNION
    SELECT t.relid::pg_catalog.oid FROM unstable, pg_catalog.pg_partition_tree(root) AS t)
