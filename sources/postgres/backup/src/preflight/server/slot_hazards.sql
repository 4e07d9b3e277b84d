SELECT
    EXISTS (
        SELECT
        FROM pg_catalog.pg_stat_get_activity(NULL) a
        WHERE a.application_name LIKE 'Patroni%'
    ) AS has_patroni,
    ARRAY(
        SELECT s.slot_name::text
        FROM pg_catalog.pg_replication_slots s
        WHERE pg_catalog.starts_with(s.slot_name::text, $1)
          AND NOT s.temporary
          AND pg_catalog.to_jsonb(s) ->> 'synced' IS DISTINCT FROM 'true'
        ORDER BY 1
    ) AS slots
