{with_unidentified_tree}
SELECT c.oid,
       n.nspname::text AS schema,
       c.relname::text AS name,
       ({is_identified}) AND c.oid NOT IN (SELECT oid FROM tree) AS is_identified,
       {narrowed} AS is_narrowed,
       coalesce(pg_catalog.has_schema_privilege(n.oid, 'USAGE'), true) AS may_use_schema
FROM pg_catalog.pg_publication p
JOIN pg_catalog.pg_publication_rel r ON r.prpubid = p.oid
JOIN pg_catalog.pg_class c ON c.oid = r.prrelid
JOIN pg_catalog.pg_namespace n ON n.oid = c.relnamespace
WHERE p.pubname = $1
ORDER BY c.oid
