SELECT
    class,
    object,
    part,
    label,
    pg_catalog.hashtextextended(printed, 0) AS hash
FROM (
    SELECT tableoid, oid, 0, 0::pg_catalog.oid, xmin, xmax, oid, ROW(nspname)::pg_catalog.text
    FROM pg_catalog.pg_namespace
    UNION ALL
    SELECT
        tableoid, oid, 0, 0::pg_catalog.oid, xmin, xmax, relnamespace,
        ROW(relname, relnamespace)::pg_catalog.text
    FROM pg_catalog.pg_class
    UNION ALL
    SELECT
        'pg_catalog.pg_class'::pg_catalog.regclass::pg_catalog.oid, attrelid, attnum::pg_catalog.int4,
        0::pg_catalog.oid, xmin, xmax,
        (SELECT relnamespace FROM pg_catalog.pg_class WHERE oid = attrelid),
        ROW(attname)::pg_catalog.text
    FROM pg_catalog.pg_attribute
    WHERE attnum > 0
    UNION ALL
    SELECT
        tableoid, oid, 0, 0::pg_catalog.oid, xmin, xmax, typnamespace,
        ROW(typname, typnamespace)::pg_catalog.text
    FROM pg_catalog.pg_type
    UNION ALL
    SELECT
        'pg_catalog.pg_type'::pg_catalog.regclass::pg_catalog.oid, enumtypid, 0, oid, xmin, xmax,
        0::pg_catalog.oid, ROW(enumlabel)::pg_catalog.text
    FROM pg_catalog.pg_enum
    UNION ALL
    SELECT
        tableoid, oid, 0, 0::pg_catalog.oid, xmin, xmax, pronamespace,
        ROW(proname, pronamespace, proargnames, proargdefaults, prosqlbody)::pg_catalog.text
    FROM pg_catalog.pg_proc
    UNION ALL
    SELECT
        tableoid, oid, 0, 0::pg_catalog.oid, xmin, xmax, 0::pg_catalog.oid,
        ROW(tgname, tgfoid, tgtype, tgattr, tgargs, tgqual, tgoldtable, tgnewtable)::pg_catalog.text
    FROM pg_catalog.pg_trigger
    WHERE NOT tgisinternal
    UNION ALL
    SELECT
        tableoid, oid, 0, 0::pg_catalog.oid, xmin, xmax, collnamespace,
        ROW(collname, collnamespace)::pg_catalog.text
    FROM pg_catalog.pg_collation
    UNION ALL
    SELECT tableoid, oid, 0, 0::pg_catalog.oid, xmin, xmax, oprnamespace, ROW(oprnamespace)::pg_catalog.text
    FROM pg_catalog.pg_operator
    UNION ALL
    SELECT
        tableoid, oid, 0, 0::pg_catalog.oid, xmin, xmax, opcnamespace,
        ROW(opcname, opcnamespace)::pg_catalog.text
    FROM pg_catalog.pg_opclass
    UNION ALL
    SELECT
        tableoid, oid, 0, 0::pg_catalog.oid, xmin, xmax, stxnamespace,
        ROW(stxname, stxnamespace)::pg_catalog.text
    FROM pg_catalog.pg_statistic_ext
    UNION ALL
    SELECT
        tableoid, oid, 0, 0::pg_catalog.oid, xmin, xmax, cfgnamespace,
        ROW(cfgname, cfgnamespace)::pg_catalog.text
    FROM pg_catalog.pg_ts_config
    UNION ALL
    SELECT
        tableoid, oid, 0, 0::pg_catalog.oid, xmin, xmax, dictnamespace,
        ROW(dictname, dictnamespace)::pg_catalog.text
    FROM pg_catalog.pg_ts_dict
) AS named(class, object, part, label, written, removed, schema, printed)
WHERE (removed <> 0 OR pg_catalog.age(written) <= pg_catalog.age($1::pg_catalog.text::pg_catalog.xid))
  AND schema <> 'pg_toast'::pg_catalog.regnamespace
  AND NOT pg_catalog.pg_is_other_temp_schema(schema)
UNION ALL
SELECT
    'pg_catalog.pg_authid'::pg_catalog.regclass::pg_catalog.oid,
    oid,
    0,
    0::pg_catalog.oid,
    pg_catalog.hashtextextended(rolname::pg_catalog.text, 0)
FROM pg_catalog.pg_roles
