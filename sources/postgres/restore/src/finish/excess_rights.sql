-- Compares each copy with its live table, and the sequences of their columns with each other.
WITH relations AS NOT MATERIALIZED (
    SELECT c.oid, n.nspname::text, c.relname::text, pg_catalog.format('%I.%I', n.nspname, c.relname) AS reference,
        c.relowner, c.relrowsecurity, c.relforcerowsecurity,
        COALESCE(c.relacl, pg_catalog.acldefault(CASE c.relkind WHEN 'S' THEN 's' ELSE 'r' END::"char", c.relowner)) AS acl,
        ARRAY(SELECT a.attname FROM pg_catalog.pg_attribute a
              WHERE a.attrelid = c.oid AND a.attnum > 0 AND NOT a.attisdropped) AS columns,
        ARRAY(SELECT ROW(p.polcmd, p.polpermissive, p.polroles, pg_catalog.pg_get_expr(p.polqual, c.oid),
                         pg_catalog.pg_get_expr(p.polwithcheck, c.oid))::text
              FROM pg_catalog.pg_policy p WHERE p.polrelid = c.oid ORDER BY 1) AS policies
    FROM pg_catalog.pg_class c JOIN pg_catalog.pg_namespace n ON n.oid = c.relnamespace
), rights AS NOT MATERIALIZED (
    SELECT r.oid, NULL::name AS attname, x.* FROM relations r, pg_catalog.aclexplode(r.acl) x
    UNION ALL
    SELECT a.attrelid, a.attname, x.* FROM pg_catalog.pg_attribute a, pg_catalog.aclexplode(a.attacl) x
    WHERE NOT a.attisdropped
), sequences AS NOT MATERIALIZED (
    SELECT a.attrelid, a.attname, s.seqrelid
    FROM pg_catalog.pg_depend d JOIN pg_catalog.pg_sequence s ON s.seqrelid = d.objid
    JOIN pg_catalog.pg_attribute a ON a.attrelid = d.refobjid AND a.attnum = d.refobjsubid
    WHERE d.classid = 'pg_catalog.pg_class'::pg_catalog.regclass AND d.refclassid = d.classid
)
SELECT live.nspname || '.' || live.relname AS live_table,
    -- An owner reads everything, unless row security is forced.
    pg_catalog.concat(difference.revocations,
        CASE WHEN (copy.relowner <> live.relowner OR lacks_policies AND live.relforcerowsecurity)
              AND pg_catalog.pg_get_userbyid(copy.relowner) <> CURRENT_USER
        THEN pg_catalog.format('ALTER TABLE %s OWNER TO CURRENT_USER;', copy.reference) END) AS revocations,
    CASE WHEN copy.relowner = live.relowner AND NOT lacks_policies AND copy.columns @> live.columns
    THEN COALESCE(difference.grants, '{}') END AS grants
FROM ROWS FROM (pg_catalog.unnest($1::text[]), pg_catalog.unnest($2::text[]), pg_catalog.unnest($3::text[]),
                pg_catalog.unnest($4::text[])) AS names (copy_schema, copy_name, live_schema, live_name)
JOIN relations copy ON copy.nspname = copy_schema AND copy.relname = copy_name
JOIN relations live ON live.nspname = live_schema AND live.relname = live_name,
LATERAL (SELECT live.relrowsecurity AND (NOT copy.relrowsecurity OR copy.policies <> live.policies
                                         OR live.relforcerowsecurity AND NOT copy.relforcerowsecurity)
) AS row_security (lacks_policies),
LATERAL (
    SELECT pg_catalog.string_agg(pg_catalog.format('REVOKE %s FROM %s CASCADE;', what, whom), '')
               FILTER (WHERE is_copy) AS revocations,
           pg_catalog.array_agg(pg_catalog.format('GRANT %s TO %s%s;', what, whom,
                                                  CASE WHEN is_grantable THEN ' WITH GRANT OPTION' END))
               FILTER (WHERE NOT is_copy) AS grants
    FROM (
        -- The privileges that only one side gives, in the names of the copy.
        SELECT side.is_copy, own.is_grantable,
            pg_catalog.string_agg(pg_catalog.concat(own.privilege_type,
                                                    ' (' || pg_catalog.quote_ident(own.attname) || ')'), ', ')
                || ' ON ' || target.reference AS what,
            CASE own.grantee WHEN 0 THEN 'PUBLIC' ELSE own.grantee::pg_catalog.regrole::text END AS whom
        FROM (SELECT copy.oid, live.oid
              UNION ALL
              SELECT c.seqrelid, l.seqrelid FROM sequences c JOIN sequences l USING (attname)
              WHERE c.attrelid = copy.oid AND l.attrelid = live.oid) AS pair (of_copy, of_live)
        JOIN relations target ON target.oid = of_copy,
        LATERAL (VALUES (true, of_copy, of_live), (false, of_live, of_copy)) AS side (is_copy, one, other),
        LATERAL (SELECT * FROM rights WHERE rights.oid = side.one OFFSET 0) AS own
        WHERE own.grantee <> target.relowner AND (lacks_policies OR NOT EXISTS (
            SELECT FROM rights given
            WHERE given.oid = side.other AND given.grantee IN (own.grantee, 0)
              AND given.privilege_type = own.privilege_type AND given.is_grantable >= own.is_grantable
              AND (given.attname IS NULL OR given.attname = own.attname)
            OFFSET 0))
        GROUP BY side.is_copy, own.is_grantable, own.grantee, target.reference
    ) AS unmatched
) AS difference
