SELECT d.datname::text AS name, s.slot_name::text AS slot, s.plugin::text AS plugin
FROM pg_catalog.pg_database AS d
LEFT JOIN pg_catalog.pg_replication_slots AS s
    ON s.datoid = d.oid
    AND pg_catalog.starts_with(s.slot_name::text, 'holdfast_')
    AND NOT s.temporary
    AND s.wal_status <> 'lost'
    AND s.confirmed_flush_lsn <= $2::text::pg_catalog.pg_lsn
WHERE d.oid = $1
  AND d.datallowconn
  AND d.datconnlimit <> -2
  AND ($3::int8 IS NULL OR $3 = (SELECT system_identifier FROM pg_catalog.pg_control_system()))
ORDER BY s.confirmed_flush_lsn DESC
LIMIT 1
