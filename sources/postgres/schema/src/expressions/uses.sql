SELECT json_agg(DISTINCT x.use) AS uses,
       json_agg(DISTINCT x.schema) AS schemas
FROM (
    SELECT m[1] || ' ' || o.oid::pg_catalog.regoperator::text AS use, n.nspname AS schema
    FROM pg_catalog.regexp_matches(t.tree, '\{((?:CASEWHEN :expr \{)?[A-Z]+) :opno (\d+)', 'g') AS m
    JOIN pg_catalog.pg_operator AS o ON o.oid = m[2]::pg_catalog.oid
    JOIN pg_catalog.pg_namespace AS n ON n.oid = o.oprnamespace
    WHERE o.oid >= 16384

    UNION ALL
    SELECT 'FUNCTION ' || p.oid::pg_catalog.regprocedure::text, n.nspname
    FROM pg_catalog.regexp_matches(
        t.tree,
        '\{(?:FUNCEXPR :funcid (\d+) [^{]*:funcformat 0|AGGREF :aggfnoid (\d+)|WINDOWFUNC :winfnoid (\d+))',
        'g') AS m
    JOIN pg_catalog.pg_proc AS p ON p.oid = COALESCE(m[1], m[2], m[3])::pg_catalog.oid
    JOIN pg_catalog.pg_namespace AS n ON n.oid = p.pronamespace
    WHERE p.oid >= 16384
) AS x
