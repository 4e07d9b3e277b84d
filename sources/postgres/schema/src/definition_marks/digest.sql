WITH temporary AS MATERIALIZED (SELECT oid, relnamespace FROM pg_catalog.pg_class WHERE relpersistence = 't')
SELECT pg_catalog.encode(pg_catalog.sha256(pg_catalog.array_send(ARRAY[
(SELECT pg_catalog.bit_xor(pg_catalog.hashtextextended(m::text, 0)) FROM pg_catalog.pg_user_mappings m),
(
    SELECT pg_catalog.bit_xor(
        pg_catalog.hashtextextended(ROW(s.subname, s.subowner, s.subenabled, s.subpublications)::text, 0)
    )
    FROM pg_catalog.pg_subscription s
){catalogs}
])), 'hex')
