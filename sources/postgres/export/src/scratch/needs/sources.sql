WITH RECURSIVE named(oid) AS (
    SELECT 'pg_temp.holdfast_statement'::pg_catalog.regclass::pg_catalog.oid
    UNION
    SELECT next.oid
    FROM named, LATERAL (
        SELECT m[1]::pg_catalog.oid
        FROM pg_catalog.pg_rewrite AS r,
             pg_catalog.regexp_matches(r.ev_action::pg_catalog.text, ':relid ([1-9][0-9]*)', 'g') AS m
        WHERE r.ev_class = named.oid AND r.ev_type = '1'
        UNION ALL
        SELECT inhrelid FROM pg_catalog.pg_inherits WHERE inhparent = named.oid
    ) AS next(oid)
), tree(nodes) AS (
    SELECT ev_action::pg_catalog.text FROM pg_catalog.pg_rewrite WHERE ev_type = '1' AND ev_class IN (TABLE named)
    UNION ALL
    SELECT partexprs::pg_catalog.text FROM pg_catalog.pg_partitioned_table WHERE partrelid IN (TABLE named)
    UNION ALL
    SELECT d.adbin::pg_catalog.text
    FROM pg_catalog.pg_attrdef AS d
    JOIN pg_catalog.pg_attribute AS a ON (a.attrelid, a.attnum) = (d.adrelid, d.adnum)
    WHERE a.attgenerated <> '' AND d.adrelid IN (TABLE named)
), called(oid) AS (
    SELECT m[1]::pg_catalog.oid
    FROM tree, pg_catalog.regexp_matches(nodes, ':(?:funcid|aggfnoid|winfnoid) ([0-9]+)', 'g') AS m
    UNION
    SELECT o.oprcode::pg_catalog.oid
    FROM tree, pg_catalog.regexp_matches(nodes, ':(?:opno|eqop|sortop) ([0-9]+)', 'g') AS m
    JOIN pg_catalog.pg_operator AS o ON o.oid = m[1]::pg_catalog.oid
)
SELECT n.nspname AS schema, c.relname AS name, pg_catalog.pg_get_viewdef(c.oid) AS query
FROM pg_catalog.pg_class AS c
JOIN pg_catalog.pg_namespace AS n ON n.oid = c.relnamespace
WHERE c.relkind = 'm' AND c.oid IN (TABLE named)

UNION ALL
SELECT NULL, NULL, NULL
WHERE EXISTS (
        SELECT FROM pg_catalog.pg_class
        WHERE oid IN (TABLE named) AND (oid < 16384 OR relkind NOT IN ('r', 'p', 'v', 'm')))
   OR EXISTS (SELECT FROM tree WHERE nodes ~ 'COERCETODOMAIN')
   OR EXISTS (
        SELECT FROM pg_catalog.pg_proc AS p
        JOIN pg_catalog.pg_language AS l ON l.oid = p.prolang
        WHERE p.oid IN (TABLE called) AND NOT CASE
            WHEN p.oid >= 16384 THEN p.prokind = 'f' AND p.provolatile = 'i' AND l.lanname IN ('c', 'internal')
            WHEN p.provolatile = 'i' OR p.proname IN ('random', 'clock_timestamp', 'pg_typeof') THEN true
            ELSE p.provolatile = 's' AND p.proname !~ '^(_?pg_|has_|to_reg|reg)|_to_xml|_description$'
        END)
