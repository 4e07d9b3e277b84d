COALESCE(
    (SELECT substr(x.setting, 13)
     FROM pg_catalog.pg_db_role_setting AS s, unnest(s.setconfig) AS x(setting)
     WHERE starts_with(x.setting, 'search_path=')
       AND s.setdatabase IN (0, d.oid)
       AND s.setrole IN (0, (SELECT oid FROM pg_catalog.pg_roles WHERE rolname = session_user))
     ORDER BY s.setrole = 0, s.setdatabase = 0
     LIMIT 1),
    (SELECT reset_val FROM pg_catalog.pg_settings WHERE name = 'search_path'))
