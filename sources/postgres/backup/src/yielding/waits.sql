WITH lock AS MATERIALIZED (
    SELECT *
    FROM pg_catalog.pg_locks
    WHERE NOT granted OR locktype = 'object'
)
SELECT
    d.datname::text AS database,
    l.pid AS waiter_pid,
    l.relation AS relation,
    b.pid AS holder_pid,
    a.application_name AS holder_application,
    coalesce(
        pg_catalog.date_part('epoch', pg_catalog.clock_timestamp() - l.waitstart), 0
    ) AS waited_seconds,
    (SELECT application_name FROM pg_catalog.pg_stat_get_activity(l.pid)) AS waiter_application,
    pg_catalog.pg_is_in_recovery() AS is_replay
FROM lock l, pg_catalog.unnest(pg_catalog.pg_blocking_pids(l.pid)) AS b(pid),
     pg_catalog.pg_stat_get_activity(b.pid) a
JOIN pg_catalog.pg_database d ON d.oid = a.datid
WHERE NOT l.granted AND l.locktype IN ('relation', 'virtualxid')
UNION ALL
SELECT
    d.datname::text,
    l.pid,
    l.relation,
    b.pid,
    a.application_name,
    coalesce(pg_catalog.date_part('epoch', pg_catalog.clock_timestamp() - l.waitstart), 0),
    (SELECT application_name FROM pg_catalog.pg_stat_get_activity(l.pid)),
    true
FROM lock l
JOIN pg_catalog.pg_locks b ON b.granted AND (b.database, b.relation) = (l.database, l.relation),
pg_catalog.pg_stat_get_activity(b.pid) a
JOIN pg_catalog.pg_database d ON d.oid = a.datid
WHERE pg_catalog.pg_is_in_recovery() AND NOT l.granted AND l.mode = 'AccessExclusiveLock'
UNION ALL
SELECT d.datname::text, l.pid, NULL, NULL, NULL, 0, NULL, false
FROM lock l
JOIN pg_catalog.pg_database d ON d.oid = l.objid
WHERE l.locktype = 'object'
  AND l.classid = 'pg_catalog.pg_database'::pg_catalog.regclass
  AND l.mode IN ('ShareLock', 'AccessExclusiveLock')
  AND l.pid IS NOT NULL
