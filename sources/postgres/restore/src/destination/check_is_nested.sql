(c.contypid <> 0 AND EXISTS (
    WITH RECURSIVE holder(oid, is_nested, is_stored) AS (
        SELECT c.contypid, false, false
        UNION
        SELECT t.oid, h.is_nested OR t.typtype <> 'd', h.is_nested AND COALESCE(r.relkind IN ('r', 'p', 'm'), false)
        FROM holder AS h
        JOIN pg_catalog.pg_depend AS d
          ON d.refclassid = 'pg_catalog.pg_type'::pg_catalog.regclass AND d.refobjid = h.oid
        LEFT JOIN pg_catalog.pg_class AS r ON (r.tableoid, r.oid) = (d.classid, d.objid)
        JOIN pg_catalog.pg_type AS t ON t.oid = CASE WHEN d.classid = d.refclassid THEN d.objid ELSE r.reltype END
    )
    SELECT FROM holder WHERE is_stored
))
