-- The tables that a statement needs whole, whatever its plan shows.
SELECT n.nspname AS schema, c.relname AS name
FROM pg_catalog.pg_class AS c
JOIN pg_catalog.pg_namespace AS n ON n.oid = c.relnamespace
WHERE c.relkind = 'r'
  AND c.oid IN (SELECT relation FROM pg_catalog.pg_locks WHERE pid = pg_catalog.pg_backend_pid())
  -- Rows move between partitions if this server hashes or sorts their keys differently.
  AND pg_catalog.pg_partition_root(c.oid) IN (
      SELECT pg_catalog.pg_partition_root(partrelid)
      FROM pg_catalog.pg_partitioned_table
      WHERE partstrat = 'h' OR partstrat = 'r' AND 0 <> ANY (partcollation))
