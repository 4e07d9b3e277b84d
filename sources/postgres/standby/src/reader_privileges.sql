WITH own AS (
    SELECT * FROM pg_catalog.pg_namespace WHERE nspname !~ '^(pg_|information_schema$|holdfast_standby$)'
)
SELECT 'USAGE ON SCHEMA ' || pg_catalog.quote_ident(nspname) AS privilege
FROM own
WHERE pg_catalog.pg_has_role(nspowner, 'USAGE')
UNION ALL
SELECT 'SELECT ON ' || c.oid::pg_catalog.regclass
FROM pg_catalog.pg_class c JOIN own ON own.oid = c.relnamespace
WHERE c.relkind IN ('r', 'p', 'v', 'm') AND pg_catalog.pg_has_role(c.relowner, 'USAGE')
  AND NOT EXISTS (SELECT FROM pg_catalog.pg_depend d
                  WHERE d.classid = c.tableoid AND d.objid = c.oid AND d.deptype = 'e')
UNION ALL
SELECT 'CONNECT ON DATABASE ' || pg_catalog.quote_ident(pg_catalog.current_database())
