SELECT a.attnum,
       a.atttypid AS type_oid,
       a.atttypmod AS typmod,
       -- This function bypasses the snapshot, and so returns the current name.
       coalesce(
           (pg_catalog.pg_identify_object_as_address('pg_catalog.pg_class'::pg_catalog.regclass, a.attrelid, a.attnum))
               .object_names[3] = a.attname::text,
           false) AS has_kept_name,
       pg_catalog.convert_to(
           a.attname,
           CASE pg_catalog.getdatabaseencoding() WHEN 'SQL_ASCII' THEN 'SQL_ASCII' ELSE 'UTF8' END
       ) AS name
FROM pg_catalog.pg_attribute a
WHERE a.attrelid = $1 AND a.attnum > 0 AND NOT a.attisdropped AND a.attgenerated = ''
ORDER BY a.attnum
