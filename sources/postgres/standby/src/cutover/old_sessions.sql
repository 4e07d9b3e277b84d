SELECT pid,
       r.rolname AS role,
       {may_end} AS may_end,
       r.rolsuper AS is_superuser,
       application_name ~ '^holdfast' AS is_holdfast
FROM pg_stat_activity a
JOIN pg_roles r ON r.oid = usesysid
WHERE datid = {database}
  AND pid NOT IN (SELECT pid FROM pg_stat_replication)
  AND application_name <> 'pg_cron scheduler'
