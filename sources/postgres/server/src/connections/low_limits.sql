-- Selects the session's role and the databases in $1, if their connection limit is below $2. Superusers have no limits.
SELECT l.is_role, l.name::pg_catalog.text AS name, l.size::pg_catalog.int8 AS size
FROM pg_catalog.pg_roles r, LATERAL (
    SELECT true AS is_role, r.rolname AS name, r.rolconnlimit AS size
    UNION ALL
    SELECT false, datname, datconnlimit
    FROM pg_catalog.pg_database
    WHERE datname::pg_catalog.text = ANY ($1::pg_catalog.text[])
) l
WHERE r.rolname = session_user AND NOT r.rolsuper AND l.size >= 0 AND l.size < $2::pg_catalog.int8
ORDER BY l.is_role DESC, l.name
