WITH lock AS MATERIALIZED (
    SELECT *
    FROM pg_catalog.pg_locks
    WHERE locktype = 'virtualxid'
)
SELECT
    coalesce(pg_catalog.bool_or(holder.pid = pg_catalog.pg_backend_pid()), false) AS is_guard_awaited,
    coalesce(
        pg_catalog.bool_or(
            holder.pid = s.active_pid
                AND waiter.waitstart < pg_catalog.clock_timestamp() - '400 ms'::interval
        ),
        false
    ) AS is_sender_awaited
FROM lock waiter
JOIN lock holder ON holder.virtualxid = waiter.virtualxid AND holder.granted AND NOT waiter.granted
LEFT JOIN pg_catalog.pg_replication_slots s ON s.slot_name::pg_catalog.text = $1
