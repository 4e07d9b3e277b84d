WITH RECURSIVE attribute AS MATERIALIZED (
    SELECT attrelid, attnum, atttypid, attisdropped, attgenerated, xmin
    FROM pg_catalog.pg_attribute
    WHERE attrelid >= 16384 AND attnum > 0
),
part(whole, oid) AS (
    SELECT d.oid, d.typbasetype
    FROM pg_catalog.pg_type d
    WHERE d.typtype = 'd'
    UNION ALL
    SELECT a.oid, a.typelem
    FROM pg_catalog.pg_type a
    WHERE a.typelem <> 0 AND a.typcategory = 'A'
    UNION ALL
    SELECT r.rngtypid, r.rngsubtype
    FROM pg_catalog.pg_range r
    UNION ALL
    SELECT r.rngmultitypid, r.rngtypid
    FROM pg_catalog.pg_range r
    UNION ALL
    SELECT t.oid, a.atttypid
    FROM pg_catalog.pg_type t
    JOIN attribute a ON a.attrelid = t.typrelid
    WHERE t.typtype = 'c' AND NOT a.attisdropped AND t.oid >= 16384
),
used(relation, oid) AS (
    SELECT a.attrelid, a.atttypid
    FROM attribute a
    JOIN pg_catalog.pg_class c ON c.oid = a.attrelid
    WHERE c.relkind = 'r'
      AND c.relpersistence <> 't'
      AND a.atttypid >= 16384
    UNION
    SELECT u.relation, p.oid
    FROM used u
    JOIN part p ON p.whole = u.oid
    WHERE p.oid >= 16384
),
made(relation, name, xid, type) AS (
    SELECT u.relation, 'a' || t.oid || '.' || a.attnum, a.xmin, t.oid
    FROM used u
    JOIN pg_catalog.pg_type t ON t.oid = u.oid AND t.typtype = 'c'
    JOIN pg_catalog.pg_attribute a ON a.attrelid = t.typrelid AND a.attnum > 0
    UNION ALL
    SELECT u.relation, 't' || t.oid, t.xmin, t.oid
    FROM used u
    JOIN pg_catalog.pg_type t ON t.oid = u.oid AND t.typtype = 'b' AND t.typcategory <> 'A'
    UNION ALL
    SELECT a.attrelid, 'c' || a.attnum, a.xmin, NULL
    FROM attribute a
    JOIN pg_catalog.pg_class c ON c.oid = a.attrelid
    WHERE c.relkind = 'r'
),
form(relation, digest, age) AS (
    SELECT
        relation,
        pg_catalog.encode(
            pg_catalog.sha256(
                pg_catalog.string_agg(
                    name || ':' || xid::pg_catalog.text, ',' ORDER BY name COLLATE "C"
                )::pg_catalog.bytea
            ),
            'hex'
        ),
        min(pg_catalog.age(xid))
    FROM made
    GROUP BY relation
),
labels(relation, labels, age) AS (
    SELECT
        u.relation,
        pg_catalog.jsonb_object_agg(e.oid::pg_catalog.text, e.xmin::pg_catalog.text)::pg_catalog.text,
        min(pg_catalog.age(e.xmin))
    FROM used u
    JOIN pg_catalog.pg_enum e ON e.enumtypid = u.oid
    GROUP BY u.relation
),
types(relation, types) AS (
    SELECT relation, pg_catalog.jsonb_object_agg(type::pg_catalog.text, digest)::pg_catalog.text
    FROM (
        SELECT
            relation,
            type,
            pg_catalog.sum(pg_catalog.hashtextextended(name || ':' || xid, 0))::pg_catalog.text
        FROM made
        WHERE type IS NOT NULL
        GROUP BY relation, type
    ) AS one(relation, type, digest)
    GROUP BY relation
),
keys(relation, key, age) AS (
    SELECT
        c.oid,
        pg_catalog.concat_ws(
            ' ', c.relreplident, coalesce(o.oid, i.indexrelid),
            CASE c.relreplident WHEN 'i' THEN i.xmin END,
            CASE
                WHEN c.relreplident = 'f'
                    OR $1::pg_catalog.name IS NULL
                        THEN (
                            SELECT pg_catalog.string_agg(a.xmin::pg_catalog.text, ' ' ORDER BY a.attnum)
                            FROM pg_catalog.pg_attribute a
                            WHERE a.attrelid = c.oid AND a.attnum = ANY (i.indkey)
                        )
            END
        ),
        CASE WHEN c.relreplident <> 'd' OR $1 IS NULL THEN pg_catalog.age(i.xmin) END
    FROM pg_catalog.pg_class c
    JOIN pg_catalog.pg_index i
        ON i.indrelid = c.oid AND CASE c.relreplident WHEN 'i' THEN i.indisreplident ELSE i.indisprimary END
    LEFT JOIN pg_catalog.pg_constraint o ON o.conindid = i.indexrelid AND o.contype IN ('p', 'u')
    WHERE c.oid >= 16384
)
SELECT
    c.oid AS oid,
    CASE WHEN NOT $NARROWED THEN r.oid END AS membership,
    coalesce(f.digest, '') AS columns,
    coalesce(l.labels, '{}') AS labels,
    c.xmin::pg_catalog.text::pg_catalog.int8 AS class_xid,
    coalesce(
        least(
            pg_catalog.age(c.xmin), pg_catalog.age(r.xmin), pg_catalog.age(p.xmin), f.age, l.age, k.age,
            pg_catalog.age(t.xmin), pg_catalog.age(n.xmin)
        ) <= pg_catalog.age(s.catalog_xmin),
        false
    ) AS is_recent,
    coalesce(y.types, '{}') AS types,
    coalesce(k.key, '') AS key,
    t.xmin::pg_catalog.text::pg_catalog.int8 AS name_xid,
    n.xmin::pg_catalog.text::pg_catalog.int8 AS schema_xid,
    c.relfilenode AS file,
    c.reltoastrelid AS toast,
    e.relation IS NOT NULL AS is_emptied,
    pg_catalog.hashtextextended(
        ROW(
            c.relname, c.relnamespace, c.relowner, c.relfilenode, c.relnatts, c.relchecks,
            c.relhasrules, c.relhastriggers, c.relrowsecurity, c.relforcerowsecurity, c.relispartition,
            c.relacl, c.reloptions
        )::pg_catalog.text,
        0
    ) AS class_hash,
    g.attnum AS last_generated,
    coalesce(e.xid = c.xmin, false) AS ends_with_truncation
