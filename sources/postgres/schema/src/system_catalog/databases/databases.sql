SELECT d.oid,
       d.datname::text AS name,
       pg_catalog.pg_encoding_to_char(d.encoding)::text AS encoding,
       d.datallowconn AS allows_connections,
       d.datistemplate AS is_template,
       coalesce(pg_catalog.has_database_privilege(d.oid, 'CONNECT'), false) AS may_connect,
       coalesce(pg_catalog.has_database_privilege(d.oid, 'CREATE'), false) AS may_create,
       -- On a managed service, only the provider has a superuser.
       coalesce(o.rolsuper, false) AND EXISTS (
           SELECT FROM pg_catalog.pg_settings s
           WHERE split_part(s.name, '.', 1) IN ('rds', 'cloudsql', 'alloydb', 'azure')
       ) AS is_owned_by_provider,
       CASE WHEN NOT d.datallowconn THEN
           pg_catalog.convert_to(pg_catalog.shobj_description(d.oid, 'pg_database'), pg_catalog.getdatabaseencoding())
       END AS comment_if_closed
FROM pg_catalog.pg_database d
LEFT JOIN pg_catalog.pg_roles o ON o.oid = d.datdba
WHERE NOT ({is_dropped})
ORDER BY d.datname
