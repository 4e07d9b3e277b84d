SELECT r.rolname AS role,
       lower(split_part(x.setting, '=', 1)) AS name,
       substr(x.setting, strpos(x.setting, '=') + 1) AS value,
       r.rolname = session_user AS is_of_session_role
FROM pg_catalog.pg_db_role_setting AS s
CROSS JOIN unnest(s.setconfig) AS x(setting)
LEFT JOIN pg_catalog.pg_roles AS r ON r.oid = s.setrole
WHERE s.setdatabase IN (0, (SELECT oid FROM pg_catalog.pg_database WHERE datname = current_database()))
ORDER BY s.setdatabase <> 0, name
