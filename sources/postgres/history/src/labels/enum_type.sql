WITH RECURSIVE parts(oid, depth) AS (
    SELECT $1::oid, 0
    UNION ALL
    SELECT CASE typtype WHEN 'd' THEN typbasetype ELSE typelem END, depth + (typtype <> 'd')::int
    FROM parts
    JOIN pg_type USING (oid)
    WHERE typtype = 'd' OR typcategory = 'A'
)
SELECT oid AS type_oid, depth = 1 AS is_array
FROM parts
JOIN pg_type USING (oid)
WHERE typtype = 'e' AND depth <= 1
