SELECT t.oid,
       t.typsend <> 0 AS has_send_function,
       t.typnamespace = 'pg_catalog'::pg_catalog.regnamespace
           AND t.typtype = 'b' AND t.typname ~ '^reg' AND t.typcategory = 'N' AND t.typlen = 4 AS names_object,
       coalesce(p.parts, '{}') AS parts,
       t.oid = 'pg_catalog.aclitem'::pg_catalog.regtype AS names_role
FROM pg_catalog.pg_type t
LEFT JOIN (SELECT whole, array_agg(oid) AS parts FROM used GROUP BY whole) p ON p.whole = t.oid
WHERE t.oid IN (SELECT oid FROM used)
