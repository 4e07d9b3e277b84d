SELECT
    (extract(epoch FROM pg_catalog.transaction_timestamp()) * 1000000)::pg_catalog.int8 AS now_micros,
    pg_catalog.pg_current_wal_insert_lsn()::pg_catalog.text AS wal_end,
    pg_catalog.pg_current_snapshot()::pg_catalog.text AS snapshot,
    (SELECT count(*) FROM pg_catalog.pg_get_replication_slots()) AS slots,
    coalesce(
        pg_catalog.current_setting('idle_replication_slot_timeout', true), '0'
    ) <> '0' AS invalidates_idle_slots,
    ARRAY(
        SELECT objid
        FROM pg_catalog.pg_locks
        WHERE locktype = 'object'
          AND classid = 'pg_catalog.pg_database'::pg_catalog.regclass
          AND mode IN ('ShareLock', 'AccessExclusiveLock')
    ) AS wanted_databases,
    ({usable})::pg_catalog.int8 AS usable_connections,
    {clients} AS clients
