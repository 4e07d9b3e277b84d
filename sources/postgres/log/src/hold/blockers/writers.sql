SELECT l.transactionid::text::int8 AS xid,
       l.pid,
       CASE WHEN l.pid IS NULL
           THEN coalesce(
               (SELECT 'gid ' || p.gid || ', since ' || p.prepared::text
                FROM pg_catalog.pg_prepared_xacts p
                WHERE p.transaction = l.transactionid),
               'in commit')
           ELSE 'role ' || coalesce(a.usename::text, '?')
               || ', database ' || coalesce(a.datname::text, '?')
               || coalesce(', from ' || host(a.client_addr), '')
               -- A role without pg_read_all_stats sees these only of its own sessions.
               || coalesce(', ' || a.state, '')
               || coalesce(', transaction open since ' || pg_catalog.date_trunc('second', a.xact_start)::text, '')
       END AS description
FROM pg_catalog.pg_locks l
LEFT JOIN pg_catalog.pg_stat_activity a ON a.pid = l.pid
WHERE l.locktype = 'transactionid'
  AND l.mode = 'ExclusiveLock'
  AND l.granted
  AND l.pid IS DISTINCT FROM pg_catalog.pg_backend_pid()
ORDER BY 1
