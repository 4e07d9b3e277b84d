SET LOCAL search_path = '';
WITH own_schema AS (
    SELECT oid, nspname FROM pg_namespace
    WHERE nspname !~ '^(pg_|information_schema$|holdfast_standby$|holdfast_restore_)'
), own_relation AS (
    SELECT c.*, n.nspname, t.relname AS owner, i.indisclustered,
        format('ALTER TABLE ONLY %s ', c.oid::regclass) AS alone, format('ALTER TABLE %s ', t.oid::regclass) AS tree
    FROM pg_class c JOIN own_schema n ON n.oid = c.relnamespace LEFT JOIN pg_index i ON i.indexrelid = c.oid
    JOIN pg_class t ON t.oid = coalesce(i.indrelid, c.oid)
    WHERE c.relkind IN ('r', 'p', 'v', 'f', 'i') AND pg_has_role(t.relowner, 'USAGE')
      AND NOT EXISTS (SELECT FROM pg_depend WHERE (classid, objid, deptype) = (t.tableoid, t.oid, 'e'))
), own_domain AS (
    SELECT t.*, n.nspname, format('ALTER DOMAIN %s ', t.oid::regtype) AS start
    FROM pg_type t JOIN own_schema n ON n.oid = t.typnamespace
    WHERE t.typtype = 'd' AND pg_has_role(t.typowner, 'USAGE')
), options AS (
    SELECT id, part,
        'SET (' || string_agg(format('%s%I = %L', prefix, name, value), ', ' ORDER BY prefix, place) || ')' AS apply,
        'RESET (' || string_agg(prefix || quote_ident(name), ', ') || ')' AS undo
    FROM (SELECT oid, 0, '', reloptions FROM own_relation WHERE relkind <> 'v'
        UNION ALL SELECT c.oid, 0, 'toast.', t.reloptions
            FROM own_relation c JOIN pg_class t ON t.oid = c.reltoastrelid
        UNION ALL SELECT attrelid, attnum, '', attoptions FROM pg_attribute WHERE attoptions IS NOT NULL
    ) AS lists (id, part, prefix, list), pg_options_to_table(list) WITH ORDINALITY AS o (name, value, place)
    WHERE part = 0 OR name IN ('n_distinct', 'n_distinct_inherited')
    GROUP BY id, part
)
SELECT * FROM (
    SELECT nspname AS schema, owner, p.start || p.apply AS apply, p.start || p.undo AS undo,
        false AS is_inherited, false AS has_dependencies
    FROM own_relation c LEFT JOIN options o ON (o.id, o.part) = (c.oid, 0), LATERAL (VALUES
        (alone, o.apply, o.undo),
        (alone, CASE WHEN relforcerowsecurity THEN 'FORCE ROW LEVEL SECURITY' END, 'NO FORCE ROW LEVEL SECURITY'),
        (alone, CASE WHEN relkind = 'r' AND relpersistence = 'u' THEN 'SET UNLOGGED' END, 'SET LOGGED'),
        (tree, CASE WHEN indisclustered THEN format('CLUSTER ON %I', relname) END, 'SET WITHOUT CLUSTER'),
        (alone, 'REPLICA IDENTITY ' || CASE WHEN relkind NOT IN ('r', 'p') OR relreplident = 'd' THEN NULL
            WHEN relreplident = 'f' THEN 'FULL' WHEN relreplident = 'n' THEN 'NOTHING'
            ELSE concat('USING INDEX ', (SELECT quote_ident(x.relname)
                FROM pg_index i JOIN pg_class x ON x.oid = i.indexrelid
                WHERE i.indrelid = c.oid AND i.indisreplident)) END, 'REPLICA IDENTITY DEFAULT')
    ) AS p (start, apply, undo)
  UNION ALL
    SELECT nspname, owner, format('%sALTER %I ', p.start, attname) || p.apply,
        format('%sALTER %I %s', p.start, attname, p.undo),
        attinhcount > 0, p.undo = 'DROP DEFAULT'
    FROM own_relation c JOIN pg_attribute a ON attrelid = c.oid AND attnum > 0 AND NOT attisdropped AND relkind <> 'i'
    JOIN pg_type t ON t.oid = atttypid LEFT JOIN options o ON (o.id, o.part) = (c.oid, attnum)
    LEFT JOIN pg_attrdef d ON (adrelid, adnum, attgenerated) = (c.oid, attnum, ''),
    (SELECT '{"p": "PLAIN", "e": "EXTERNAL", "m": "MAIN", "x": "EXTENDED"}'::jsonb) AS s (storages), LATERAL (VALUES
        (alone, o.apply, o.undo),
        (alone, 'SET DEFAULT ' || pg_get_expr(adbin, adrelid), 'DROP DEFAULT'),
        (tree, CASE WHEN attnotnull THEN 'SET NOT NULL' END, 'DROP NOT NULL'),
        (alone, 'SET STATISTICS ' || nullif(attstattarget, -1), 'SET STATISTICS -1'),
        (alone, 'SET STORAGE ' || (storages ->> nullif(attstorage, typstorage)::text),
            'SET STORAGE ' || (storages ->> typstorage::text)),
        (alone, 'SET COMPRESSION ' || CASE attcompression WHEN 'p' THEN 'pglz' WHEN 'l' THEN 'lz4' END,
            'SET COMPRESSION DEFAULT')
    ) AS p (start, apply, undo)
  UNION ALL
    SELECT nspname, owner, tree || 'INHERIT ' || inhparent::regclass, tree || 'NO INHERIT ' || inhparent::regclass,
        true, false
    FROM own_relation c JOIN pg_inherits ON inhrelid = c.oid AND NOT relispartition
  UNION ALL
    SELECT nspname, owner, format('%sADD CONSTRAINT %I %s', start, conname, pg_get_constraintdef(k.oid)),
        format('%sDROP CONSTRAINT %I', start, conname), coninhcount > 0,
        EXISTS (SELECT FROM pg_depend WHERE (classid, objid) = (k.tableoid, k.oid) AND refobjid <> conrelid)
    FROM (SELECT oid, 0, nspname, owner, tree FROM own_relation
        UNION ALL SELECT 0, oid, nspname, typname, start FROM own_domain)
        AS o (relation, type, nspname, owner, start)
    JOIN pg_constraint k ON (conrelid, contypid, contype) = (relation, type, 'c')
  UNION ALL
    SELECT nspname, typname, start || p.apply, start || p.undo, false, false FROM own_domain, LATERAL (VALUES
        ('SET DEFAULT ' || pg_get_expr(typdefaultbin, 0), 'DROP DEFAULT'),
        (CASE WHEN typnotnull THEN 'SET NOT NULL' END, 'DROP NOT NULL')
    ) AS p (apply, undo)
) AS properties WHERE apply IS NOT NULL