FROM pg_catalog.pg_class c
LEFT JOIN pg_catalog.pg_type t ON t.oid = c.reltype AND $1 IS NULL AND c.relpersistence = 'p'
LEFT JOIN pg_catalog.pg_namespace n ON n.oid = t.typnamespace
LEFT JOIN (
    SELECT i.indrelid, x.relfilenode::pg_catalog.int8 - 1, x.xmin
    FROM pg_catalog.pg_index i
    JOIN pg_catalog.pg_class x ON x.oid = i.indexrelid
    WHERE i.indrelid >= 16384
) AS e(relation, file, xid)
    ON e.relation = c.oid AND e.file = c.relfilenode::pg_catalog.int8
LEFT JOIN pg_catalog.pg_publication p ON p.pubname = $1
LEFT JOIN pg_catalog.pg_publication_rel r ON r.prpubid = p.oid AND r.prrelid = c.oid
LEFT JOIN pg_catalog.pg_replication_slots s ON s.slot_name = $2
LEFT JOIN (
    SELECT attrelid, max(attnum)
    FROM attribute
    WHERE attgenerated <> '' AND NOT attisdropped
    GROUP BY attrelid
) AS g(relation, attnum)
    ON g.relation = c.oid
LEFT JOIN form f ON f.relation = c.oid
LEFT JOIN labels l ON l.relation = c.oid
LEFT JOIN types y ON y.relation = c.oid
LEFT JOIN keys k ON k.relation = c.oid
WHERE c.relkind = 'r' AND c.relpersistence <> 't' AND c.oid >= 16384
