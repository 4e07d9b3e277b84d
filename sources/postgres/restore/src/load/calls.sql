WITH computed (relation, index, class, id, part) AS (
    SELECT adrelid, NULL::pg_catalog.oid, own.* FROM pg_catalog.pg_attrdef AS e
    JOIN pg_catalog.pg_attribute ON (attrelid, attnum) = (adrelid, adnum) AND attgenerated = 's',
    LATERAL (VALUES (e.tableoid, e.oid, 0), ('pg_catalog.pg_class'::pg_catalog.regclass, adrelid, adnum)) AS own
  UNION ALL
    SELECT indrelid, indexrelid, 'pg_catalog.pg_class'::pg_catalog.regclass, indexrelid, 0 FROM pg_catalog.pg_index
    WHERE indexprs IS NOT NULL OR indpred IS NOT NULL
), calls AS (
    SELECT relation, index, refclassid, refobjid
    FROM computed JOIN pg_catalog.pg_depend ON (classid, objid, objsubid) = (class, id, part)
    WHERE refclassid IN ('pg_catalog.pg_proc'::pg_catalog.regclass, 'pg_catalog.pg_operator'::pg_catalog.regclass)
)
