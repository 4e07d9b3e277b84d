SELECT o.kind, o.schema, o.reference, o.finder
FROM (
    SELECT CASE t.typtype WHEN 'd' THEN 'DOMAIN' ELSE 'TYPE' END AS kind,
           n.nspname AS schema,
           t.oid::pg_catalog.regtype::text AS reference,
           'to_regtype' AS finder,
           t.oid AS oid,
           'pg_catalog.pg_type'::pg_catalog.regclass AS class
    FROM pg_catalog.pg_type AS t JOIN pg_catalog.pg_namespace AS n ON n.oid = t.typnamespace
    WHERE t.typtype IN ('e', 'd', 'r', 'm')
       OR t.typtype = 'c' AND EXISTS (SELECT FROM pg_catalog.pg_class AS c
                                      WHERE c.oid = t.typrelid AND c.relkind = 'c')
    UNION ALL
    SELECT CASE p.prokind WHEN 'p' THEN 'PROCEDURE' WHEN 'a' THEN 'AGGREGATE' ELSE 'FUNCTION' END, n.nspname,
           p.oid::pg_catalog.regprocedure::text, 'to_regprocedure', p.oid, 'pg_catalog.pg_proc'::pg_catalog.regclass
    FROM pg_catalog.pg_proc AS p JOIN pg_catalog.pg_namespace AS n ON n.oid = p.pronamespace
    UNION ALL
    SELECT 'COLLATION', n.nspname, c.oid::pg_catalog.regcollation::text, 'to_regcollation', c.oid,
           'pg_catalog.pg_collation'::pg_catalog.regclass
    FROM pg_catalog.pg_collation AS c JOIN pg_catalog.pg_namespace AS n ON n.oid = c.collnamespace
    UNION ALL
    SELECT 'SEQUENCE', n.nspname, c.oid::pg_catalog.regclass::text, 'to_regclass', c.oid,
           'pg_catalog.pg_class'::pg_catalog.regclass
    FROM pg_catalog.pg_class AS c JOIN pg_catalog.pg_namespace AS n ON n.oid = c.relnamespace
    WHERE c.relkind = 'S' AND NOT EXISTS (
        SELECT FROM pg_catalog.pg_depend AS d
        WHERE d.deptype IN ('a', 'i') AND d.classid = 'pg_catalog.pg_class'::pg_catalog.regclass AND d.objid = c.oid
          AND d.refclassid = 'pg_catalog.pg_class'::pg_catalog.regclass)
) AS o
WHERE o.oid >= 16384
  AND NOT EXISTS (SELECT FROM pg_catalog.pg_depend AS e
                  WHERE e.deptype = 'e' AND e.classid = o.class AND e.objid = o.oid)
ORDER BY o.finder <> 'to_regprocedure', o.oid
