CASE WHEN {acl} IS NULL THEN NULL ELSE (
    SELECT COALESCE(json_agg(x.t ORDER BY x.t), '[]')
    FROM (SELECT CASE x.grantee WHEN 0 THEN '' ELSE '+' || pg_get_userbyid(x.grantee) END
                     || E'\n' || x.privilege_type
                     || E'\n' || x.is_grantable AS t
          FROM aclexplode({acl}) AS x) AS x
) END
