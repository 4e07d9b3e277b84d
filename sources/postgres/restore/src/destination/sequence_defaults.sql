SELECT b.schema, b.name, b.attribute, m.nspname AS sequence_schema, s.relname AS sequence_name
FROM (
    SELECT n.nspname AS schema, c.relname AS name, a.attname AS attribute,
           'pg_catalog.pg_attrdef'::pg_catalog.regclass AS class, f.oid
    FROM pg_catalog.pg_attrdef AS f
    JOIN pg_catalog.pg_class AS c ON c.oid = f.adrelid
    JOIN pg_catalog.pg_namespace AS n ON n.oid = c.relnamespace
    JOIN pg_catalog.pg_attribute AS a ON a.attrelid = f.adrelid AND a.attnum = f.adnum
    UNION ALL
    SELECT n.nspname, d.typname, NULL, 'pg_catalog.pg_type'::pg_catalog.regclass, d.oid
    FROM pg_catalog.pg_type AS d
    JOIN pg_catalog.pg_namespace AS n ON n.oid = d.typnamespace
    WHERE d.typtype = 'd' AND d.typdefault IS NOT NULL
) AS b
JOIN pg_catalog.pg_depend AS d
  ON d.classid = b.class AND d.objid = b.oid AND d.refclassid = 'pg_catalog.pg_class'::pg_catalog.regclass
JOIN pg_catalog.pg_class AS s ON s.oid = d.refobjid AND s.relkind = 'S'
JOIN pg_catalog.pg_namespace AS m ON m.oid = s.relnamespace
