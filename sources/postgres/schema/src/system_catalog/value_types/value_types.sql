SELECT t.oid,
       pg_catalog.format_type(t.oid, NULL) AS name,
       t.typtype AS kind,
       t.typdelim AS delimiter,
       t.typsend <> 0 AS has_send_function,
       coalesce((SELECT prosrc FROM pg_catalog.pg_proc WHERE oid = t.typoutput AND probin IS NULL), '')
           AS output_function,
       coalesce((SELECT prosrc FROM pg_catalog.pg_proc WHERE oid = t.typsend AND probin IS NULL), '')
           AS send_function,
       CASE t.typtype
           WHEN 'd' THEN ARRAY[t.typbasetype]
           WHEN 'r' THEN ARRAY(SELECT rngsubtype FROM pg_catalog.pg_range WHERE rngtypid = t.oid)
           WHEN 'm' THEN ARRAY(SELECT rngtypid FROM pg_catalog.pg_range WHERE rngmultitypid = t.oid)
           WHEN 'c' THEN ARRAY(
               SELECT atttypid
               FROM pg_catalog.pg_attribute
               WHERE attrelid = t.typrelid AND attnum > 0 AND NOT attisdropped
               ORDER BY attnum)
           ELSE ARRAY[t.typelem]
       END AS parts
FROM pg_catalog.pg_type t
WHERE t.oid IN (SELECT oid FROM used)
