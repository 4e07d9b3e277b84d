SELECT c.oid,
       n.nspname::text || '.' || c.relname::text AS name,
       i.inhparent AS partition_of
FROM pg_catalog.pg_class c
JOIN pg_catalog.pg_namespace n ON n.oid = c.relnamespace
LEFT JOIN pg_catalog.pg_inherits i ON i.inhrelid = c.oid AND c.relispartition
WHERE c.relkind IN ('r', 'p', 'f')
  AND (c.relkind = 'p' OR c.relispartition)
