SELECT
    pg_catalog.current_setting('max_connections')::int8 AS max_connections,
    pg_catalog.current_setting('superuser_reserved_connections')::int8
        + coalesce(pg_catalog.current_setting('reserved_connections', true)::int8, 0) AS reserved,
    {clients}
        - (
            SELECT count(*)
            FROM pg_catalog.pg_stat_get_activity(NULL) a
            WHERE a.application_name = pg_catalog.current_setting('application_name')
              AND a.backend_type = 'client backend'
        ) AS clients,
    (
        SELECT CASE WHEN rolsuper THEN -1 ELSE rolconnlimit END::int8
        FROM pg_catalog.pg_roles
        WHERE rolname = session_user
    ) AS role_limit,
    pg_catalog.current_setting('max_replication_slots')::int8 AS slots,
    (SELECT count(*) FROM pg_catalog.pg_replication_slots WHERE NOT temporary) AS used_slots,
    pg_catalog.current_setting('max_wal_senders')::int8 AS senders,
    (
        SELECT count(*)
        FROM pg_catalog.pg_stat_replication
        WHERE application_name <> pg_catalog.current_setting('application_name')
    ) AS used_senders,
    pg_catalog.current_setting('max_slot_wal_keep_size') <> '-1' AS limits_slots
