SELECT
    i.inhrelid AS child_oid,
    i.inhparent::pg_catalog.regclass::text AS parent_name,
    i.inhrelid::pg_catalog.regclass::text AS child_name
FROM pg_catalog.pg_inherits i
JOIN pg_catalog.pg_class c ON c.oid = i.inhrelid
WHERE i.inhparent = ANY ($1) AND c.relkind = 'r' AND c.relpersistence <> 't' AND NOT c.relispartition
ORDER BY 1
