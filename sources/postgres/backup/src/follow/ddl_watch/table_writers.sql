-- The transactions from $2 on that wrote the name, the file and the columns of the tables $1.
--
-- A table's row type gets a new version with each name. The row of the system column ctid never does,
-- so it shows the command that created the table. Nearly all DDL writes the table's own row, while
-- little but a rewrite writes that of its primary key's index. A rewrite also writes each column that was
-- added with a default, but not the default's own row.
WITH oldest (age) AS (SELECT pg_catalog.age($2::pg_catalog.text::pg_catalog.xid))
SELECT c.oid,
       CASE WHEN pg_catalog.age(t.xmin) BETWEEN 0 AND oldest.age
            THEN t.xmin::pg_catalog.text::pg_catalog.int8 END AS name_writer,
       t.xmin = created.xmin AND t.cmin = created.cmin AS has_first_name,
       CASE WHEN pg_catalog.age(k.xmin) BETWEEN 0 AND oldest.age
            THEN k.xmin::pg_catalog.text::pg_catalog.int8
            WHEN pg_catalog.age(c.xmin) BETWEEN 0 AND oldest.age
            THEN c.xmin::pg_catalog.text::pg_catalog.int8 END AS file_writer,
       coalesce(written.columns, '{}') AS columns,
       coalesce(written.writers, '{}') AS column_writers,
       coalesce(written.default_writers, '{}') AS default_writers,
       coalesce(written.is_computed, false) AS has_computed_column
FROM oldest
JOIN pg_catalog.pg_class c ON c.oid = ANY ($1)
JOIN pg_catalog.pg_type t ON t.oid = c.reltype
JOIN pg_catalog.pg_attribute created ON created.attrelid = c.oid AND created.attnum = -1
LEFT JOIN pg_catalog.pg_index i ON i.indrelid = c.oid AND i.indisprimary
LEFT JOIN pg_catalog.pg_class k ON k.oid = i.indexrelid
CROSS JOIN LATERAL (
    SELECT pg_catalog.array_agg(a.attnum ORDER BY a.attnum),
           pg_catalog.array_agg(a.xmin::pg_catalog.text::pg_catalog.int8 ORDER BY a.attnum),
           pg_catalog.array_agg(CASE WHEN pg_catalog.age(d.xmin) BETWEEN pg_catalog.age(a.xmin) AND oldest.age
                                     THEN d.xmin::pg_catalog.text::pg_catalog.int8 END ORDER BY a.attnum),
           pg_catalog.bool_or((a.atthasdef OR a.attidentity <> '') AND NOT a.atthasmissing)
    FROM pg_catalog.pg_attribute a
    LEFT JOIN pg_catalog.pg_attrdef d ON d.adrelid = a.attrelid AND d.adnum = a.attnum
    WHERE a.attrelid = c.oid AND a.attnum > 0 AND a.attgenerated = ''
      AND pg_catalog.age(a.xmin) BETWEEN 0 AND oldest.age
) AS written (columns, writers, default_writers, is_computed)
