SELECT g.rolname AS group_name,
       u.rolname AS member_name,
       bool_or(m.admin_option) AS admin_option,
       {inherit_option} AS inherit_option,
       {set_option} AS set_option
FROM pg_catalog.pg_auth_members AS m
JOIN pg_catalog.pg_roles AS g ON g.oid = m.roleid
JOIN pg_catalog.pg_roles AS u ON u.oid = m.member
WHERE u.rolname !~ '^pg_'
GROUP BY 1, 2
ORDER BY 1, 2
