SELECT n.nspname::text || '.' || c.relname::text AS relation,
       l.pid,
       coalesce(a.backend_type || ' of role ' || a.usename::text, a.backend_type, '?')
           || CASE WHEN v.pid IS NULL THEN '' ELSE ', in VACUUM' END
           || coalesce(
               ', transaction open for '
                   || pg_catalog.date_trunc('second', pg_catalog.clock_timestamp() - a.xact_start)::text,
               '') AS description
FROM pg_catalog.pg_locks l
JOIN pg_catalog.pg_database d ON d.oid = l.database AND d.datname = pg_catalog.current_database()
JOIN pg_catalog.pg_class c ON c.oid = l.relation
JOIN pg_catalog.pg_namespace n ON n.oid = c.relnamespace
LEFT JOIN pg_catalog.pg_stat_activity a ON a.pid = l.pid
LEFT JOIN pg_catalog.pg_stat_progress_vacuum v ON v.pid = l.pid AND v.relid = c.oid
WHERE l.locktype = 'relation'
  AND l.granted
  AND l.relation = ANY ($1)
  AND l.pid IS DISTINCT FROM pg_catalog.pg_backend_pid()
  AND l.mode IN (
      'ShareUpdateExclusiveLock', 'ShareLock', 'ShareRowExclusiveLock', 'ExclusiveLock', 'AccessExclusiveLock')
ORDER BY a.xact_start
LIMIT $2
