SELECT DISTINCT
    CASE
        WHEN v.oid IS NULL THEN d.classid
        ELSE 'pg_catalog.pg_class'::pg_catalog.regclass::oid
    END AS catalog,
    coalesce(v.oid, d.objid) AS object
FROM pg_catalog.pg_depend d
LEFT JOIN pg_catalog.pg_rewrite r
    ON d.classid = 'pg_catalog.pg_rewrite'::pg_catalog.regclass AND r.oid = d.objid
LEFT JOIN pg_catalog.pg_class v ON v.oid = r.ev_class AND v.relkind IN ('v', 'm')
WHERE d.deptype = 'n'
  AND (
      d.refclassid = 'pg_catalog.pg_class'::pg_catalog.regclass AND d.refobjid = ANY ($1)
          OR d.refclassid = 'pg_catalog.pg_type'::pg_catalog.regclass
              AND d.refobjid IN (
                  SELECT t.oid
                  FROM pg_catalog.pg_type t
                  WHERE t.typrelid = ANY ($1)
                  UNION ALL
                  SELECT t.typarray
                  FROM pg_catalog.pg_type t
                  WHERE t.typrelid = ANY ($1)
              )
  )
ORDER BY 1, 2
