SELECT (
    pg_catalog.pg_copy_logical_replication_slot(
        $1::text::name, ('holdfast_exact_' || pg_catalog.pg_backend_pid())::name, true
    )
).slot_name::text
WHERE pg_catalog.current_setting('max_replication_slots')::int8 > 3 + (SELECT count(*) FROM pg_catalog.pg_replication_slots)
  AND pg_catalog.current_setting('temp_file_limit') = '-1'
  AND NOT pg_catalog.pg_is_in_recovery()
