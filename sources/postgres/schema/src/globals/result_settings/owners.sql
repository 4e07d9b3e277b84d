WITH of_extension AS (
    SELECT classid, objid FROM pg_catalog.pg_depend WHERE deptype = 'e'
), computed AS (
    -- These are the relations whose index expressions or generated columns call a function of a user.
    SELECT DISTINCT COALESCE(e.adrelid, d.objid) AS oid
    FROM pg_catalog.pg_depend AS d
    LEFT JOIN pg_catalog.pg_attrdef AS e ON (e.tableoid, e.oid) = (d.classid, d.objid)
    LEFT JOIN pg_catalog.pg_attribute AS a ON (a.attrelid, a.attnum) = (e.adrelid, e.adnum)
    WHERE d.refclassid = 'pg_catalog.pg_proc'::pg_catalog.regclass
      AND d.refobjid >= 16384
      AND (d.classid = 'pg_catalog.pg_class'::pg_catalog.regclass OR a.attgenerated = 's')
      AND NOT EXISTS (SELECT FROM of_extension AS x WHERE (x.classid, x.objid) = (d.refclassid, d.refobjid))
)
SELECT pg_get_userbyid(c.relowner) AS role,
       count(computed.oid) > 0 AS calls_functions,
       COALESCE(json_agg(n.nspname ORDER BY c.oid) FILTER (WHERE c.relkind = 'm'), '[]') AS view_schemas,
       COALESCE(json_agg(c.relname ORDER BY c.oid) FILTER (WHERE c.relkind = 'm'), '[]') AS view_names
FROM pg_catalog.pg_class AS c
JOIN pg_catalog.pg_namespace AS n ON n.oid = c.relnamespace
LEFT JOIN computed ON computed.oid = c.oid
WHERE c.oid >= 16384
  AND c.relpersistence <> 't'
  AND (c.relkind IN ('r', 'm') OR computed.oid IS NOT NULL)
  AND NOT EXISTS (SELECT FROM of_extension AS x WHERE (x.classid, x.objid) = (c.tableoid, c.oid))
GROUP BY c.relowner
ORDER BY count(computed.oid) DESC, count(*) FILTER (WHERE c.relkind = 'r') DESC, 1
