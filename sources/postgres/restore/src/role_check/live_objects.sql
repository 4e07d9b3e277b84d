SELECT o.kind, o.schema, o.name, o.reference, pg_get_userbyid(o.owner) AS owner,
       o.has_row_security, g.grantees, g.privileges, o.forces_row_security
FROM (
    SELECT 'n'::text AS kind, ''::text AS schema, nspname::text AS name, oid::regnamespace::text AS reference,
        nspowner AS owner, false AS has_row_security, false AS forces_row_security,
        COALESCE(nspacl, acldefault('n', nspowner)) AS acl
    FROM pg_namespace WHERE nspname !~ '^pg_'
    UNION ALL
    SELECT CASE c.relkind WHEN 'S' THEN 's' ELSE 'r' END, n.nspname, c.relname, c.oid::regclass::text,
        c.relowner, c.relrowsecurity, c.relforcerowsecurity,
        COALESCE(c.relacl, acldefault(CASE c.relkind WHEN 'S' THEN 's' ELSE 'r' END::"char", c.relowner))
    FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace
    WHERE c.oid >= 16384 AND c.relkind IN ('r', 'p', 'v', 'm', 'f', 'S') AND c.relpersistence <> 't'
    UNION ALL
    SELECT 'f', n.nspname, p.proname || '(' || oidvectortypes(p.proargtypes) || ')', p.oid::regprocedure::text,
        p.proowner, false, false, COALESCE(p.proacl, acldefault('f', p.proowner))
    FROM pg_proc p JOIN pg_namespace n ON n.oid = p.pronamespace
    WHERE p.oid >= 16384 AND p.prorettype NOT IN ('trigger'::regtype, 'event_trigger'::regtype)
) AS o, LATERAL (
    SELECT json_agg(CASE x.grantee WHEN 0 THEN '' ELSE pg_get_userbyid(x.grantee) END) AS grantees,
        json_agg(x.privilege_type) AS privileges
    FROM aclexplode(o.acl) AS x
) AS g
