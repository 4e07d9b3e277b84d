SELECT c.oid,
       n.nspname AS schema,
       pg_catalog.encode(pg_catalog.convert_to(c.relname, encoding.name), 'hex') AS name_hex,
       s.seqincrement AS increment,
       tn.nspname AS owning_schema,
       t.relname AS owning_table,
       pg_catalog.encode(pg_catalog.convert_to(a.attname, encoding.name), 'hex') AS owning_column_hex,
       (SELECT coalesce(pg_catalog.json_agg(un.nspname || '.' || u.relname), '[]')
        FROM (SELECT f.adrelid AS oid
              FROM pg_catalog.pg_depend AS w
              JOIN pg_catalog.pg_attrdef AS f ON f.oid = w.objid
              WHERE w.classid = 'pg_catalog.pg_attrdef'::regclass
                AND w.refclassid = 'pg_catalog.pg_class'::regclass
                AND w.refobjid = c.oid
              UNION
              SELECT t.oid) AS x
        JOIN pg_catalog.pg_class AS u ON u.oid = x.oid
        JOIN pg_catalog.pg_namespace AS un ON un.oid = u.relnamespace) AS using_tables,
       coalesce(pg_catalog.has_schema_privilege(n.oid, 'USAGE'), true) AS may_use_schema,
       coalesce(pg_catalog.has_sequence_privilege(c.oid, 'SELECT'), true) AS may_select,
       c.relpersistence = 'u' AND pg_catalog.pg_is_in_recovery() AS is_only_on_primary
FROM pg_catalog.pg_class AS c
JOIN pg_catalog.pg_namespace AS n ON n.oid = c.relnamespace
JOIN pg_catalog.pg_sequence AS s ON s.seqrelid = c.oid
CROSS JOIN (
    SELECT CASE pg_catalog.getdatabaseencoding() WHEN 'SQL_ASCII' THEN 'SQL_ASCII' ELSE 'UTF8' END
) AS encoding(name)
-- This dependency leads to the column that owns the sequence.
LEFT JOIN pg_catalog.pg_depend AS d
       ON d.classid = 'pg_catalog.pg_class'::regclass AND d.objid = c.oid AND d.objsubid = 0
      AND d.refclassid = 'pg_catalog.pg_class'::regclass AND d.deptype IN ('a', 'i')
LEFT JOIN pg_catalog.pg_class AS t ON t.oid = d.refobjid
LEFT JOIN pg_catalog.pg_namespace AS tn ON tn.oid = t.relnamespace
LEFT JOIN pg_catalog.pg_attribute AS a ON a.attrelid = t.oid AND a.attnum = d.refobjsubid
WHERE c.relkind = 'S'
  AND c.relpersistence <> 't'
  AND NOT starts_with(n.nspname, 'holdfast_restore_')
  -- A sequence of an extension counts only if it is readable and belongs to the configuration of the extension.
  AND (NOT EXISTS (
           SELECT FROM pg_catalog.pg_depend AS e
           WHERE e.classid = 'pg_catalog.pg_class'::regclass AND e.objid = c.oid AND e.deptype = 'e')
       OR pg_catalog.has_schema_privilege(n.oid, 'USAGE')
          AND pg_catalog.has_sequence_privilege(c.oid, 'SELECT')
          AND EXISTS (
              SELECT FROM pg_catalog.pg_extension AS x
              WHERE c.oid = ANY (x.extconfig) OR t.oid = ANY (x.extconfig)))
ORDER BY c.oid
