SELECT r.rolname AS role,
       p.parname AS parameter,
       x.privilege_type AS privilege,
       bool_or(x.is_grantable) AS is_grantable
FROM pg_catalog.pg_parameter_acl AS p, aclexplode(p.paracl) AS x
JOIN pg_catalog.pg_roles AS r ON r.oid = x.grantee
WHERE NOT r.rolsuper
GROUP BY 1, 2, 3
ORDER BY 2, 3
