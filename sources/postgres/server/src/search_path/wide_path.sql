SELECT pg_catalog.length(pg_catalog.set_config(
    'search_path',
    pg_catalog.string_agg(
        pg_catalog.quote_ident(n.nspname), ', '
        ORDER BY n.oid = ANY (own.schemas) DESC, n.nspname = 'public' DESC, n.oid),
    true))
FROM pg_catalog.pg_namespace n, (
    -- These are the schemas of the relation and of the functions in its indexes and statistics.
    SELECT ARRAY(
        SELECT p.pronamespace
        FROM pg_catalog.pg_depend d
        JOIN pg_catalog.pg_proc p ON p.oid = d.refobjid
        WHERE d.refclassid = 'pg_catalog.pg_proc'::pg_catalog.regclass
          AND (d.classid = 'pg_catalog.pg_class'::pg_catalog.regclass
                   AND d.objid IN (SELECT i.indexrelid FROM pg_catalog.pg_index i WHERE i.indrelid = $1)
               OR d.classid = 'pg_catalog.pg_statistic_ext'::pg_catalog.regclass
                   AND d.objid IN (SELECT s.oid FROM pg_catalog.pg_statistic_ext s WHERE s.stxrelid = $1))
        UNION
        SELECT c.relnamespace FROM pg_catalog.pg_class c WHERE c.oid = $1
    ) AS schemas
) AS own
WHERE n.nspname !~ '^pg_'
  AND n.nspname <> 'information_schema'
  AND (n.oid = ANY (own.schemas)
       OR n.oid IN (SELECT pronamespace FROM pg_catalog.pg_proc)
       OR n.oid IN (SELECT typnamespace FROM pg_catalog.pg_type WHERE typtype <> 'c' AND typcategory <> 'A'))
