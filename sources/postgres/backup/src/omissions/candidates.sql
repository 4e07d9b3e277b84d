WITH relation AS (
    SELECT
        c.oid,
        n.nspname::text AS schema,
        c.relname::text AS name,
        c.relkind IN ('r', 'p') AS is_read,
        coalesce(pg_catalog.has_schema_privilege(n.oid, 'USAGE'), true) AS may_use,
        coalesce(pg_catalog.has_table_privilege(c.oid, 'SELECT'), true) AS may_select,
        c.relkind = 'r' AND coalesce(pg_catalog.row_security_active(c.oid), false) AS is_hidden,
        CASE
            WHEN pg_catalog.getdatabaseencoding() = 'SQL_ASCII'
                THEN ARRAY(
                    SELECT pg_catalog.convert_to(a.attname, 'SQL_ASCII')
                    FROM pg_catalog.pg_attribute a
                    WHERE a.attrelid = c.oid AND a.attname ~ '[^[:ascii:]]'
                )
            ELSE '{}'
        END AS foreign_columns
    FROM pg_catalog.pg_class c
    JOIN pg_catalog.pg_namespace n ON n.oid = c.relnamespace
    WHERE c.relkind IN ('r', 'p', 'f', 'm', 'v', 'S')
      AND c.relpersistence <> 't'
      AND n.nspname !~ '^(pg_|holdfast_restore_)'
      AND n.nspname <> 'information_schema'
      AND NOT EXISTS (
          SELECT
          FROM pg_catalog.pg_depend d
          JOIN pg_catalog.pg_extension x ON x.oid = d.refobjid
          WHERE d.classid = 'pg_catalog.pg_class'::pg_catalog.regclass
            AND d.objid = c.oid
            AND d.deptype = 'e'
            AND d.refclassid = 'pg_catalog.pg_extension'::pg_catalog.regclass
            AND NOT coalesce(c.oid = ANY (x.extconfig), false)
      )
)
SELECT
    oid,
    schema,
    name,
    may_use,
    may_select,
    is_hidden,
    is_read,
    foreign_columns
FROM relation
WHERE $1 OR is_read AND (NOT may_use OR NOT may_select OR is_hidden OR foreign_columns <> '{}')
ORDER BY oid
