WITH mark AS MATERIALIZED (
    SELECT pid, classid::int8 << 32 | objid::int8 AS key
    FROM pg_catalog.pg_locks
    WHERE locktype = 'advisory' AND objsubid = 1 AND mode = 'ShareLock'
), earlier AS (
    -- The high 48 bits name the task. The low 16 bits are the epoch, which may wrap around.
    SELECT pid
    FROM mark
    WHERE key >> 16 = $1::int8 >> 16
      AND (($1 & 65535) - (key & 65535)) & 65535 BETWEEN 1 AND 32767
)
SELECT pg_catalog.pg_terminate_backend(a.pid)
FROM pg_catalog.pg_stat_activity a
WHERE a.usename = session_user
  AND EXISTS (SELECT FROM earlier e WHERE a.pid = e.pid OR a.application_name LIKE '% dump ' || e.pid)
