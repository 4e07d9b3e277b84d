, nodes (class, id, kind, name, body) AS (
    SELECT tableoid, oid, 'relation', relname, '' FROM pg_catalog.pg_class WHERE relkind IN ('r', 'p', 'v', 'm')
  UNION ALL
    SELECT tableoid, oid, 'function', proname, CASE WHEN probin IS NOT NULL THEN '' ELSE pg_catalog.concat(prosrc,
        (SELECT pg_catalog.string_agg(id[1]::pg_catalog.oid::pg_catalog.regproc::text, ' ')
         FROM pg_catalog.regexp_matches(prosqlbody::text, ':funcid ([0-9]+)', 'g') AS id)) END FROM pg_catalog.pg_proc
  UNION ALL
    SELECT tableoid, oid, 'operator', oprname, '' FROM pg_catalog.pg_operator
  UNION ALL
    SELECT c.tableoid, c.oid, 'operator', typname, ''
    FROM pg_catalog.pg_cast AS c JOIN pg_catalog.pg_type AS t ON t.oid = casttarget
), edges (class, id, refclassid, refobjid) AS (
    SELECT classid, objid, refclassid, refobjid FROM pg_catalog.pg_depend
    WHERE deptype = 'n' AND classid <> 'pg_catalog.pg_class'::pg_catalog.regclass
  UNION ALL
    SELECT 'pg_catalog.pg_class'::pg_catalog.regclass, * FROM (
        SELECT relation, refclassid, refobjid FROM calls
        UNION ALL SELECT inhparent, 'pg_catalog.pg_class'::pg_catalog.regclass, inhrelid FROM pg_catalog.pg_inherits
        UNION ALL SELECT ev_class, refclassid, refobjid FROM pg_catalog.pg_rewrite AS r
            JOIN pg_catalog.pg_depend ON (classid, objid) = (r.tableoid, r.oid) AND ev_type = '1'
    ) AS of_relations
), needs AS (
    SELECT class, id, pg_catalog.array_agg(refclassid::bigint << 32 | refobjid::bigint) AS ids
    FROM edges GROUP BY class, id
)
SELECT class::bigint << 32 | id::bigint AS node_id,
       kind,
       pg_catalog.convert_to(name, pg_catalog.getdatabaseencoding()) AS name,
       pg_catalog.convert_to(body, pg_catalog.getdatabaseencoding()) AS body,
       coalesce(ids, '{}') AS needs
FROM nodes LEFT JOIN needs USING (class, id) WHERE id >= 16384
