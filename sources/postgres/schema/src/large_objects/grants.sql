SELECT CASE x.grantee WHEN 0 THEN NULL ELSE pg_get_userbyid(x.grantee) END AS grantee,
       x.privilege_type AS privilege,
       x.is_grantable
FROM pg_catalog.pg_largeobject_metadata AS m, aclexplode(m.lomacl) AS x
WHERE m.oid = {oid}
ORDER BY 1, 2, 3
