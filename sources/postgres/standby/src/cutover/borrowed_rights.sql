-- Selects pairs of statements: one that lets this role write a table as it likes, and one that undoes that.
WITH own AS (
    SELECT oid, oid::regclass AS name, relkind, relrowsecurity AND relforcerowsecurity AS is_forced
    FROM pg_class
    WHERE oid >= 16384 AND relkind IN ('r', 'p') AND relpersistence <> 't' AND pg_has_role(relowner, 'USAGE')
)
SELECT format('ALTER TABLE ONLY %s NO FORCE ROW LEVEL SECURITY;', name) AS borrowing,
    format('ALTER TABLE ONLY %s FORCE ROW LEVEL SECURITY;', name) AS returning
FROM own
WHERE is_forced AND row_security_active(oid)
UNION ALL
SELECT format('GRANT %s ON %s TO CURRENT_USER;', privilege, name),
    -- A revocation also takes the same privilege on single columns.
    concat(format('REVOKE %s ON %s FROM CURRENT_USER;', privilege, name), (
        SELECT string_agg(format('GRANT %s (%I) ON %s TO CURRENT_USER;', privilege, attname, name), '')
        FROM pg_attribute, aclexplode(attacl) AS given
        WHERE attrelid = own.oid AND NOT attisdropped AND given.privilege_type = privilege
            AND pg_get_userbyid(given.grantee) = current_user
    ))
FROM own, unnest(ARRAY['SELECT', 'INSERT', 'UPDATE', 'DELETE', 'TRUNCATE', 'REFERENCES', 'TRIGGER']) AS privilege
WHERE NOT has_table_privilege(oid, privilege)
