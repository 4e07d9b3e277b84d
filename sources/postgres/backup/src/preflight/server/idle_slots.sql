SELECT
    slot,
    kept
FROM (
    SELECT
        s.slot_name::text AS slot,
        pg_catalog.pg_wal_lsn_diff(
            CASE
                WHEN pg_catalog.pg_is_in_recovery() THEN pg_catalog.pg_last_wal_replay_lsn()
                ELSE pg_catalog.pg_current_wal_lsn()
            END,
            s.restart_lsn
        )::int8 AS kept
    FROM pg_catalog.pg_replication_slots s
    WHERE NOT s.active
) i
WHERE kept >= $1
ORDER BY slot
