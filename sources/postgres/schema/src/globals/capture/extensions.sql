SELECT e.extname AS name,
       e.extversion AS version,
       n.nspname AS schema,
       (SELECT rolname FROM pg_catalog.pg_roles WHERE oid = e.extowner AND NOT rolsuper) AS owner
FROM pg_catalog.pg_extension AS e
JOIN pg_catalog.pg_namespace AS n ON n.oid = e.extnamespace
WHERE e.extname <> 'plpgsql'
ORDER BY e.extname COLLATE "C"
