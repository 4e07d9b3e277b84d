-- Counts the sessions that the limits of the server, the role and the database apply to. WAL senders count too.
SELECT
    {usable} AS usable,
    {clients} AS clients,
    r.rolsuper AS is_superuser,
    r.rolconnlimit::pg_catalog.int8 AS role_limit,
    d.datconnlimit::pg_catalog.int8 AS database_limit,
    s.*
FROM pg_catalog.pg_roles r, pg_catalog.pg_database d, LATERAL (
    SELECT
        count(*) FILTER (WHERE a.usesysid = r.oid) AS role_sessions,
        count(*) FILTER (WHERE a.usesysid = r.oid AND NOT is_own) AS role_applications,
        count(*) FILTER (WHERE a.datid = d.oid) AS database_sessions,
        count(*) FILTER (WHERE a.datid = d.oid AND NOT is_own) AS database_applications
    FROM pg_catalog.pg_stat_get_activity(NULL) a, LATERAL (
        SELECT a.application_name ~ '^holdfast' OR pg_catalog.starts_with(
            a.application_name, pg_catalog.split_part(pg_catalog.current_setting('application_name'), '-point', 1)
        ) AS is_own
    ) own
    WHERE a.usesysid IS NOT NULL AND a.datid IS NOT NULL
      AND coalesce(a.backend_type, 'client backend') IN ('client backend', 'walsender')
) s
WHERE r.rolname = session_user AND d.datname = pg_catalog.current_database()
