SELECT c.oid,
       coalesce(pg_catalog.pg_relation_size(c.oid), 0) AS heap_bytes,
       coalesce(pg_catalog.pg_relation_size(nullif(c.reltoastrelid, 0)), 0) AS toast_bytes
FROM pg_catalog.pg_class c
WHERE c.oid = ANY ($1)
  AND c.relkind = 'r'
  AND c.oid NOT IN (
      SELECT l.relation
      FROM pg_catalog.pg_locks l
      JOIN pg_catalog.pg_database d ON d.oid = l.database
      WHERE d.datname = pg_catalog.current_database()
        AND l.locktype = 'relation'
        AND l.mode = 'AccessExclusiveLock')
