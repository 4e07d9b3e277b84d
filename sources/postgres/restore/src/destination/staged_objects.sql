SELECT x.kind, x.reference, x.place
FROM (
    SELECT 1 AS place,
           CASE t.typtype WHEN 'd' THEN 'DOMAIN' ELSE 'TYPE' END AS kind,
           t.oid::pg_catalog.regtype::text AS reference
    FROM pg_catalog.pg_type AS t
    WHERE t.typnamespace = {stage}
      AND (t.typtype IN ('e', 'd', 'r', 'm')
           OR t.typtype = 'c' AND EXISTS (SELECT FROM pg_catalog.pg_class AS c
                                          WHERE c.oid = t.typrelid AND c.relkind = 'c'))
    UNION ALL
    SELECT 2, 'COLLATION', c.oid::pg_catalog.regcollation::text
    FROM pg_catalog.pg_collation AS c
    WHERE c.collnamespace = {stage}
    UNION ALL
    SELECT 0, CASE p.prokind WHEN 'p' THEN 'PROCEDURE' WHEN 'a' THEN 'AGGREGATE' ELSE 'FUNCTION' END,
           p.oid::pg_catalog.regprocedure::text
    FROM pg_catalog.pg_proc AS p
    WHERE p.pronamespace = {stage}
    UNION ALL
    SELECT 4, CASE c.relkind WHEN 'S' THEN 'SEQUENCE' WHEN 'f' THEN 'FOREIGN TABLE' ELSE 'TABLE' END,
           c.oid::pg_catalog.regclass::text
    FROM pg_catalog.pg_class AS c
    WHERE c.relnamespace = {stage} AND c.relkind IN ('r', 'p', 'f', 'S')
      AND NOT (c.relkind = 'S' AND EXISTS (
          SELECT FROM pg_catalog.pg_depend AS d
          WHERE d.deptype IN ('a', 'i') AND d.classid = 'pg_catalog.pg_class'::pg_catalog.regclass AND d.objid = c.oid
            AND d.refclassid = 'pg_catalog.pg_class'::pg_catalog.regclass))
    UNION ALL
    SELECT 5, 'STATISTICS', pg_catalog.format('%I.%I', n.nspname, s.stxname)
    FROM pg_catalog.pg_statistic_ext AS s
    JOIN pg_catalog.pg_namespace AS n ON n.oid = s.stxnamespace
    WHERE s.stxnamespace = {stage}
) AS x
ORDER BY x.place, x.reference
