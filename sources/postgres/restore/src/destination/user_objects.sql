SELECT o.class, o.oid, o.place
FROM (
    {catalogs}
    UNION ALL
    SELECT 'pg_catalog.pg_subscription'::pg_catalog.regclass, s.oid, 0
    FROM pg_catalog.pg_subscription AS s
    JOIN pg_catalog.pg_database AS d ON d.oid = s.subdbid
    WHERE d.datname = pg_catalog.current_database()
) AS o
WHERE NOT (o.class = 'pg_catalog.pg_namespace'::pg_catalog.regclass AND o.oid = pg_catalog.to_regnamespace('public'))
  AND NOT EXISTS (SELECT FROM pg_catalog.pg_depend AS e
                  WHERE e.classid = o.class AND e.objid = o.oid AND e.deptype = 'e')
  AND NOT EXISTS (
      SELECT FROM pg_catalog.pg_namespace AS n
      WHERE n.nspname ~ '^pg_(toast|temp|toast_temp)(_|$)'
        AND (o.oid = n.oid
             OR EXISTS (SELECT FROM pg_catalog.pg_class AS c WHERE c.oid = o.oid AND c.relnamespace = n.oid)
             OR EXISTS (SELECT FROM pg_catalog.pg_type AS t WHERE t.oid = o.oid AND t.typnamespace = n.oid)))
