WITH lock AS MATERIALIZED (
    SELECT *
    FROM pg_catalog.pg_locks
    WHERE locktype IN ('virtualxid', 'object', 'advisory')
), awaited AS (
    SELECT holder.pid, waiter.waitstart < pg_catalog.clock_timestamp() - '400 ms'::interval AS is_long
    FROM lock waiter
    JOIN lock holder ON holder.virtualxid = waiter.virtualxid AND holder.granted AND NOT waiter.granted
    WHERE holder.pid IS NOT NULL
)
SELECT
    ARRAY(
        SELECT objid
        FROM lock
        WHERE locktype = 'object'
          AND classid = 'pg_catalog.pg_database'::pg_catalog.regclass
          AND mode IN ('ShareLock', 'AccessExclusiveLock')
    ) AS wanted,
    ARRAY(SELECT pid FROM awaited) AS awaited,
    ARRAY(SELECT pid FROM awaited WHERE is_long) AS long_awaited,
    ARRAY(
        SELECT database
        FROM lock
        WHERE locktype = 'advisory'
          AND objsubid = 2
          AND ((classid, objid) = {backup_key} OR (classid, objid) = {hurry_key} AND mode = 'ExclusiveLock')
    ) AS urged
