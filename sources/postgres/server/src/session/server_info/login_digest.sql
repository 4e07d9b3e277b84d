pg_catalog.hashtextextended(
    pg_catalog.concat(
        pg_catalog.encode(pg_catalog.timestamptz_send(pg_catalog.pg_conf_load_time()), 'hex'),
        (SELECT pg_catalog.concat(rolname, rolsuper)
         FROM pg_catalog.pg_roles
         WHERE rolname OPERATOR(pg_catalog.=) session_user),
        (SELECT pg_catalog.sum(pg_catalog.hashtextextended(s.xmin::pg_catalog.text, 0))
         FROM pg_catalog.pg_db_role_setting AS s
         WHERE NOT EXISTS (
             SELECT FROM pg_catalog.pg_database AS d
             WHERE d.oid OPERATOR(pg_catalog.=) s.setdatabase
               AND d.datname OPERATOR(pg_catalog.<>) pg_catalog.current_database()))),
    0)
