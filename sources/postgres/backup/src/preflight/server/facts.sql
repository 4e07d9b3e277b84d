WITH settings AS MATERIALIZED (
    SELECT name, setting
    FROM pg_catalog.pg_settings
)
SELECT
    pg_catalog.current_setting('wal_level') AS wal_level,
    r.rolreplication
        OR r.rolsuper
        OR coalesce(
            (
                SELECT pg_catalog.pg_has_role(m.oid, 'USAGE')
                FROM pg_catalog.pg_roles m
                WHERE m.rolname = 'rds_replication'
            ),
            false
        ) AS may_replicate,
    pg_catalog.current_setting('max_replication_slots')::int8 AS max_slots,
    (SELECT count(*) FROM pg_catalog.pg_replication_slots) AS used_slots,
    pg_catalog.current_setting('max_wal_senders')::int8 AS max_senders,
    (SELECT count(*) FROM pg_catalog.pg_stat_replication) AS used_senders,
    (SELECT setting::int8 FROM settings WHERE name = 'max_slot_wal_keep_size') AS slot_keep_size,
    coalesce(
        (SELECT setting::int8 FROM settings WHERE name = 'idle_replication_slot_timeout'), 0
    ) AS idle_slot_timeout,
    coalesce(
        (SELECT setting::int8 FROM settings WHERE name = 'old_snapshot_threshold'), -1
    ) AS old_snapshot_threshold,
    pg_catalog.current_setting('effective_wal_level', true) IS NOT NULL AS raises_wal_level
FROM pg_catalog.pg_roles r
WHERE r.rolname = current_user
