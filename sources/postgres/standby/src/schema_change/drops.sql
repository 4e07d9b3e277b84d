SET LOCAL search_path = '';
WITH object (place, class, id, owner) AS (
    SELECT 1, tableoid, oid, relowner
    FROM pg_class WHERE relkind IN ('r', 'p', 'v', 'm', 'f', 'S') AND relpersistence <> 't'
    UNION ALL SELECT 2, tableoid, oid, extowner FROM pg_extension
    UNION ALL SELECT 2, tableoid, oid, nspowner FROM pg_namespace
    UNION ALL SELECT 3, tableoid, oid, typowner FROM pg_type
    UNION ALL SELECT 4, tableoid, oid, proowner FROM pg_proc
    UNION ALL SELECT 4, tableoid, oid, oprowner FROM pg_operator
    UNION ALL SELECT 4, tableoid, oid, opfowner FROM pg_opfamily
    UNION ALL SELECT 4, tableoid, oid, opcowner FROM pg_opclass
    UNION ALL SELECT 4, tableoid, oid, collowner FROM pg_collation
    UNION ALL SELECT 4, tableoid, oid, conowner FROM pg_conversion
    UNION ALL SELECT 4, tableoid, oid, cfgowner FROM pg_ts_config
    UNION ALL SELECT 4, tableoid, oid, dictowner FROM pg_ts_dict
    UNION ALL SELECT 4, tableoid, oid, srvowner FROM pg_foreign_server
    UNION ALL SELECT 4, tableoid, oid, fdwowner FROM pg_foreign_data_wrapper
    UNION ALL SELECT 4, tableoid, oid, lanowner FROM pg_language
    UNION ALL SELECT 4, tableoid, oid, NULL FROM pg_ts_parser
    UNION ALL SELECT 4, tableoid, oid, NULL FROM pg_ts_template
    UNION ALL SELECT 4, tableoid, oid, NULL FROM pg_cast
    UNION ALL SELECT 4, tableoid, oid, NULL FROM pg_am
), own AS MATERIALIZED (
    SELECT * FROM object
    WHERE id >= 16384 AND coalesce(pg_has_role(owner, 'USAGE'), current_setting('is_superuser') = 'on')
      AND NOT EXISTS (SELECT
          FROM pg_depend WHERE (classid, objid, objsubid) = (class, id, 0) AND deptype IN ('e', 'i'))
)
SELECT format('DROP %s IF EXISTS %s CASCADE;',
    CASE WHEN class = 'pg_proc'::regclass THEN 'ROUTINE' ELSE replace(type, '-', ' ') END, identity) AS statement
FROM own, pg_identify_object(class, id, 0)
WHERE coalesce(schema, '') !~ '^(pg_temp_|holdfast_standby$)'
  AND NOT (type = 'schema' AND identity ~ '^(pg_|public$|holdfast_standby$)')
ORDER BY place, id DESC
