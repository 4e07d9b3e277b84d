SELECT attnum AS attnum,
       attname::text AS name,
       atttypid AS type_oid,
       atttypmod AS typmod,
       format_type(atttypid, atttypmod) AS type_name,
       attnotnull AS not_null,
       (SELECT typtype = 'e' FROM pg_type WHERE oid = atttypid) AS is_enum,
       xmin::text::oid AS definition_xid,
       EXISTS (SELECT FROM unnest(own.attoptions) AS mark, pg_attribute AS earlier
               WHERE starts_with(mark, 'pg_attver=')
                 AND earlier.attrelid = own.attrelid AND earlier.attnum < own.attnum
                 AND mark = ANY (earlier.attoptions)) AS shares_version,
       attgenerated <> '' AS is_generated,
       attidentity = 'a' AS is_fixed,
       atthasdef
           OR attidentity <> ''
           OR (SELECT typdefault IS NOT NULL FROM pg_type WHERE oid = atttypid) AS has_default,
       (SELECT pg_get_expr(adbin, adrelid)
        FROM pg_attrdef d
        WHERE (adrelid, adnum) = (attrelid, attnum)
          AND (attgenerated <> '' OR NOT EXISTS (
              SELECT FROM pg_depend
              WHERE classid = d.tableoid
                AND objid = d.oid
                AND refclassid IN ('pg_proc'::regclass, 'pg_class'::regclass)
                AND refobjid <> adrelid))) AS expression,
       CASE WHEN atthasmissing THEN array_to_string(attmissingval, '') END AS added_value,
       (WITH RECURSIVE bases(oid, typmod, depth) AS (
            SELECT atttypid, atttypmod, 0
            UNION ALL
            SELECT typbasetype, typtypmod, depth + 1 FROM bases JOIN pg_type USING (oid) WHERE typtype = 'd')
        SELECT format_type(oid, typmod) FROM bases WHERE depth > 0 ORDER BY depth DESC LIMIT 1) AS base_type
FROM pg_attribute AS own
WHERE attrelid = $1 AND attnum > 0 AND NOT attisdropped
ORDER BY attnum
