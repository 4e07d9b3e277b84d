SELECT DISTINCT pg_catalog.concat(n.nspname, '.', t.typname) AS name, t.oid
FROM pg_catalog.pg_attribute a
JOIN pg_catalog.pg_class c ON c.oid = a.attrelid
JOIN pg_catalog.pg_type own ON own.oid = a.atttypid
-- A result shows a domain as its base type.
JOIN pg_catalog.pg_type t ON t.oid IN (own.oid, own.typelem, own.typbasetype)
JOIN pg_catalog.pg_namespace n ON n.oid = t.typnamespace
WHERE a.atttypid >= 16384
  AND t.oid >= 16384
  AND t.typtype <> 'd'
  AND t.typcategory <> 'A'
  AND c.relkind IN ('r', 'p')
  AND NOT EXISTS (SELECT FROM pg_catalog.pg_depend d WHERE d.classid = c.tableoid AND d.objid = c.oid AND d.deptype = 'e')
