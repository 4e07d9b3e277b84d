WITH since(age) AS (
    SELECT pg_catalog.age($1::pg_catalog.text::pg_catalog.xid)
)
SELECT
    EXISTS (
        SELECT
        FROM pg_catalog.pg_namespace n, since
        WHERE pg_catalog.age(n.xmin) <= since.age AND n.nspname !~ '^pg_(toast_)?temp_'
    ) AS are_schemas,
    EXISTS (
        SELECT
        FROM pg_catalog.pg_class c, since
        WHERE pg_catalog.age(c.xmin) <= since.age AND c.relpersistence <> 't'
    )
        OR EXISTS (
            SELECT
            FROM pg_catalog.pg_attribute a, since
            WHERE pg_catalog.age(a.xmin) <= since.age AND a.attnum > 0 AND a.attrelid >= 16384
        )
        OR EXISTS (
            SELECT
            FROM pg_catalog.pg_enum e, since
            WHERE pg_catalog.age(e.xmin) <= since.age
        ) AS are_relations
