foreign_object AS (
    SELECT classid, objid FROM pg_depend WHERE deptype = 'e' AND refobjid IN (TABLE foreign_extension)
    UNION ALL SELECT tableoid, oid FROM (
        SELECT tableoid, oid, relowner FROM pg_class UNION ALL SELECT tableoid, oid, proowner FROM pg_proc
        UNION ALL SELECT tableoid, oid, oprowner FROM pg_operator) AS o (tableoid, oid, owner)
    WHERE oid >= 16384 AND NOT pg_has_role(owner, 'USAGE')
      AND (tableoid, oid) NOT IN (SELECT classid, objid FROM pg_depend WHERE deptype = 'e')
), foreign_part AS (
    TABLE foreign_object
    UNION ALL SELECT classid, objid FROM pg_depend
    WHERE deptype IN ('a', 'i') AND (refclassid, refobjid) IN (TABLE foreign_object)
)
SELECT concat(pg_describe_object(classid, objid, objsubid), ' uses ',
              pg_describe_object(refclassid, refobjid, 0)) AS fact
FROM pg_depend WHERE objid >= 16384 AND deptype = 'n' AND refclassid IN ('pg_operator'::regclass, 'pg_proc'::regclass)
  AND classid NOT IN ('pg_event_trigger'::regclass, 'pg_trigger'::regclass)
  AND (classid, objid) NOT IN (TABLE foreign_part)
UNION SELECT pg_describe_object(tableoid, oid, 0) FROM pg_constraint
WHERE contype = 'f' AND (tableoid, oid) NOT IN (TABLE foreign_part)
UNION SELECT concat('schema ', nspname) FROM pg_namespace WHERE nspname = 'public'
UNION SELECT concat('table ', c.oid::regclass, ' with the columns ',
             array_agg(attname ORDER BY attnum) FILTER (WHERE attnum > 0))
FROM pg_class c JOIN pg_attribute ON attrelid = c.oid
WHERE relkind = 'r' AND c.oid >= 16384 AND relnamespace::regnamespace::text !~ '^(pg_|holdfast_)' AND NOT attisdropped
  AND (c.tableoid, c.oid) NOT IN (TABLE foreign_part)
GROUP BY c.oid HAVING max(attinhcount) = 0
