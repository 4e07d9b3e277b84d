WITH RECURSIVE used(oid) AS (
    SELECT pg_catalog.unnest($1::pg_catalog.oid[])
    UNION
    SELECT part.oid
    FROM used u
    JOIN pg_catalog.pg_type t ON t.oid = u.oid,
    LATERAL (
        VALUES (t.typbasetype), (t.typelem)
        UNION ALL
        SELECT rngsubtype
        FROM pg_catalog.pg_range
        WHERE t.oid IN (rngtypid, rngmultitypid)
        UNION ALL
        SELECT atttypid
        FROM pg_catalog.pg_attribute
        WHERE attrelid = t.typrelid AND attnum > 0
    ) AS part(oid)
)
SELECT
    ARRAY(
        SELECT e.oid || ':' || e.xmin
        FROM used u
        JOIN pg_catalog.pg_enum e ON e.enumtypid = u.oid
        UNION ALL
        SELECT t.oid || ':' || pg_catalog.string_agg(a.xmin::pg_catalog.text, ',' ORDER BY a.attnum)
        FROM used u
        JOIN pg_catalog.pg_type t ON t.oid = u.oid
        JOIN pg_catalog.pg_attribute a ON a.attrelid = t.typrelid AND a.attnum > 0
        GROUP BY t.oid
    ) AS marks,
    EXISTS (
        SELECT
        FROM used u
        JOIN pg_catalog.pg_type t ON t.oid = u.oid
        WHERE t.typnamespace = 'pg_catalog'::pg_catalog.regnamespace AND t.typname ~ '^(reg|aclitem)'
    ) AS has_names
