-- For each table, the hashes of its columns, row type and schema: one of their meaning, and one of their settings.
--
-- A repeated GRANT on a column changes no field, so there the transaction counts as a setting.
WITH tables AS (
    SELECT oid, reltype, relnamespace, relacl, xmin::pg_catalog.text::pg_catalog.int8 AS xid,
           pg_catalog.count(*) OVER (PARTITION BY relnamespace) AS in_schema
    FROM pg_catalog.pg_class
    WHERE relkind = 'r' AND relpersistence <> 't' AND oid >= 16384
), grants AS MATERIALIZED (
    SELECT relnamespace, xid
    FROM tables
    WHERE relacl IS NOT NULL
    GROUP BY relnamespace, xid, in_schema
    HAVING pg_catalog.count(*) > greatest(1, in_schema / 2)
)
SELECT c.oid,
       coalesce(columns.meaning, 0) AS columns_meaning,
       coalesce(columns.settings, 0) AS columns_settings,
       pg_catalog.hashtextextended(ROW(t.typname, t.typnamespace)::pg_catalog.text, 0) AS type_meaning,
       pg_catalog.hashtextextended(ROW(t.typowner, t.typacl)::pg_catalog.text, 0) AS type_settings,
       pg_catalog.hashtextextended(ROW(n.oid, n.nspname)::pg_catalog.text, 0) AS schema_meaning,
       pg_catalog.hashtextextended(ROW(n.nspowner, n.nspacl)::pg_catalog.text, 0) AS schema_settings,
       grants.xid AS grant_xid
FROM tables c
JOIN pg_catalog.pg_type t ON t.oid = c.reltype
JOIN pg_catalog.pg_namespace n ON n.oid = c.relnamespace
LEFT JOIN grants ON grants.relnamespace = c.relnamespace
CROSS JOIN LATERAL (
    SELECT pg_catalog.bit_xor(pg_catalog.hashtextextended(ROW(
               a.attnum, a.attname, a.atttypid, a.atttypmod, a.attcollation, a.attgenerated, a.atthasmissing
           )::pg_catalog.text, 0)),
           pg_catalog.bit_xor(pg_catalog.hashtextextended(ROW(
               a.attnum, a.attstattarget, a.attstorage, a.attcompression, a.attnotnull, a.attidentity, a.attinhcount,
               ARRAY(SELECT o FROM pg_catalog.unnest(a.attoptions) o WHERE pg_catalog.starts_with(o, 'n_distinct')),
               CASE WHEN a.atthasdef
                    THEN (SELECT d.oid FROM pg_catalog.pg_attrdef d WHERE d.adrelid = c.oid AND d.adnum = a.attnum) END,
               CASE WHEN a.attacl IS NOT NULL THEN a.xmin END
           )::pg_catalog.text, 0))
    FROM pg_catalog.pg_attribute a
    WHERE a.attrelid = c.oid AND a.attnum > 0
) AS columns (meaning, settings)
