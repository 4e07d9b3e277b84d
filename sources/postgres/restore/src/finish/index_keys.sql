SELECT (SELECT pg_catalog.string_agg(
                   '(' || pg_catalog.pg_get_indexdef(i.indexrelid, k, false) || ')'
                       || COALESCE(' COLLATE ' || pg_catalog.quote_ident(n.nspname)
                                       || '.' || pg_catalog.quote_ident(c.collname), ''),
                   ', ')
        FROM pg_catalog.generate_series(1, i.indnkeyatts::integer) AS k
        LEFT JOIN pg_catalog.pg_collation AS c ON c.oid = i.indcollation[k - 1]
        LEFT JOIN pg_catalog.pg_namespace AS n ON n.oid = c.collnamespace) AS keys,
       pg_catalog.pg_get_expr(i.indpred, i.indrelid) AS predicate,
       pg_catalog.to_jsonb(i) ->> 'indnullsnotdistinct' = 'true' AS are_nulls_equal
FROM pg_catalog.pg_index AS i
WHERE i.indexrelid = {index}::pg_catalog.regclass
