-- Prints the retained WAL in bytes, and the seconds of the backup's oldest transaction with a snapshot.
SELECT (SELECT greatest(max(pg_current_wal_lsn() - restart_lsn), 0)
        FROM pg_replication_slots
        WHERE database = current_database()),
       (SELECT coalesce(extract(epoch FROM max(clock_timestamp() - xact_start)), 0)
        FROM pg_stat_activity
        WHERE datname = current_database()
          AND backend_xmin IS NOT NULL
          AND backend_type IN ('client backend', 'walsender')
          AND application_name <> current_setting('application_name'))
\watch 0.1
