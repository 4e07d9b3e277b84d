SELECT pg_catalog.current_setting('server_version_num')::pg_catalog.int8 AS version,
       pg_catalog.current_setting('server_encoding') AS server_encoding,
       pg_catalog.current_setting('client_encoding') AS client_encoding,
       pg_catalog.current_database()::pg_catalog.text AS database,
       current_user::pg_catalog.text AS role,
       pg_catalog.pg_backend_pid() AS pid,
       pg_catalog.pg_is_in_recovery() AS in_recovery,
       pg_catalog.current_setting('is_superuser')::pg_catalog.bool AS is_superuser,
       pg_catalog.current_setting('block_size')::pg_catalog.int8 AS block_size,
       pg_catalog.date_part('epoch', pg_catalog.current_setting('deadlock_timeout')::pg_catalog.interval)
           AS deadlock_seconds,
       {login_digest} AS login_digest,
       pg_catalog.current_setting('application_name') AS application_name
