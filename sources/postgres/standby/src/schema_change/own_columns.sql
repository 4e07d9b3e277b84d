SELECT nspname::text AS schema,
       relname::text AS table_name,
       relfilenode AS file,
       attname::text AS name,
       attnum,
       CASE WHEN pg_catalog.age(a.xmin) <= 0 AND t.typsend::oid <> 0
           THEN pg_catalog.anyarray_send(attmissingval)
       END AS older_value,
       atthasmissing AS has_older_value
FROM pg_catalog.pg_class c
JOIN pg_catalog.pg_namespace n ON n.oid = relnamespace
JOIN pg_catalog.pg_attribute a ON attrelid = c.oid
JOIN pg_catalog.pg_type t ON t.oid = atttypid
WHERE relkind = 'r' AND c.oid >= 16384 AND attnum > 0
