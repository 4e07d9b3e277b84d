SELECT
    m.usename::text AS role,
    m.srvname::text AS server
FROM pg_catalog.pg_user_mappings m
JOIN pg_catalog.pg_foreign_server s ON s.oid = m.srvid
WHERE m.umoptions IS NULL
  AND NOT CASE
      WHEN m.umuser = 0 THEN pg_catalog.pg_has_role(s.srvowner, 'USAGE')
      ELSE m.usename = current_user AND pg_catalog.has_server_privilege(s.oid, 'USAGE')
  END
ORDER BY 2, 1
