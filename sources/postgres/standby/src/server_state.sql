SELECT extract(epoch FROM pg_catalog.now())::int8 AS now_seconds,
       (1000 * extract(epoch FROM pg_catalog.now() - pg_catalog.pg_postmaster_start_time()))::int8 AS uptime_millis,
       EXISTS (SELECT FROM pg_catalog.pg_database WHERE datname = $1::text) AS has_named_database,
       EXISTS (SELECT FROM pg_catalog.pg_database WHERE datname = $2::text) AS has_loaded_database
