SELECT
    s.slot_name::text AS slot,
    s.safe_wal_size AS safe_bytes,
    pg_catalog.pg_wal_lsn_diff(pg_catalog.pg_current_wal_lsn(), s.restart_lsn)::int8 AS retained_bytes
FROM pg_catalog.pg_replication_slots s
WHERE pg_catalog.starts_with(s.slot_name::text, $1)
  AND s.restart_lsn IS NOT NULL
  AND NOT pg_catalog.pg_is_in_recovery()
ORDER BY s.restart_lsn
LIMIT 1
