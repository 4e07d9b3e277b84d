SELECT
    c.oid AS oid,
    a.amname <> 'heap' AS is_foreign_storage,
    c.relpersistence = 'u' AS is_unlogged,
    {has_expressions} AS has_expressions
FROM pg_catalog.pg_class c
JOIN pg_catalog.pg_am a ON a.oid = c.relam
WHERE c.oid = ANY ($1)
