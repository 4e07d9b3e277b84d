SELECT {operator_columns},
       c.oid AS oid,
       c.relname::text AS name,
       pg_get_expr(i.indpred, i.indrelid) AS predicate,
       pg_get_indexdef(c.oid, k, false) AS expression,
       i.indkey[k - 1] AS attnum,
       i.indisunique AS is_unique,
       i.indisvalid AS is_valid,
       i.indisexclusion AS is_exclusion,
       NOT i.indimmediate AS is_deferrable,
       to_jsonb(i) ->> 'indnullsnotdistinct' IS NOT DISTINCT FROM 'true' AS nulls_collide,
       (SELECT quote_ident(amname) FROM pg_am WHERE oid = c.relam) AS method,
       format('%s.%I', oc.opcnamespace::regnamespace, oc.opcname) AS class
FROM pg_index i
JOIN pg_class c ON c.oid = i.indexrelid
CROSS JOIN generate_series(1, i.indnkeyatts) k
JOIN pg_opclass oc ON oc.oid = i.indclass[k - 1]
JOIN pg_operator o ON o.oid = coalesce(
    (SELECT conexclop[k]
     FROM pg_constraint
     WHERE (conindid, conrelid) = (c.oid, i.indrelid) AND conexclop IS NOT NULL),
    (SELECT amopopr
     FROM pg_amop
     WHERE (amopfamily, amoplefttype, amoprighttype, amopstrategy) = (oc.opcfamily, oc.opcintype, oc.opcintype, 3)))
LEFT JOIN pg_collation co ON co.oid = i.indcollation[k - 1]
WHERE i.indrelid = $1 AND (i.indisunique OR i.indisexclusion) AND i.indisready
ORDER BY c.oid, k
