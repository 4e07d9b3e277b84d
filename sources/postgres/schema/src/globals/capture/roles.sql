SELECT r.rolname AS name,
       r.rolsuper AS superuser,
       r.rolinherit AS inherit,
       r.rolcreaterole AS create_role,
       r.rolcreatedb AS create_database,
       r.rolcanlogin AS login,
       r.rolreplication AS replication,
       r.rolbypassrls AS bypass_rls,
       r.rolconnlimit AS connection_limit,
       {password} AS password,
       r.rolvaliduntil AS valid_until,
       shobj_description(r.oid, 'pg_authid') AS comment,
       array_to_json(s.setconfig) AS settings
FROM pg_catalog.{table} AS r
LEFT JOIN pg_catalog.pg_db_role_setting AS s ON s.setrole = r.oid AND s.setdatabase = 0
WHERE r.rolname !~ '^pg_'
ORDER BY r.rolname COLLATE "C"
