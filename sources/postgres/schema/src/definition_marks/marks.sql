WITH passing AS MATERIALIZED (
    -- Temporary schemas, TOAST schemas and the hidden schemas of restores are ignored.
    SELECT n.oid FROM pg_catalog.pg_namespace n WHERE n.nspname ~ '^(pg_temp_|pg_toast|holdfast_restore_)'
), relation AS MATERIALIZED (
    -- The home is the object that a relation belongs to. An index or the sequence of a column belongs to its table,
    -- and the relation of a composite type belongs to the type.
    SELECT c.oid,
           s.xmin::text AS owned,
           CASE WHEN c.relkind = 'c' THEN 'pg_catalog.pg_type' ELSE 'pg_catalog.pg_class' END::pg_catalog.regclass::oid
               AS catalog,
           CASE WHEN c.relkind = 'c' THEN c.reltype ELSE coalesce(i.indrelid, s.refobjid, c.oid) END AS home
    FROM pg_catalog.pg_class c
    LEFT JOIN pg_catalog.pg_index i ON i.indexrelid = c.oid
    LEFT JOIN pg_catalog.pg_depend s
           ON c.relkind = 'S'
          AND s.classid = 'pg_catalog.pg_class'::pg_catalog.regclass AND s.objid = c.oid AND s.objsubid = 0
          AND s.refclassid = 'pg_catalog.pg_class'::pg_catalog.regclass AND s.deptype IN ('a', 'i')
    WHERE c.relpersistence <> 't' AND c.relnamespace NOT IN (SELECT oid FROM passing)
), part(catalog, home, mark, version, file, writer) AS (
    -- A row of pg_class is hashed by all the fields that a definition sets.
    SELECT r.catalog,
           r.home,
           hashtextextended(ROW(
               c.oid, r.owned, c.relname, c.relnamespace, c.relowner, c.relam, c.reltablespace, c.relpersistence,
               c.relkind, c.relnatts, c.relchecks, c.relrowsecurity, c.relforcerowsecurity, c.relreplident,
               c.relispartition, c.relacl, c.reloptions, c.relpartbound)::text, 0),
           CASE c.relkind WHEN 'm' THEN 0 ELSE hashtextextended(c.oid || ' ' || c.xmin, 0) END,
           hashtextextended(c.oid || ' ' || c.relfilenode, 0),
           c.xmin
    FROM relation r
    JOIN pg_catalog.pg_class c ON c.oid = r.oid

    -- User mappings and subscriptions are compared by their publicly readable fields.
    UNION ALL
    SELECT 'pg_catalog.pg_foreign_server'::pg_catalog.regclass, m.srvid,
           hashtextextended(m::text, 0), 0, 0, NULL
    FROM pg_catalog.pg_user_mappings m
    UNION ALL
    SELECT 'pg_catalog.pg_subscription'::pg_catalog.regclass, 0,
           hashtextextended(ROW(s.subname, s.subowner, s.subenabled, s.subpublications)::text, 0), 0, 0, NULL
    FROM pg_catalog.pg_subscription s
    JOIN pg_catalog.pg_database d ON d.oid = s.subdbid AND d.datname = pg_catalog.current_database()

    -- The database includes its settings and its comment.
    UNION ALL
    SELECT 'pg_catalog.pg_database'::pg_catalog.regclass, d.oid,
           hashtextextended('d ' || d.xmin, 0), 0, 0, d.xmin
    FROM pg_catalog.pg_database d
    WHERE d.datname = pg_catalog.current_database()
    UNION ALL
    SELECT 'pg_catalog.pg_database'::pg_catalog.regclass, d.oid,
           hashtextextended('s ' || s.setrole || ' ' || s.xmin, 0), 0, 0, s.xmin
    FROM pg_catalog.pg_db_role_setting s
    JOIN pg_catalog.pg_database d ON d.oid = s.setdatabase AND d.datname = pg_catalog.current_database()
    UNION ALL
    SELECT 'pg_catalog.pg_database'::pg_catalog.regclass, d.oid,
           hashtextextended('c ' || s.xmin, 0), 0, 0, s.xmin
    FROM pg_catalog.pg_shdescription s
    JOIN pg_catalog.pg_database d ON d.oid = s.objoid AND d.datname = pg_catalog.current_database()
    WHERE s.classoid = 'pg_catalog.pg_database'::pg_catalog.regclass

    {regular_parts}
)
-- The members of an extension are grouped under the extension, and all built-in objects under one key.
-- Built-in objects have OIDs below 16384.
SELECT (CASE WHEN is_own THEN 0 ELSE coalesce(e.refclassid, p.catalog)::int8 END)::oid AS catalog,
       (CASE WHEN is_own THEN 0 ELSE coalesce(e.refobjid, p.home)::int8 END)::oid AS object,
       {result}
FROM (SELECT *,
             home BETWEEN 1 AND 16383 AND catalog NOT IN (
                 'pg_catalog.pg_namespace'::pg_catalog.regclass,
                 'pg_catalog.pg_database'::pg_catalog.regclass) AS is_own
      FROM part) p
LEFT JOIN pg_catalog.pg_depend e
       ON e.classid = p.catalog AND e.objid = p.home AND e.objsubid = 0
      AND e.deptype = 'e' AND e.refclassid = 'pg_catalog.pg_extension'::pg_catalog.regclass
GROUP BY 1, 2
