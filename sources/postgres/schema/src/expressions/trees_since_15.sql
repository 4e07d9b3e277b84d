UNION ALL
SELECT 'pg_catalog.pg_class'::pg_catalog.regclass, c.oid, c.relowner,
       p.prqual::text
FROM pg_catalog.pg_publication_rel AS p
JOIN pg_catalog.pg_class AS c ON c.oid = p.prrelid
WHERE d.classid = 'pg_catalog.pg_publication_rel'::pg_catalog.regclass AND p.oid = d.objid
