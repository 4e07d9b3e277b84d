SELECT
    pg_catalog.current_setting('max_connections')::int8
        - CASE
            WHEN r.rolsuper THEN 0
            ELSE pg_catalog.current_setting('superuser_reserved_connections')::int8
        END
        - coalesce(pg_catalog.current_setting('reserved_connections', true)::int8, 0)
        - {clients} AS free,
    r.rolconnlimit::int8 AS role_limit,
    (
        SELECT count(*)
        FROM pg_catalog.pg_stat_get_activity(NULL) a
        WHERE a.usesysid = r.oid AND a.backend_type = 'client backend'
    ) AS role_connections
FROM pg_catalog.pg_roles r
WHERE r.rolname = current_user
