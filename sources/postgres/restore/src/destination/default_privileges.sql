SELECT pg_catalog.format('%s REVOKE %s FROM %s;', scope, what, grantee) AS revoke_statement,
       pg_catalog.format('%s GRANT %s TO %s%s;', scope, what, grantee,
                         CASE WHEN is_grantable THEN ' WITH GRANT OPTION' END) AS grant_statement
FROM (
    SELECT pg_catalog.format('ALTER DEFAULT PRIVILEGES FOR ROLE %I', CURRENT_USER)
               || COALESCE(' IN SCHEMA ' || NULLIF(d.defaclnamespace, 0)::pg_catalog.regnamespace::pg_catalog.text, '')
               AS scope,
           x.privilege_type || ' ON ' || CASE d.defaclobjtype
               WHEN 'r' THEN 'TABLES' WHEN 'S' THEN 'SEQUENCES' WHEN 'f' THEN 'FUNCTIONS' WHEN 'T' THEN 'TYPES'
               ELSE 'SCHEMAS'
           END AS what,
           CASE x.grantee WHEN 0 THEN 'PUBLIC' ELSE x.grantee::pg_catalog.regrole::pg_catalog.text END AS grantee,
           x.is_grantable
    FROM pg_catalog.pg_default_acl d, pg_catalog.aclexplode(d.defaclacl) x
    WHERE pg_catalog.pg_get_userbyid(d.defaclrole) = CURRENT_USER AND d.defaclobjtype IN ('r', 'S', 'f', 'T', 'n')
      AND (d.defaclnamespace <> 0
           OR x.grantee <> d.defaclrole AND (x.grantee <> 0 OR d.defaclobjtype NOT IN ('f', 'T')))
) AS granted
