WITH object(catalog, oid, owner) AS (
    SELECT tableoid, oid, relowner
    FROM pg_catalog.pg_class
    WHERE relkind IN ('r', 'p', 'v', 'm', 'S', 'f') AND relpersistence <> 't'
    UNION ALL
    SELECT tableoid, oid, nspowner
    FROM pg_catalog.pg_namespace
    WHERE nspname !~ '^pg_'
    UNION ALL
    SELECT tableoid, oid, proowner
    FROM pg_catalog.pg_proc
    UNION ALL
    SELECT tableoid, oid, typowner
    FROM pg_catalog.pg_type
    WHERE typtype IN ('d', 'e', 'r')
)
SELECT
    r.rolname::text AS name,
    r.rolsuper AS is_superuser
FROM pg_catalog.pg_roles r
WHERE NOT pg_catalog.pg_has_role(r.oid, 'USAGE')
  AND r.rolname !~ '^pg_'
  AND r.oid IN (
      SELECT datdba
      FROM pg_catalog.pg_database
      WHERE datname = pg_catalog.current_database()
      UNION
      SELECT x.extowner
      FROM pg_catalog.pg_extension x
      JOIN pg_catalog.pg_available_extension_versions v ON (v.name, v.version) = (x.extname, x.extversion)
      WHERE $1 AND v.superuser AND NOT v.trusted
      UNION
      SELECT o.owner
      FROM object o
      WHERE o.oid >= 16384
        AND NOT EXISTS (
            SELECT
            FROM pg_catalog.pg_depend d
            WHERE d.classid = o.catalog AND d.objid = o.oid AND d.deptype = 'e'
        )
  )
ORDER BY 1
