WITH RECURSIVE used(class, id) AS (
    SELECT 'pg_catalog.pg_rewrite'::pg_catalog.regclass::pg_catalog.oid, r.oid
    FROM pg_catalog.pg_rewrite AS r
    WHERE r.ev_class = {view}
    UNION
    SELECT x.class, x.id
    FROM used AS u
    JOIN pg_catalog.pg_depend AS d ON d.classid = u.class AND d.objid = u.id
    CROSS JOIN LATERAL (
        SELECT d.refclassid, d.refobjid
        WHERE d.refclassid IN ('pg_catalog.pg_proc'::pg_catalog.regclass,
                               'pg_catalog.pg_operator'::pg_catalog.regclass)
        UNION ALL
        SELECT 'pg_catalog.pg_rewrite'::pg_catalog.regclass, r.oid
        FROM pg_catalog.pg_rewrite AS r
        JOIN pg_catalog.pg_class AS c ON c.oid = r.ev_class AND c.relkind = 'v'
        WHERE d.refclassid = 'pg_catalog.pg_class'::pg_catalog.regclass AND r.ev_class = d.refobjid
    ) AS x(class, id)
    WHERE x.id >= 16384
)
SELECT n.nspname AS view_schema, c.relname AS view_name, NULL AS function, c.oid <> {view} AS is_other
FROM used AS u
JOIN pg_catalog.pg_rewrite AS r ON u.class = 'pg_catalog.pg_rewrite'::pg_catalog.regclass AND r.oid = u.id
JOIN pg_catalog.pg_class AS c ON c.oid = r.ev_class
JOIN pg_catalog.pg_namespace AS n ON n.oid = c.relnamespace
UNION ALL
SELECT NULL, NULL, i.identity, true
FROM used AS u
JOIN pg_catalog.pg_proc AS p ON u.class = 'pg_catalog.pg_proc'::pg_catalog.regclass AND p.oid = u.id
CROSS JOIN LATERAL pg_catalog.pg_identify_object(u.class, u.id, 0) AS i
WHERE p.prokind = 'f' AND pg_catalog.pg_has_role(p.proowner, 'USAGE')
  AND NOT EXISTS (SELECT FROM pg_catalog.unnest(p.proconfig) AS s(setting)
                  WHERE pg_catalog.starts_with(s.setting, 'search_path='))
ORDER BY is_other
