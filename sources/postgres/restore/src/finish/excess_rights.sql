-- Compares each copy with its live table. Selects the statements that revoke what only the copy gives.
WITH relations AS NOT MATERIALIZED (
    SELECT c.oid, n.nspname::text, c.relname::text, c.relowner, c.relrowsecurity,
        COALESCE(c.relacl, pg_catalog.acldefault('r', c.relowner)) AS acl,
        ARRAY(SELECT ROW(p.polcmd, p.polpermissive, p.polroles, pg_catalog.pg_get_expr(p.polqual, c.oid),
                         pg_catalog.pg_get_expr(p.polwithcheck, c.oid))::text
              FROM pg_catalog.pg_policy p WHERE p.polrelid = c.oid ORDER BY 1) AS policies
    FROM pg_catalog.pg_class c JOIN pg_catalog.pg_namespace n ON n.oid = c.relnamespace
), rights AS NOT MATERIALIZED (
    SELECT r.oid, NULL::name AS attname, x.* FROM relations r, pg_catalog.aclexplode(r.acl) x
    UNION ALL
    SELECT a.attrelid, a.attname, x.* FROM pg_catalog.pg_attribute a, pg_catalog.aclexplode(a.attacl) x
    WHERE NOT a.attisdropped
)
SELECT live.nspname || '.' || live.relname AS live_table, lacks_policies,
    ARRAY(SELECT pg_catalog.format('REVOKE %s%s ON %I.%I FROM %s CASCADE;', own.privilege_type,
                     ' (' || pg_catalog.quote_ident(own.attname) || ')', copy.nspname, copy.relname,
                     CASE own.grantee WHEN 0 THEN 'PUBLIC' ELSE own.grantee::pg_catalog.regrole::text END)
          FROM rights own
          WHERE own.oid = copy.oid AND own.grantee <> copy.relowner AND (lacks_policies OR NOT EXISTS (
              SELECT FROM rights given
              WHERE given.oid = live.oid AND given.grantee IN (own.grantee, 0)
                AND given.privilege_type = own.privilege_type AND given.is_grantable >= own.is_grantable
                AND (given.attname IS NULL OR given.attname = own.attname)))) AS statements
FROM ROWS FROM (pg_catalog.unnest($1::text[]), pg_catalog.unnest($2::text[]), pg_catalog.unnest($3::text[]),
                pg_catalog.unnest($4::text[])) AS pair (copy_schema, copy_name, live_schema, live_name)
JOIN relations copy ON copy.nspname = copy_schema AND copy.relname = copy_name
JOIN relations live ON live.nspname = live_schema AND live.relname = live_name,
LATERAL (SELECT live.relrowsecurity AND (NOT copy.relrowsecurity OR copy.policies <> live.policies)) AS row_security (lacks_policies)
