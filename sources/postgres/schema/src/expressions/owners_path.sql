pg_catalog.replace(
    COALESCE(
        (SELECT pg_catalog.substr(x.setting, 13)
         FROM pg_catalog.pg_db_role_setting AS s, pg_catalog.unnest(s.setconfig) AS x(setting)
         WHERE pg_catalog.starts_with(x.setting, 'search_path=')
           AND s.setrole IN (0, t.owner)
           AND s.setdatabase IN (
               0, (SELECT oid FROM pg_catalog.pg_database WHERE datname = pg_catalog.current_database()))
         ORDER BY s.setrole = 0, s.setdatabase = 0
         LIMIT 1),
        -- If the current role has settings, reset_val may come from them, and they do not apply to the owner.
        (SELECT CASE WHEN EXISTS (
                    SELECT FROM pg_catalog.pg_db_role_setting AS s, pg_catalog.pg_roles AS r
                    WHERE r.rolname = current_user AND s.setrole = r.oid
                ) THEN boot_val ELSE reset_val END
         FROM pg_catalog.pg_settings
         WHERE name = 'search_path')),
    '"$user"',
    pg_catalog.quote_ident(pg_catalog.pg_get_userbyid(t.owner)))
