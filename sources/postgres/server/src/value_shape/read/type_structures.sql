SELECT t.oid,
       CASE WHEN t.typtype = 'b' AND t.typsend = 'pg_catalog.array_send'::pg_catalog.regproc
           THEN 'a'
           ELSE t.typtype
       END AS kind,
       CASE t.typtype
           WHEN 'd' THEN t.typbasetype::pg_catalog.text
           WHEN 'r' THEN (SELECT rngsubtype::pg_catalog.text FROM pg_catalog.pg_range WHERE rngtypid = t.oid)
           WHEN 'm' THEN (SELECT rngtypid::pg_catalog.text FROM pg_catalog.pg_range WHERE rngmultitypid = t.oid)
           WHEN 'c' THEN (
               SELECT pg_catalog.string_agg(a.atttypid::pg_catalog.text, ' ' ORDER BY a.attnum)
               FROM pg_catalog.pg_attribute AS a
               WHERE a.attrelid = t.typrelid AND a.attnum > 0 AND NOT a.attisdropped)
           ELSE t.typelem::pg_catalog.text
       END AS parts,
       (SELECT prosrc FROM pg_catalog.pg_proc WHERE oid = t.typsend) AS send_function
FROM pg_catalog.pg_type AS t
WHERE t.oid IN ({oids})
