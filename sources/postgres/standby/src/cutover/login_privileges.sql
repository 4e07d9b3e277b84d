SELECT r.rolname AS role, p.privilege, p.is_held
FROM given
JOIN pg_catalog.pg_roles r ON r.rolname = ANY (roles)
CROSS JOIN LATERAL (
    SELECT 'CONNECT' AS privilege,
           pg_catalog.has_database_privilege(r.oid, pg_catalog.current_database(), 'CONNECT') AS is_held
    UNION ALL
    SELECT pg_catalog.format('USAGE ON SCHEMA %I', nspname),
           pg_catalog.has_schema_privilege(r.oid, n.oid, 'USAGE')
    FROM pg_catalog.pg_namespace n
    WHERE pg_catalog.lower(nspname) = ANY (words)
    UNION ALL
    SELECT pg_catalog.format('EXECUTE ON ROUTINE %s', f.oid::pg_catalog.regprocedure),
           pg_catalog.has_function_privilege(r.oid, f.oid, 'EXECUTE')
    FROM pg_catalog.pg_proc f
    WHERE f.oid >= 16384 AND pg_catalog.lower(proname) = ANY (words)
    UNION ALL
    SELECT pg_catalog.format('SELECT ON TABLE %s', c.oid::pg_catalog.regclass),
           pg_catalog.has_table_privilege(r.oid, c.oid, 'SELECT')
    FROM pg_catalog.pg_class c
    WHERE c.oid >= 16384 AND relkind IN ('r', 'p', 'v') AND pg_catalog.lower(relname) = ANY (words)
) AS p
