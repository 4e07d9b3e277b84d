WITH RECURSIVE part(oid, is_subtype) AS (
    SELECT {type_name}::pg_catalog.regtype::pg_catalog.oid, false
    UNION
    SELECT i.oid, i.is_subtype
    FROM part AS p
    JOIN pg_catalog.pg_type AS t ON t.oid = p.oid,
    LATERAL (
        VALUES (t.typelem, false), (t.typbasetype, false)
        UNION
        SELECT atttypid, false FROM pg_catalog.pg_attribute WHERE attrelid = t.typrelid AND attnum > 0
        UNION
        SELECT rngsubtype, true FROM pg_catalog.pg_range WHERE t.oid IN (rngtypid, rngmultitypid)
    ) AS i(oid, is_subtype)
)
SELECT pg_catalog.format_type(t.oid, NULL) AS subtype
FROM part AS p
JOIN pg_catalog.pg_type AS t ON t.oid = p.oid
WHERE p.is_subtype AND t.typcategory IN ('A', 'C')
