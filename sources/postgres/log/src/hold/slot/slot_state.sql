SELECT s.database::text AS database,
       s.plugin::text AS plugin,
       s.active_pid,
       s.restart_lsn::text AS restart_lsn,
       s.confirmed_flush_lsn::text AS confirmed_flush_lsn,
       pg_catalog.pg_wal_lsn_diff(
           CASE WHEN pg_catalog.pg_is_in_recovery()
               THEN pg_catalog.pg_last_wal_replay_lsn()
               ELSE pg_catalog.pg_current_wal_lsn()
           END,
           s.restart_lsn)::int8 AS retained_bytes,
       s.safe_wal_size,
       s.wal_status,
       {invalidated} AS invalidation_reason,
       coalesce(pg_catalog.age(s.catalog_xmin), 0) AS catalog_age,
       coalesce((SELECT max(pg_catalog.age(a.backend_xmin)) FROM pg_catalog.pg_stat_activity a), 0)
           AS oldest_snapshot_age
FROM pg_catalog.pg_replication_slots s
WHERE s.slot_name = $1
